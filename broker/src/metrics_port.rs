//! Serves the metrics with `GET /metrics`. It limits the number of connections. With axum's own `serve`, idle
//! connections could use up the file descriptors that the commit log needs.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::Listener;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::metrics::metrics_of;
use crate::refused::Refused;
use crate::service::Service;

/// The content type of OpenMetrics.
const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The most connections that stay open. One more closes the oldest.
const CONNECTIONS_MAX: usize = 32;

/// Serves until the token is cancelled. Connections end a moment later, and must not keep the broker's state meanwhile.
pub(crate) async fn serve(mut port: TcpListener, service: Weak<Service>, stop: CancellationToken) {
    let app = Router::new().route("/metrics", get(answer)).with_state((service, Arc::default()));
    let mut connections = VecDeque::<AbortOnDropHandle<_>>::new();
    let accepting = async {
        loop {
            let stream = TokioIo::new(Listener::accept(&mut port).await.0);
            connections.retain(|task| !task.is_finished());
            if connections.len() == CONNECTIONS_MAX {
                connections.pop_front();
            }
            let service = TowerToHyperService::new(app.clone());
            let served = http1::Builder::new().keep_alive(false).serve_connection(stream, service);
            connections.push_back(AbortOnDropHandle::new(tokio::spawn(served)));
        }
    };
    stop.run_until_cancelled(accepting).await;
}

/// Scrapes run one at a time. They do not queue with the consumers' reads, or an overloaded broker would have no metrics.
async fn answer(State((service, turns)): State<(Weak<Service>, Arc<Mutex<()>>)>) -> Response {
    let turn = turns.lock_owned().await;
    let Some(service) = service.upgrade() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the broker has stopped").into_response();
    };
    let scraped = service.tasks.clone().spawn_blocking(move || (metrics_of(&service), turn).0);
    match scraped.await.unwrap_or_else(|error| Err(Refused::system(error.to_string()))) {
        Ok(text) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response(),
        Err(refused) => (StatusCode::SERVICE_UNAVAILABLE, refused.remark).into_response(),
    }
}
