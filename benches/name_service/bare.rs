//! A bare axum handler that returns fixed bytes: as much as a route read could cost at best.

use std::net::SocketAddr;
use std::process::Command;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::serve::ListenerExt as _;
use bytes::Bytes;
use clap::Args;

use crate::Result;
use crate::http::Answer;
use crate::server::Server;

/// Options of the process that serves.
#[derive(Debug, Args)]
pub(crate) struct BareArgs {
    /// Where to serve
    #[arg(long)]
    listen: SocketAddr,
    /// What to answer
    #[arg(long)]
    body: String,
    /// A header to answer with
    #[arg(long)]
    header: Vec<String>,
}

/// What a handler returns beside the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Headers {
    /// Its content type.
    ContentType,
    /// Every header of the answer that it stands beside: the same bytes on the wire.
    All,
}

/// Starts a handler that returns the same as `answer`, in a process of its own.
pub(crate) async fn start(answer: &Answer<'_>, headers: Headers) -> Result<Server> {
    Server::start("bare", "serving", |address, _| {
        let wanted = |line: &&str| {
            let name = line.split(':').next().unwrap_or_default().to_ascii_lowercase();
            match headers {
                Headers::ContentType => name == "content-type",
                // The server adds these by itself.
                Headers::All => !["date", "content-length"].contains(&&*name),
            }
        };
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["bare", "--listen", &address.to_string()]);
        command.args(["--body", str::from_utf8(answer.body)?]);
        let lines = str::from_utf8(answer.head)?.lines().skip(1);
        command.args(lines.filter(wanted).flat_map(|line| ["--header", line]));
        Ok(command)
    })
    .await
}

pub(crate) async fn serve(options: BareArgs) -> Result<()> {
    let (body, mut headers) = (Bytes::from(options.body), HeaderMap::new());
    for line in &options.header {
        let (name, value) = line.split_once(':').ok_or("a header without a colon")?;
        headers.insert(name.parse::<HeaderName>()?, value.trim().parse()?);
    }
    let listener = tokio::net::TcpListener::bind(options.listen).await?;
    let listener = listener.tap_io(|stream| {
        // A connection that refuses the option is about to fail by itself.
        let _ = stream.set_nodelay(true);
    });
    let answer = move || {
        let (body, headers) = (body.clone(), headers.clone());
        async move {
            let mut response = Response::new(Body::from(body));
            *response.headers_mut() = headers;
            response.into_response()
        }
    };
    println!("serving");
    axum::serve(listener, Router::new().route("/v1/routes/{topic}", get(answer))).await?;
    Ok(())
}
