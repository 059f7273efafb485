//! The metrics of the HTTP API, and the registry of all metrics (OpenMetrics text for Prometheus).
//!
//! Requests are counted when they are answered. `replica_metrics.rs` collects everything else at each scrape.

use std::mem::DropGuard;
use std::sync::OnceLock;
use std::time::Duration;

use axum::http::Method;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// The content type of the exposition.
pub(super) const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Route label of requests that match no route. Paths that callers make up never become labels.
const UNMATCHED: &str = "unmatched";

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    method: &'static str,
    route: &'static str,
    status: u16,
}

type RouteLabel = [(&'static str, &'static str); 1];

/// The metrics of the HTTP API, and the registry of all metrics.
pub(super) struct Metrics {
    registry: Registry,
    routes: Vec<RouteMetrics>,
    requests: Family<RequestLabels, Counter>,
    seconds: Family<RouteLabel, Histogram>,
    in_flight: Gauge,
}

/// A route's counter of successful reads, and its histogram of all requests. They are kept here because a family has to
/// look up each metric by its labels.
struct RouteMetrics {
    pattern: &'static str,
    reads: OnceLock<Counter>,
    seconds: OnceLock<Histogram>,
}

impl Metrics {
    /// Metrics of an API with these path patterns. The registry also has those of `replica`.
    pub(super) fn new(routes: Vec<&'static str>, replica: impl Collector) -> Self {
        let mut registry = Registry::with_prefix("signpost");
        let requests = Family::<RequestLabels, Counter>::default();
        // From 50 µs for local reads to about 26 s for waiting reads.
        let seconds: Family<RouteLabel, Histogram> =
            Family::new_with_constructor(|| Histogram::new(exponential_buckets(5e-5, 2.0, 20)));
        let in_flight = Gauge::default();
        registry.register("http_requests", "Requests answered", requests.clone());
        let help = "Time from a request's head to its answer, waiting reads included";
        registry.register("http_request_seconds", help, seconds.clone());
        registry.register("http_in_flight", "Requests being answered", in_flight.clone());
        registry.register_collector(Box::new(replica));
        let route =
            |pattern| RouteMetrics { pattern, reads: OnceLock::new(), seconds: OnceLock::new() };
        let routes = routes.into_iter().chain([UNMATCHED]).map(route).collect();
        Self { registry, routes, requests, seconds, in_flight }
    }

    /// Counts a request as being answered, until the guard is dropped.
    pub(super) fn enter(&self) -> impl Drop {
        self.in_flight.inc();
        DropGuard::new(&self.in_flight, |gauge| _ = gauge.dec())
    }

    pub(super) fn answered(
        &self,
        method: &Method,
        route: Option<&str>,
        status: u16,
        elapsed: Duration,
    ) {
        let (unmatched, known) = self.routes.split_last().expect("the unmatched requests are last");
        let route = known.iter().find(|known| Some(known.pattern) == route).unwrap_or(unmatched);
        let count = || {
            let labels = RequestLabels { method: label_of(method), route: route.pattern, status };
            self.requests.get_or_create_owned(&labels)
        };
        if *method == Method::GET && status == 200 {
            route.reads.get_or_init(count).inc();
        } else {
            count().inc();
        }
        let seconds = || self.seconds.get_or_create_owned(&[("route", route.pattern)]);
        route.seconds.get_or_init(seconds).observe(elapsed.as_secs_f64());
    }

    pub(super) fn encode(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

/// Callers can send any method, so only the usual ones become labels.
fn label_of(method: &Method) -> &'static str {
    let known = ["GET", "PUT", "POST", "DELETE", "PATCH", "HEAD"];
    known.into_iter().find(|known| *known == method.as_str()).unwrap_or("other")
}
