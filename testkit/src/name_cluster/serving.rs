//! How the replicas answer: by the contract of docs/HTTP.md, unless a test has said otherwise.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::to_string;
use signpost_client::BoxedStream;
use signpost_client::tls::{AcceptedStream, TlsKeys, TlsPeer};
use signpost_client::types::{ClusterStatus, Member, PENDING_TOPICS, Routes, headers};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;

use super::tables::{ABSENT, Outcome, refusal};
use super::{FakeCluster, Mode, SeenRequest, State};

type Answer = Response<Full<Bytes>>;

impl FakeCluster {
    /// Serves replica 0 on a port. Returns its address, and the TLS identity of the latest connection's client.
    pub async fn listen(&self, keys: Option<TlsKeys>) -> (String, watch::Receiver<TlsPeer>) {
        let (listener, address) = crate::listen().await;
        (address, self.accept(listener, keys))
    }

    /// Like `listen`, but on a port that the test has opened.
    pub fn accept(&self, listener: TcpListener, keys: Option<TlsKeys>) -> watch::Receiver<TlsPeer> {
        let fake = self.clone();
        let (peers, latest) = watch::channel(TlsPeer::default());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let stream = AcceptedStream::new(stream, keys.clone());
                peers.send_replace(stream.peer());
                tokio::spawn(fake.clone().serve(0, Box::new(stream)));
            }
        });
        latest
    }

    /// Serves one connection to a replica.
    pub(super) async fn serve(self, replica: usize, stream: BoxedStream) {
        let service = service_fn(|request| self.clone().answer(replica, request));
        let connection = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(stream), service);
        tokio::select! {
            biased;
            () = self.until(|state| state.replicas[replica].mode == Mode::Dead) => {}
            _ = connection => {}
        }
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) {
        let _ = self.changed.subscribe().wait_for(|_| holds(&self.state())).await;
    }

    async fn answer(self, replica: usize, request: Request<Incoming>) -> io::Result<Answer> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        let header = |name: &str| Some(head.headers.get(name)?.to_str().ok()?.to_owned());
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
            // The liveness probes of a watch must not use up the scripted answers, which are meant for calls.
            let scripted = if seen.path == "/livez" { None } else { replica.script.pop_front() };
            (replica.mode, scripted)
        };
        if mode == Mode::Hung {
            self.until(|state| state.replicas[replica].mode != Mode::Hung).await;
            return Err(io::Error::other("was hung"));
        }
        let response = match scripted {
            Some(scripted) => {
                if scripted.executed {
                    let _ = self.execute(&seen).await;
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
            None => self.respond(replica, self.execute(&seen).await),
        };
        if mode == Mode::Mute { Err(io::Error::other("mute")) } else { Ok(response) }
    }

    /// Carries out a request as the contract says, without any scripted answer.
    async fn execute(&self, seen: &SeenRequest) -> Outcome {
        if seen.cluster.as_ref().is_some_and(|cluster| *cluster != self.state().cluster) {
            return Err(refusal(409, "other-history"));
        }
        match (&seen.method, seen.path.as_str()) {
            (&Method::GET, path) if path.starts_with("/v1/routes") => self.read_routes(seen).await,
            (&Method::GET, "/v1/cluster") => {
                let members = self.state().members.clone().unwrap_or_default().1;
                let member = |n| Member { http: format!("r{n}:1"), ..Member::default() };
                let members = members.into_iter().map(member).collect();
                Ok(to_string(&ClusterStatus { members, ..ClusterStatus::default() }).unwrap())
            }
            (&Method::GET, path) if path.ends_with(PENDING_TOPICS) => {
                let delay = self.state().tables.key_read_delay;
                tokio::time::sleep(delay).await;
                self.state().tables.read_pending_topics()
            }
            (&Method::GET, _) => Ok(r#"{"ok":true}"#.to_owned()),
            _ => self.change(|state| state.tables.write(seen)),
        }
    }

    async fn read_routes(&self, seen: &SeenRequest) -> Outcome {
        let one = seen.path.strip_prefix("/v1/routes/");
        let topics = one.or(seen.parameter("topics")).unwrap_or("").replace("%25", "%");
        let topics = Vec::from_iter(topics.split(','));
        let applied = |state: &State| state.applied(seen.replica);
        let index = seen.number("index");
        let floor = seen.number("min_index").max(index).unwrap_or(0);
        let deadline = Duration::from_millis(seen.deadline_ms.unwrap_or(3000));
        if timeout(deadline, self.until(|state| applied(state) >= floor)).await.is_err() {
            return Err((503, r#"{"status":503,"detail":"not yet at min_index"}"#.to_owned()));
        }
        let wait = seen.parameter("wait").and_then(|text| text.strip_suffix("ms")?.parse().ok());
        if let (Some(index), Some(wait)) = (index, wait) {
            if self.state().refuses_long_polls {
                return Err(refusal(429, "overloaded"));
            }
            let news = self.until(|state| state.tables.has_changed(&topics, index, applied(state)));
            let _ = timeout(Duration::from_millis(wait), news).await;
        }
        let state = self.state();
        let route = |topic: &str| state.tables.route_at(applied(&state), topic).cloned();
        match one.map(|one| route(one).or_else(|| state.tables.registered_route(one))) {
            Some(Some(route)) => Ok(to_string(&route).unwrap()),
            Some(None) => Err((404, ABSENT.to_owned())),
            None => {
                let routes = topics.iter().map(|&topic| (topic.to_owned(), route(topic))).collect();
                Ok(to_string(&Routes { routes }).unwrap())
            }
        }
    }

    /// Adds those headers of a replica that a client acts on.
    fn respond(&self, replica: usize, outcome: Outcome) -> Answer {
        let (status, body) = outcome.map_or_else(|refusal| refusal, |body| (200, body));
        let state = self.state();
        let mut response = Response::builder()
            .status(status)
            .header(headers::INDEX, state.applied(replica))
            .header(headers::CLUSTER, &state.cluster);
        let replica = &state.replicas[replica];
        if !replica.never_had_quorum {
            response = response.header(headers::QUORUM_AGE_MS, replica.quorum_age_ms);
        }
        if let Some((index, _)) = &state.members {
            response = response.header(headers::MEMBERS, *index);
        }
        response.body(Full::from(body)).unwrap()
    }
}
