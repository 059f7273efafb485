//! Who may send what, over connections on loopback. The tables tell afterwards whether it was done.

mod proofs;
mod roles;

use std::sync::Arc;

use signpost_api::NewProof;
use signpost_remoting::server::SecuredListener;
use signpost_remoting::{
    Client, ClientOptions, RemotingCommand, SigningKey, request as code, response,
};
use signpost_testkit::requests::{command, route};
use signpost_testkit::stock_broker::stock;
use signpost_testkit::wait::PATIENCE;
use signpost_tls::PortSecurity;
use tokio_util::sync::CancellationToken;

use crate::access::{AccessMode, AccessRole};
use crate::config::{NodeConfig, RemotingReads};
use crate::fake_log::{Scene, secrets_key_file};
use crate::gateway::listener::serve_on;
use crate::routes::command::RouteCommand;

const SECRET: &str = "not-a-real-secret";

/// Everybody who calls. All but the first one sign with the AccessKey of this name, and a credential has it.
const CALLERS: [&str; 5] = ["", "reader", "of-a", "of-b", "admin"];

/// Whether each of them may speak for broker `a`.
const OF_A: [bool; 5] = [false, false, true, false, true];
const ADMIN: [bool; 5] = [false, false, false, false, true];

/// The request codes that change something, and who may send them when the rules are enforced.
const WRITES: [(i32, [bool; 5]); 17] = [
    (code::PUT_KV_CONFIG, ADMIN),
    (code::DELETE_KV_CONFIG, ADMIN),
    (code::REGISTER_BROKER, OF_A),
    (code::UNREGISTER_BROKER, OF_A),
    (code::WIPE_WRITE_PERM_OF_BROKER, ADMIN),
    (code::DELETE_TOPIC_IN_NAMESRV, ADMIN),
    (code::REGISTER_TOPIC_IN_NAMESRV, OF_A),
    (code::UPDATE_NAMESRV_CONFIG, [false; 5]),
    (code::QUERY_DATA_VERSION, OF_A),
    (code::ADD_WRITE_PERM_OF_BROKER, ADMIN),
    (code::BROKER_HEARTBEAT, OF_A),
    (code::CONTROLLER_ALTER_SYNC_STATE_SET, OF_A),
    (code::CONTROLLER_ELECT_MASTER, ADMIN),
    (code::CONTROLLER_REGISTER_BROKER, OF_A),
    (code::UPDATE_CONTROLLER_CONFIG, [false; 5]),
    (code::CLEAN_BROKER_DATA, ADMIN),
    (code::CONTROLLER_APPLY_BROKER_ID, OF_A),
];

/// A replica that leads, with a credential for each caller.
#[derive(derive_more::Deref)]
struct SecuredReplica {
    #[deref]
    scene: Scene,
    address: String,
    /// One connection in plain text, which all callers share.
    client: Client,
    stop: CancellationToken,
}

impl SecuredReplica {
    async fn start(security: PortSecurity, trusted_network: &str) -> Self {
        let file = secrets_key_file(7);
        let scene = Scene::with(|config| {
            config.remoting.secrets_key_file = Some(file.path().into());
            config.remoting.trusted_networks = vec![trusted_network.parse().expect("a network")];
            config.remoting.trusted_proxies = vec!["127.0.0.0/8".parse().expect("a network")];
            // Lookups take their fast path then, and all other reads the usual one.
            config.remoting.reads = RemotingReads::Local;
        });
        scene.log.apply(RouteCommand::SetClusterVersion(2));
        let replica = Self::serve(scene, security).await;
        replica.add("reader", AccessRole::Reader, &[]).await;
        replica.add("of-a", AccessRole::Broker, &["C/a"]).await;
        replica.add("of-b", AccessRole::Broker, &["C/b"]).await;
        replica.add("admin", AccessRole::Admin, &[]).await;
        replica
    }

    async fn serve(scene: Scene, security: PortSecurity) -> Self {
        let (listener, address) = signpost_testkit::listen().await;
        let (listener, stop) = (SecuredListener::new(listener, security), CancellationToken::new());
        tokio::spawn(serve_on(Arc::clone(&scene.service), listener, stop.clone()));
        Self { scene, address, client: Client::new(ClientOptions::default()), stop }
    }

    /// A replica that accepts signatures in plain text.
    async fn trusting() -> Self {
        Self::start(PortSecurity::Plain, "127.0.0.0/8").await
    }

    /// Adds a credential with a signing key, and with a certificate of the same name.
    async fn add(&self, name: &str, role: AccessRole, brokers: &[&str]) {
        let (operator, deadline) = (self.operator(), self.deadline());
        let brokers: Vec<String> = brokers.iter().map(|&pattern| pattern.to_owned()).collect();
        operator.put_credential(name.to_owned(), role, &brokers, deadline).await.expect("created");
        let key = signpost_api::SigningKey { access_key: name.into(), secret_key: SECRET.into() };
        for proof in [NewProof::SigningKey(key), NewProof::Certificate(name.to_owned())] {
            operator.add_proof(name.to_owned(), proof, deadline).await.expect("added");
        }
    }

    /// The shared connection, for requests that are signed with this key.
    fn signing(&self, access_key: &str, secret: &str) -> Client {
        self.client.signing_with(Some(Arc::new(SigningKey::new(access_key, secret))))
    }

    async fn send(&self, client: &Client, request: RemotingCommand) -> RemotingCommand {
        client.invoke(&self.address, request, PATIENCE).await.expect("an answer")
    }

    /// The answer to a request of one of [`CALLERS`].
    async fn ask(&self, caller: &str, request: RemotingCommand) -> RemotingCommand {
        let key = (!caller.is_empty()).then(|| Arc::new(SigningKey::new(caller, SECRET)));
        self.send(&self.client.signing_with(key), request).await
    }

    /// This differs after everything that changes something or renews a lease.
    fn state(&self) -> (u128, u64) {
        (self.log.digest(), self.service.counters().renewed)
    }

    fn has_topic(&self, topic: &str) -> bool {
        self.tables().topic(topic).is_some()
    }

    async fn end(self) {
        self.stop.cancel();
        self.service.shutdown().await;
    }
}

/// A request with this code that has an effect after [`prepare`].
fn write(code: i32) -> RemotingCommand {
    let broker =
        [("clusterName", "C"), ("brokerName", "a"), ("brokerAddr", "a:10911"), ("brokerId", "0")];
    match code {
        code::PUT_KV_CONFIG | code::DELETE_KV_CONFIG => RemotingCommand { code, ..put("new") },
        code::REGISTER_BROKER => stock().and("V").registration(),
        code::DELETE_TOPIC_IN_NAMESRV => command(code, &[("topic", "T")]),
        code::REGISTER_TOPIC_IN_NAMESRV => command(code, &[("topic", "New")]).with_body(
            r#"{"queueDatas":[{"brokerName":"a","perm":6,"readQueueNums":4,"topicSysFlag":0,"writeQueueNums":4}]}"#,
        ),
        code::UPDATE_NAMESRV_CONFIG => command(code, &[]).with_body("orderMessageEnable=true"),
        code::CONTROLLER_ALTER_SYNC_STATE_SET..=code::CONTROLLER_APPLY_BROKER_ID => of_group(code, "3"),
        _ => command(code, &broker),
    }
}

fn put(value: &str) -> RemotingCommand {
    command(code::PUT_KV_CONFIG, &[("namespace", "n"), ("key", "k"), ("value", value)])
}

/// A request to the controller about this member of group `a`. Its master is member 1, which was adopted.
fn of_group(code: i32, id: &str) -> RemotingCommand {
    let address = if id == "1" { "a:10911".to_owned() } else { format!("a:{id}") };
    let fields = [
        ("clusterName", "C"),
        ("brokerName", "a"),
        ("brokerId", if code == code::CONTROLLER_ELECT_MASTER { "2" } else { id }),
        ("brokerAddress", &address),
        ("appliedBrokerId", id),
        ("registerCheckCode", &address),
        ("masterBrokerId", "1"),
        ("masterEpoch", "1000"),
        ("designateElect", "true"),
        ("isCleanLivingBroker", "true"),
    ];
    command(code, &fields).with_body(r#"{"syncStateSet":[1,2],"syncStateSetEpoch":1000001}"#)
}

/// Registers broker `a` on the connection that all callers share, and sets a value.
async fn prepare(replica: &SecuredReplica, code: i32) {
    replica.set_mode(AccessMode::Open, true).await;
    let mut before = vec![stock().registration(), put("old")];
    if code == code::ADD_WRITE_PERM_OF_BROKER {
        before.push(write(code::WIPE_WRITE_PERM_OF_BROKER));
    }
    if code >= code::CONTROLLER_ALTER_SYNC_STATE_SET {
        before.extend(["1", "2"].map(|id| of_group(code::CONTROLLER_REGISTER_BROKER, id)));
    }
    if code == code::CONTROLLER_ELECT_MASTER {
        before.push(write(code::CONTROLLER_ALTER_SYNC_STATE_SET));
    }
    for request in before {
        assert_eq!(replica.ask("", request).await.code, response::SUCCESS);
    }
}
