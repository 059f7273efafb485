//! What `signpost dev --secure` makes: certificates for everybody, credentials in the name cluster, and a file with which
//! commands authenticate. All of it is made as `signpost certs` and `signpost access` make it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Command, CommandFactory as _};
use serde_json::Value;
use signpost_client::types::{AccessMode, AccessRole, NewProof, PutAccessMode, PutCredential};
use signpost_client::{CallResult, Client, Options as ClientOptions};
use signpost_local::cluster::BROKER_CLUSTER;
use signpost_local::retry;
use signpost_options::defaults;
use signpost_tls::{TlsFiles, TlsKeys};

use super::plan::{BROKERS, REPLICAS};
use crate::access::{PreparedProof, ProofOptions, SecretKind};
use crate::certs::{CertsAction, Hosts, Issue, make_files, own_name};
use crate::cli::Cli;
use crate::cli::cluster_access::dialer;
use crate::failure::Failure;
use crate::secrets::SECRETS_KEY_FILE;

/// The host names in the certificate of every replica and broker.
const HOSTS: [&str; 2] = ["127.0.0.1", "localhost"];
/// The first line of the configuration file that this command writes.
const CONFIG_HEADER: &str =
    "# With these options commands reach the cluster of `signpost dev --secure` as its operator.\n";
/// The credential of whoever operates the cluster.
const OPERATOR: &str = "operator";

/// How long replicas that have just started may refuse changes of access control.
const PATIENCE: Duration = Duration::from_secs(10);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// The files of a cluster with access control.
#[derive(Debug, Clone)]
pub(crate) struct SecurityFiles {
    /// The options with which commands reach the cluster as its operator, for `--config`.
    pub(super) config: PathBuf,
    /// The operator's signing key, as `mqadmin` takes it.
    pub(super) signing_key: PathBuf,
    authority: PathBuf,
    /// The directory with the operator's certificate.
    of_operator: PathBuf,
}

impl SecurityFiles {
    /// The paths of the files in a cluster's data directory.
    pub(crate) fn in_dir(data_dir: &Path) -> Self {
        let (config, signing_key) = (data_dir.join("signpost.toml"), data_dir.join("tools.yml"));
        let authority = data_dir.join("certificates");
        let of_operator = authority.join(format!("client-{OPERATOR}"));
        Self { config, signing_key, authority, of_operator }
    }

    /// Whether an earlier start has made the files. Then the name cluster refuses brokers without a certificate.
    pub(crate) fn exist(&self) -> bool {
        self.authority.join(SECRETS_KEY_FILE).exists()
    }

    /// The directory with a replica's certificate, and with the key that encrypts secrets.
    pub(super) fn of_replica(&self, id: u64) -> PathBuf {
        self.authority.join(format!("replica-{id}"))
    }

    /// The directory with a broker's certificate.
    pub(super) fn of_broker(&self, name: &str) -> PathBuf {
        self.authority.join(format!("broker-{name}"))
    }

    /// Makes the files that are not there yet. Returns a client of the replicas that shows the operator's certificate.
    pub(super) fn make(&self, replicas: &[String]) -> Result<Client, Failure> {
        // A crash may have left only the beginning of the file.
        let is_own = |text: &[u8]| text.iter().zip(CONFIG_HEADER.as_bytes()).all(|(a, b)| a == b);
        if fs::read(&self.config).is_ok_and(|text| !is_own(&text)) {
            return Err(Failure::usage(format!(
                "{} was not written by this command, and would be replaced: move it, or choose another --data-dir",
                self.config.display()
            )));
        }
        if !self.exist() {
            make_files(&CertsAction::Init { dir: self.authority.clone() })?;
        }
        let issue = || Issue { authority: self.authority.clone(), ..defaults() };
        let hosts = || Hosts { hosts: HOSTS.map(str::to_owned).to_vec() };
        let is_missing = |dir: &Path| !dir.join("tls.crt").exists();
        for id in REPLICAS.into_iter().filter(|id| is_missing(&self.of_replica(*id))) {
            make_files(&CertsAction::Replica { id, hosts: hosts(), issue: issue() })?;
        }
        for name in BROKERS.into_iter().filter(|name| is_missing(&self.of_broker(name))) {
            make_files(&CertsAction::Broker { name: name.into(), hosts: hosts(), issue: issue() })?;
        }
        if is_missing(&self.of_operator) {
            make_files(&CertsAction::Client { name: OPERATOR.into(), issue: issue() })?;
        }
        fs::write(&self.config, config_text(&replicas.join(","), &self.of_operator))?;
        let keys = TlsKeys::load(TlsFiles::in_dir(&self.of_operator)).map_err(Failure::failed)?;
        let dialer = dialer(Some(keys), replicas).map_err(Failure::failed)?;
        Client::with_dialer(replicas, ClientOptions::default(), dialer).map_err(Failure::failed)
    }

    /// Lets the operator and the brokers in, and then refuses the changes of all others. The client must show the admin
    /// token: at first nobody else is an administrator. This may be done again at each start.
    pub(super) async fn enforce(&self, client: &Client) -> Result<(), Failure> {
        patiently(|| client.finish_upgrade()).await?;
        let admit = async |name: &str, kind, role, brokers| {
            let credential = PutCredential { role, brokers };
            let certificate = NewProof::Certificate(own_name(name, kind)?);
            patiently(|| client.put_credential(name, &credential)).await?;
            patiently(|| client.add_proof(name, &certificate)).await
        };
        admit(OPERATOR, "client", AccessRole::Admin, Vec::new()).await?;
        let file = self.signing_key.clone();
        let key = match file.exists() {
            true => ProofOptions { import: Some(file), ..ProofOptions::default() },
            false => ProofOptions { out: Some(file), ..ProofOptions::default() },
        };
        let key = PreparedProof::prepare(OPERATOR, &key, SecretKind::SigningKey)?;
        patiently(|| client.add_proof(OPERATOR, &key.proof)).await?;
        for name in BROKERS {
            let brokers = vec![format!("{BROKER_CLUSTER}/{name}")];
            admit(name, "broker", AccessRole::Broker, brokers).await?;
        }
        let enforced = PutAccessMode { mode: AccessMode::Enforced, ..PutAccessMode::default() };
        patiently(|| client.set_access_mode(&enforced)).await
    }
}

/// Retries a call that fails while the replicas have not found each other yet. The call must be idempotent.
pub(super) async fn patiently<T, F>(call: impl Fn() -> F) -> Result<(), Failure>
where
    F: Future<Output = CallResult<T>>,
{
    Ok(retry(PATIENCE, PAUSE, call).await.map(drop)?)
}

/// The TOML table names of all subcommands that ask the name cluster, such as `route` and `backup.save`.
fn tables_of(parent: &Command) -> Vec<String> {
    let of_command = |command: &Command| {
        let name = command.get_name();
        if command.get_opts().any(|arg| arg.get_id() == "namesrv" && arg.is_global_set()) {
            return vec![name.to_owned()];
        }
        tables_of(command).iter().map(|below| format!("{name}.{below}")).collect()
    };
    parent.get_subcommands().flat_map(of_command).collect()
}

fn config_text(namesrv: &str, tls_dir: &Path) -> String {
    // A string in JSON is one in TOML, too.
    let quoted = |text: &str| Value::from(text).to_string();
    let (namesrv, tls_dir) = (quoted(namesrv), quoted(&tls_dir.display().to_string()));
    let mut text = CONFIG_HEADER.to_owned()
        + "# Name this file in --config, or in the environment variable SIGNPOST_CONFIG.\n";
    for command in tables_of(&Cli::command()) {
        text += &format!("\n[{command}]\nnamesrv = {namesrv}\ntls-dir = {tls_dir}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::settings;

    #[test]
    fn commands_take_the_file_and_know_who_they_are() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = SecurityFiles::in_dir(dir.path());
        // A start that could write no file has left its directories.
        fs::create_dir_all(files.of_replica(3)).expect("made");
        assert!(!files.exist());
        fs::write(&files.config, "node-id = 1").expect("written");
        assert!(files.make(&[]).is_err_and(|why| why.message.contains("would be replaced")));
        fs::write(&files.config, "").expect("written");
        for _start in 0..2 {
            files
                .make(&[8876, 8886].map(|port| format!("https://127.0.0.1:{port}")))
                .expect("made");
        }
        assert!(files.exist() && files.of_replica(3).join("secrets.key").exists());
        let config = files.config.display().to_string();
        for line in [
            "produce --topic t",
            "consume t",
            "route t",
            "topic create t",
            "brokers",
            "cluster members",
            "status",
            "access list",
            "backup save file",
            "migrate kv file",
        ] {
            let words = format!("signpost --config {config} {line}");
            let words: Vec<OsString> = words.split_whitespace().map(OsString::from).collect();
            let command = settings::read(&words).expect(line).cli.command;
            let target = command.target().expect("it asks the name cluster");
            assert_eq!(target.replicas().len(), 2, "{line}");
            assert!(target.tls().has_certificate(), "{line}");
            target.admin_client().expect(line);
        }
    }
}
