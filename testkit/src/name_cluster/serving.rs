//! How the replicas answer: by the contract of docs/HTTP.md, unless a test has said otherwise.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use signpost_client::BoxedStream;
use signpost_client::types::{ClusterStatus, Member, Routes, headers};
use tokio::time::timeout;

use super::{FakeCluster, Mode, SeenRequest, Tables};

impl FakeCluster {
    /// Serves one connection to a replica.
    pub async fn serve(self, replica: usize, stream: BoxedStream) {
        let mut changed = self.changed.subscribe();
        let service = service_fn(|request| self.clone().answer(replica, request));
        let connection = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(stream), service);
        tokio::select! {
            biased;
            _ = changed.wait_for(|_| self.state().replicas[replica].mode == Mode::Dead) => {}
            _ = connection => {}
        }
    }

    async fn answer(
        self,
        replica: usize,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, io::Error> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        let header = |name: &str| {
            head.headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
        };
        let seen = SeenRequest {
            replica,
            method: head.method.clone(),
            path: head.uri.path().to_owned(),
            query: head.uri.query().unwrap_or_default().to_owned(),
            body: String::from_utf8_lossy(&body).into_owned(),
            cluster: header(headers::CLUSTER),
            deadline_ms: header(headers::DEADLINE_MS).and_then(|ms| ms.parse().ok()),
            token: header("authorization"),
        };
        let (mode, scripted) = {
            let mut state = self.state();
            state.log.push(seen.clone());
            let replica = &mut state.replicas[replica];
            // Probes of a watch must not use up what is meant for calls.
            let scripted = if seen.path == "/livez" { None } else { replica.script.pop_front() };
            (replica.mode, scripted)
        };
        if mode == Mode::Hung {
            let mut changed = self.changed.subscribe();
            let _ = changed.wait_for(|_| self.state().replicas[replica].mode != Mode::Hung).await;
            return Err(io::Error::other("was hung"));
        }
        let response = match scripted {
            Some(scripted) => {
                if scripted.executed {
                    self.handle(&seen).await;
                }
                if !scripted.delay.is_zero() {
                    tokio::time::sleep(scripted.delay).await;
                }
                let mut response = Response::builder().status(scripted.status);
                for (name, value) in scripted.headers {
                    response = response.header(name, value);
                }
                response.body(Full::from(scripted.body)).unwrap()
            }
            None => self.handle(&seen).await,
        };
        if mode == Mode::Mute { Err(io::Error::other("mute")) } else { Ok(response) }
    }

    /// The contract's own answer.
    async fn handle(&self, seen: &SeenRequest) -> Response<Full<Bytes>> {
        if seen.cluster.as_ref().is_some_and(|cluster| *cluster != self.state().cluster) {
            let problem = r#"{"status":409,"reason":"other-history"}"#;
            return self.respond(seen, 409, None, problem.to_owned());
        }
        match (&seen.method, seen.path.as_str()) {
            (&Method::GET, path) if path.starts_with("/v1/routes") => {
                let (status, modified, body) = self.read_routes(seen, path).await;
                self.respond(seen, status, modified, body)
            }
            (&Method::GET, "/v1/cluster") => {
                let members = self.state().members.clone().unwrap_or_default().1;
                let member = |n| Member { http: format!("r{n}:1"), ..Member::default() };
                let members = members.into_iter().map(member).collect();
                let status = ClusterStatus { members, ..ClusterStatus::default() };
                self.respond(seen, 200, None, serde_json::to_string(&status).unwrap())
            }
            (&Method::GET, _) => self.respond(seen, 200, None, r#"{"ok":true}"#.to_owned()),
            _ => {
                let (status, body) = self.change(|state| write(&mut state.tables, seen));
                self.respond(seen, status, None, body)
            }
        }
    }

    /// Status, index of the last change, and body.
    async fn read_routes(&self, seen: &SeenRequest, path: &str) -> (u16, Option<u64>, String) {
        let one = path.strip_prefix("/v1/routes/").map(str::to_owned);
        let topics: Vec<String> = match &one {
            Some(topic) => vec![topic.clone()],
            None => {
                seen.parameter("topics").unwrap_or_default().split(',').map(Into::into).collect()
            }
        };
        let index = seen.number("index");
        let floor = seen.number("min_index").max(index);
        let deadline = Duration::from_millis(seen.deadline_ms.unwrap_or(3000));
        let mut changed = self.changed.subscribe();
        if let Some(floor) = floor {
            let reached = changed.wait_for(|_| self.state().applied(seen.replica) >= floor);
            if timeout(deadline, reached).await.is_err() {
                let problem = r#"{"status":503,"detail":"not yet at min_index"}"#;
                return (503, None, problem.to_owned());
            }
        }
        let wait = seen.parameter("wait").and_then(|text| text.strip_suffix("ms")?.parse().ok());
        if let (Some(index), Some(wait)) = (index, wait) {
            let news = changed.wait_for(|_| self.modified(seen.replica, &topics) > index);
            let _ = timeout(Duration::from_millis(wait), news).await;
        }
        let modified = Some(self.modified(seen.replica, &topics));
        let state = self.state();
        let route = |topic| state.tables.route_at(state.applied(seen.replica), topic);
        if one.is_none() {
            let routes = topics.iter().map(|topic| (topic.clone(), route(topic).cloned()));
            let body = Routes { routes: routes.collect() };
            return (200, modified, serde_json::to_string(&body).unwrap());
        }
        match route(&topics[0]) {
            Some(route) => (200, modified, serde_json::to_string(route).unwrap()),
            None => (404, modified, r#"{"status":404,"code":17}"#.to_owned()),
        }
    }

    /// The index of the last change of these topics that this replica has applied.
    fn modified(&self, replica: usize, topics: &[String]) -> u64 {
        let state = self.state();
        state.tables.modified(state.applied(replica), topics)
    }

    fn respond(
        &self,
        seen: &SeenRequest,
        status: u16,
        modified: Option<u64>,
        body: String,
    ) -> Response<Full<Bytes>> {
        let state = self.state();
        let local = seen.query.contains("consistency=local");
        let mut response = Response::builder()
            .status(status)
            .header(headers::INDEX, state.applied(seen.replica))
            .header(headers::NODE, seen.replica + 1)
            .header(headers::TERM, 3)
            .header(headers::LEADER, 1)
            .header(headers::CLUSTER, &state.cluster)
            .header(headers::QUORUM_AGE_MS, state.replicas[seen.replica].quorum_age_ms)
            .header(headers::CONSISTENCY, if local { "local" } else { "linearizable" });
        if let Some(modified) = modified {
            response = response.header(headers::MODIFIED, modified);
        }
        if let Some((index, _)) = &state.members {
            response = response.header(headers::MEMBERS, *index);
        }
        response.body(Full::from(body)).unwrap()
    }
}

fn write(tables: &mut Tables, seen: &SeenRequest) -> (u16, String) {
    let is_broker = seen.path.starts_with("/v1/brokers");
    match seen.method {
        Method::POST if seen.path.ends_with("/heartbeat") => tables.heartbeat(seen.json()),
        Method::PATCH => tables.patch(&seen.json()),
        Method::PUT if is_broker => {
            tables.register(seen.json(), seen.parameter("takeover") == Some("true"))
        }
        Method::DELETE if is_broker => {
            let number = |name| seen.number(name);
            tables.unregister(number("incarnation"), number("seq"), number("epoch"))
        }
        _ => {
            tables.index += 1;
            (200, format!(r#"{{"index":{}}}"#, tables.index))
        }
    }
}

impl SeenRequest {
    fn parameter(&self, name: &str) -> Option<&str> {
        self.query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.parameter(name)?.parse().ok()
    }

    fn json<T: DeserializeOwned>(&self) -> T {
        serde_json::from_str(&self.body).expect("the body that this call has")
    }
}
