//! `signpost certs`: creates a certificate authority, and issues certificates with it. It only uses local files.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use serde::Serialize;
use signpost_tls::issue::Authority;
use signpost_tls::replica_name;

use crate::failure::{Failure, OK, about};
use crate::new_file::{EXISTS, Readers, not_written, parent, sync_name, unfinished, write_new};
use crate::output::{self, Format};
use crate::secrets::{SECRETS_KEY_FILE, random_bytes};
use crate::text;
use crate::units::{ip_of, listed};

/// The suffix of the names that identify a certificate's owner, and not its host.
const OWN_DOMAIN: &str = ".signpost";

const DAY: Duration = Duration::from_hours(24);
/// How long an authority is valid.
const AUTHORITY_DAYS: u32 = 3650;
/// The largest certificate or key file that is read.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Makes certificates and keys for your own cluster
///
/// `init` makes a certificate authority. Each other command uses it to make a directory: copy that to
/// the host of the replica, broker or client, and name it there in --tls-dir. Files that exist are
/// never overwritten. Nothing is sent anywhere.
#[derive(Debug, Subcommand)]
pub(crate) enum CertsAction {
    /// Makes the certificate authority, and the key with which replicas encrypt the signing keys that they store
    Init {
        /// Directory for the authority and the key. Whoever can read it can impersonate any replica:
        /// keep it off the hosts of the cluster
        dir: PathBuf,
    },
    /// Makes the certificate of a replica
    Replica {
        /// The replica's number, as in --node-id
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
        #[command(flatten)]
        hosts: Hosts,
        #[command(flatten)]
        issue: Issue,
    },
    /// Makes the certificate of a broker, embedded or stock
    Broker {
        /// Its name
        name: String,
        #[command(flatten)]
        hosts: Hosts,
        #[command(flatten)]
        issue: Issue,
    },
    /// Makes the certificate of a client: a program or a person
    Client {
        /// Its name
        name: String,
        #[command(flatten)]
        issue: Issue,
    },
}

/// Where others reach a server.
#[derive(Debug, Args)]
pub(crate) struct Hosts {
    /// Host names and IP addresses under which others reach this server
    #[arg(long = "host", value_name = "HOST,…", value_delimiter = ',', required = true)]
    pub(crate) hosts: Vec<String>,
}

impl Hosts {
    fn names(&self) -> Result<Vec<String>, Failure> {
        let names = Some(listed(&self.hosts)).filter(|names| !names.is_empty());
        names.ok_or_else(|| Failure::usage("--host is empty: give a host name or an IP address"))
    }
}

/// How a certificate is made.
#[derive(Debug, Args)]
pub(crate) struct Issue {
    /// Directory of the authority, which `init` has made
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(crate) authority: PathBuf,
    /// New directory for the files [default: one in --authority, such as replica-1]
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
    /// How long the certificate is valid, in days; it also ends with its authority, ten years after `init`
    #[arg(long, value_name = "N", default_value = "825",
          value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) days: u16,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MadeFiles {
    dir: PathBuf,
    files: Vec<&'static str>,
    /// The name in the certificate that identifies its owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate_name: Option<String>,
    /// What to do with the files.
    #[serde(skip)]
    advice: String,
}

/// Makes what was asked for, and says what to do with it.
pub(crate) fn run(action: &CertsAction, format: Format) -> Result<u8, Failure> {
    let made = make_files(action)?;
    output::answer(format, &made, || for_people(&made))?;
    Ok(OK)
}

pub(crate) fn make_files(action: &CertsAction) -> Result<MadeFiles, Failure> {
    match action {
        CertsAction::Init { dir } => init(dir),
        CertsAction::Replica { id, hosts, issue } => {
            let name = replica_name(*id);
            let made = make(&format!("replica-{id}"), &name, &hosts.names()?, issue, true)?;
            let advice = format!(
                "copy it to the host of replica {id}, readable by its user alone, and start the replica with\n  \
                 --tls-dir DIRECTORY\n"
            );
            Ok(MadeFiles { advice, ..made })
        }
        CertsAction::Broker { name, hosts, issue } => {
            let own = own_name(name, "broker")?;
            let made = make(&format!("broker-{name}"), &own, &hosts.names()?, issue, false)?;
            let advice = format!(
                "copy it to the host of the broker. `signpost broker` takes it as\n  --tls-dir DIRECTORY\n\
                 and a stock broker as properties of its JVM\n  \
                 -Dtls.enable=true -Dtls.test.mode.enable=false\n  \
                 -Dtls.client.certPath=DIRECTORY/tls.crt -Dtls.client.keyPath=DIRECTORY/tls.key\n  \
                 -Dtls.client.authServer=true -Dtls.client.trustCertPath=DIRECTORY/ca.crt\n  \
                 -Dtls.server.certPath=DIRECTORY/tls.crt -Dtls.server.keyPath=DIRECTORY/tls.key\n\
                 let it register:\n  \
                 signpost access add {name} --role broker --brokers 'DefaultCluster/{name}' --certificate-name {own} \
                 --token-file …\n"
            );
            Ok(MadeFiles { advice, ..made })
        }
        CertsAction::Client { name, issue } => {
            let own = own_name(name, "client")?;
            let made = make(&format!("client-{name}"), &own, &[], issue, false)?;
            let advice = format!(
                "copy it to where the client runs; commands take it as\n  --tls-dir DIRECTORY\n\
                 let it do more than read:\n  \
                 signpost access add {name} --role admin --certificate-name {own} --token-file …\n"
            );
            Ok(MadeFiles { advice, ..made })
        }
    }
}

fn init(dir: &Path) -> Result<MadeFiles, Failure> {
    let secrets_key = STANDARD.encode(random_bytes()?) + "\n";
    let (_, own) = Authority::create("Signpost", DAY * AUTHORITY_DAYS).map_err(Failure::failed)?;
    let files = [
        ("ca.key", &*own.key, Readers::Owner),
        ("ca.crt", &own.certificate, Readers::Everybody),
        (SECRETS_KEY_FILE, &secrets_key, Readers::Owner),
    ];
    let shown = dir.display();
    let advice = format!(
        "ca.key makes certificates that the whole cluster trusts: keep it here, and a copy in a safe place\n\
             next, for each replica:\n  signpost certs replica 1 --host name-1.example --authority {shown}\n"
    );
    Ok(MadeFiles { advice, ..write_all(dir, &files)? })
}

/// Makes a directory with a certificate for this name and these hosts.
fn make(
    directory: &str,
    name: &str,
    hosts: &[String],
    issue: &Issue,
    is_replica: bool,
) -> Result<MadeFiles, Failure> {
    // Other options need brackets around an IPv6 address, but a certificate has none.
    let plain = |host: &String| ip_of(host).map_or_else(|| host.clone(), |ip| ip.to_string());
    let hosts: Vec<String> = hosts.iter().map(plain).collect();
    if let Some(host) = hosts.iter().find(|host| !is_host(host)) {
        return Err(Failure::usage(format!(
            "--host {host:?}: expected the name of a host or an IP address, without a port"
        )));
    }
    let read = |file: &str| {
        let path = issue.authority.join(file);
        let advice = "--authority is the directory that `signpost certs init` has made";
        text::read(&path, FILE_BYTES_MAX).map_err(|why| about(&path, format!("{why}; {advice}")))
    };
    let ca = read("ca.crt")?;
    let authority = Authority::open(&ca, &read("ca.key")?).map_err(Failure::failed)?;
    let secrets_key = is_replica.then(|| read(SECRETS_KEY_FILE)).transpose()?;
    // No client accepts a name in a certificate that ends with a dot.
    let hosts = hosts.iter().map(|host| host.trim_end_matches('.'));
    let names = [name].into_iter().chain(hosts).map(str::to_owned).collect();
    let own = authority.issue(names, DAY * u32::from(issue.days)).map_err(Failure::failed)?;

    let dir = issue.out.clone().unwrap_or_else(|| issue.authority.join(directory));
    let mut files = vec![
        ("tls.key", &*own.key, Readers::Owner),
        ("tls.crt", &own.certificate, Readers::Everybody),
        ("ca.crt", &ca, Readers::Everybody),
    ];
    files.extend(secrets_key.as_deref().map(|key| (SECRETS_KEY_FILE, key, Readers::Owner)));
    Ok(MadeFiles { certificate_name: Some(name.to_owned()), ..write_all(&dir, &files)? })
}

/// Writes all of these files or none. If the directory is new, this holds even if the command is killed.
fn write_all(dir: &Path, files: &[(&'static str, &str, Readers)]) -> Result<MadeFiles, Failure> {
    if !dir.exists() {
        let (dir, above) = (&PathBuf::from_iter(dir.components()), parent(dir));
        fs::create_dir_all(above).map_err(|error| about(above, error))?;
        // Only the owner may write to the directory, because a writer could replace the keys.
        let draft = unfinished().permissions(Permissions::from_mode(0o755)).tempdir_in(above);
        let draft = draft.map_err(|error| not_written(dir, &error))?;
        let made = write_all(draft.path(), files)?;
        let named = fs::rename(&draft, dir).and_then(|()| sync_name(dir));
        named.map_err(|error| not_written(dir, &error))?;
        return Ok(MadeFiles { dir: dir.to_owned(), ..made });
    }
    let mut names = files.iter().map(|(file, ..)| *file);
    if let Some(found) = names.clone().find(|file| dir.join(file).exists()) {
        let missing = names.find(|file| !dir.join(file).exists());
        let missing = missing.map(|file| format!(" (this one is incomplete: it lacks {file})"));
        let (path, missing) = (dir.join(found), missing.unwrap_or_default());
        let text = format!("{} {EXISTS}: choose another directory{missing}", path.display());
        return Err(Failure::failed(text));
    }
    for (count, (file, text, readers)) in files.iter().enumerate() {
        write_new(&dir.join(file), text, *readers).inspect_err(|_| {
            files[..count].iter().for_each(|(file, ..)| drop(fs::remove_file(dir.join(file))));
        })?;
    }
    let files = files.iter().map(|(file, ..)| *file).collect();
    Ok(MadeFiles { dir: dir.to_owned(), files, certificate_name: None, advice: String::new() })
}

/// Whether this may stand between two dots of a name.
fn is_label(part: &str) -> bool {
    !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
}

/// The name that identifies a broker or client in its certificate.
pub(crate) fn own_name(name: &str, kind: &str) -> Result<String, Failure> {
    if !name.split('.').all(is_label) {
        return Err(Failure::usage(format!(
            "{name:?} is not valid in a certificate: expected letters, digits and any of - _ ."
        )));
    }
    // Names in certificates are compared in lower case.
    Ok(format!("{}.{kind}{OWN_DOMAIN}", name.to_ascii_lowercase()))
}

/// Whether this may be the name or address of a host. Names that identify an owner are refused, because otherwise
/// a broker could pass for a replica.
fn is_host(host: &str) -> bool {
    let mut labels = host.trim_prefix("*.").trim_suffix('.').split('.');
    // A name that ends in a number is a mistyped IP address.
    let is_name = labels.clone().all(|part| is_label(part) && part.trim_matches('-') == part)
        && labels.next_back().is_some_and(|last| !last.bytes().all(|b| b.is_ascii_digit()));
    let is_own = host.to_ascii_lowercase().trim_end_matches('.').ends_with(OWN_DOMAIN);
    host.parse::<std::net::IpAddr>().is_ok() || (is_name && !is_own)
}

fn for_people(made: &MadeFiles) -> String {
    format!("{} has {}\n{}", made.dir.display(), made.files.join(", "), made.advice)
}

#[cfg(test)]
mod tests;
