//! Questions to one replica. Everything else goes through the client, which may ask another replica.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use itertools::Itertools as _;
use serde::de::DeserializeOwned;
use signpost_client::types::ClusterStatus;
use signpost_client::{Dial, Secret};
use signpost_local::http::{Answer, ReplicaDialer, read_status};
use signpost_remoting::{Client, ClientOptions, ExtFields, RemotingCommand, request};

use crate::serve::namesrv::{HTTP_PORT, REMOTING_PORT};
use crate::units::{host_of, is_loopback, port_of};

/// The timeout of a request that finds out which protocol a port speaks.
const PROTOCOL_PATIENCE: Duration = Duration::from_millis(500);

/// By default, and in `signpost dev`, the port of RocketMQ's protocol is this much above HTTP's.
const REMOTING_ABOVE_HTTP: u16 = REMOTING_PORT - HTTP_PORT;

/// Asks single replicas over the same connections as the client.
pub(crate) struct Prober {
    pub(crate) dialer: Arc<dyn Dial>,
    pub(crate) token: Option<Secret>,
    pub(crate) timeout: Duration,
}

impl Prober {
    /// A prober without a token, for [`Self::problems`].
    pub(crate) fn anonymous(dialer: Arc<dyn Dial>) -> Self {
        Self { dialer, token: None, timeout: PROTOCOL_PATIENCE }
    }

    /// The replica's own view of the cluster.
    pub(crate) async fn status(&self, replica: &str) -> Result<ClusterStatus, String> {
        read_status(&self.get(replica, "/v1/cluster", self.timeout).await?)
    }

    /// The JSON that this replica answers, whatever its status is.
    pub(crate) async fn json<T: DeserializeOwned>(&self, replica: &str, path: &str) -> Option<T> {
        serde_json::from_slice(&self.get(replica, path, self.timeout).await.ok()?.body).ok()
    }

    /// Warnings about addresses `host:port` that speak RocketMQ's protocol instead of HTTP: RocketMQ's users tend to give
    /// that port. It also reports HTTP error answers, and why no replica is reached, unless `has_told` says that this has
    /// been shown already.
    pub(crate) async fn problems(&self, replicas: &[String], has_told: bool) -> Vec<String> {
        let each = replicas.iter().map(async |replica| {
            // HTTP is tried first, so that an HTTP port gets no frame that it cannot read. A replica's port for
            // RocketMQ's protocol answers HTTP too, and names the right port.
            let began = Instant::now();
            match self.get(replica, "/livez", PROTOCOL_PATIENCE).await {
                Ok(answered) if answered.status != 200 && !has_told => {
                    Ok(Some(format!("{replica} answers: {}", answered.text())))
                }
                Ok(_) => Ok(None),
                // A stock name server closes the connection at once. A port that stays silent is not asked again.
                Err(_) if began.elapsed() < PROTOCOL_PATIENCE && speaks_rocketmq(replica).await => {
                    let port = port_of(replica).parse::<u16>().unwrap_or(0);
                    let probably = match port.saturating_sub(REMOTING_ABOVE_HTTP) {
                        0 => String::new(),
                        port => format!("; try {}:{port}", host_of(replica)),
                    };
                    Ok(Some(format!(
                        "{replica} is a port of RocketMQ's own protocol ({REMOTING_PORT} by default), and HTTP is \
                         needed here ({HTTP_PORT} by default){probably}"
                    )))
                }
                Err(why) => Err(format!("{replica}: {why}")),
            }
        });
        let (reached, unreached): (Vec<_>, Vec<_>) =
            join_all(each).await.into_iter().partition_result();
        // If one replica answers, the others are not the cause.
        if reached.is_empty() && !has_told {
            unreached
        } else {
            reached.into_iter().flatten().collect()
        }
    }

    async fn get(&self, replica: &str, path: &str, within: Duration) -> Result<Answer, String> {
        // A token is needed here only if the cluster refuses anonymous reads. That does not justify sending it over the
        // network in plain text.
        let is_safe = self.dialer.is_encrypted() || is_loopback(host_of(replica));
        let token = self.token.clone().filter(|_| is_safe);
        let dialer = ReplicaDialer { dial: Arc::clone(&self.dialer), token };
        dialer.caller().get(replica, path, within).await
    }
}

/// Where this machine itself reaches a listener at `host:port`.
pub(crate) fn from_this_machine(listener: &str) -> String {
    match host_of(listener) {
        // `[::]` takes IPv4 too, and many containers have no IPv6 loopback address.
        "0.0.0.0" | "[::]" => format!("127.0.0.1:{}", port_of(listener)),
        _ => listener.to_owned(),
    }
}

async fn speaks_rocketmq(replica: &str) -> bool {
    // Any answer will do, also that there is no such topic.
    let ext = ExtFields::new().with("topic", "TBW102");
    let command = RemotingCommand::request(request::GET_ROUTEINFO_BY_TOPIC).with_ext(ext);
    let client = Client::new(ClientOptions::default());
    client.invoke(replica, command, PROTOCOL_PATIENCE).await.is_ok()
}

#[cfg(test)]
mod tests {
    use futures_util::{SinkExt as _, StreamExt as _};
    use signpost_client::TcpDialer;
    use signpost_remoting::{FrameCodec, response};
    use tokio_util::codec::Framed;

    use super::*;

    /// A name server of RocketMQ's own: it closes a connection that brings something else than frames.
    async fn rocketmq() -> String {
        let (listener, address) = signpost_testkit::listen().await;
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut frames = Framed::new(stream, FrameCodec::default());
                while let Some(Ok(request)) = frames.next().await {
                    let mut answer = RemotingCommand::response(response::TOPIC_NOT_EXIST);
                    answer.mark_response_to(request.opaque, request.header);
                    frames.send(answer).await.expect("sent");
                }
            }
        });
        address
    }

    #[tokio::test]
    async fn no_token_goes_to_another_host_in_plain_text() {
        let cluster = signpost_testkit::name_cluster::FakeCluster::new(1);
        let token = Some("token".to_owned().into());
        let prober = Prober { token, ..Prober::anonymous(Arc::new(cluster.clone())) };
        prober.get("r0:1", "/readyz", signpost_testkit::wait::PATIENCE).await.expect("an answer");
        assert_eq!(cluster.state().log[0].token, None);
    }

    #[tokio::test]
    async fn rocketmqs_port_is_told_from_one_where_nobody_answers() {
        let (_mute, silent) = signpost_testkit::listen().await;
        let rocketmq = rocketmq().await;
        let prober = Prober::anonymous(Arc::new(TcpDialer));
        let said = prober.problems(&[silent, rocketmq.clone()], true).await;
        assert_eq!(said.len(), 1, "{said:?}");
        assert!(said[0].starts_with(&rocketmq) && said[0].contains("HTTP is needed"), "{said:?}");
    }
}
