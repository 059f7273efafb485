//! How a command reaches brokers: whether over TLS, and who signs its requests.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, ValueEnum};
use signpost_remoting::{ClientOptions, DialTls, SigningKey};
use signpost_tls::{ServerCheck, TlsClient, TlsFiles, TlsKeys};

use super::tls::TlsOptions;
use crate::failure::Failure;
use crate::key_file;

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct BrokerAccess {
    /// How brokers are reached [default: verified if --tls-dir or --tls-ca is given, else plain]
    #[arg(long, value_enum, value_name = "HOW")]
    broker_tls: Option<BrokerTls>,
    /// Sign requests to brokers with the key in this file: RocketMQ's tools.yml, or one with the lines
    /// `accessKey: …` and `secretKey: …`
    #[arg(long, value_name = "FILE")]
    signing_key_file: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum BrokerTls {
    /// In plain text
    Plain,
    /// Over TLS, accepting any certificate of the broker, as RocketMQ's own clients do
    Any,
    /// Over TLS, if the trusted authority has issued the broker's certificate for its host
    Verified,
}

impl BrokerAccess {
    /// How to connect to brokers. `tls` has the certificate of this process, and the trusted authority.
    pub(crate) fn connections(&self, tls: &TlsOptions) -> Result<ClientOptions, Failure> {
        let keys = tls.load_and_follow().map_err(Failure::usage)?;
        let can_verify = keys.as_ref().is_some_and(TlsKeys::can_verify);
        let usual = if can_verify { BrokerTls::Verified } else { BrokerTls::Plain };
        let check = match self.broker_tls.unwrap_or(usual) {
            BrokerTls::Plain => return Ok(ClientOptions::default()),
            BrokerTls::Any => ServerCheck::Nothing,
            BrokerTls::Verified if can_verify => ServerCheck::Host,
            BrokerTls::Verified => {
                return Err(Failure::usage(
                    "broker-tls: whose certificates are trusted? give --tls-ca or --tls-dir",
                ));
            }
        };
        let keys = keys.map_or_else(|| TlsKeys::load(TlsFiles::default()), Ok);
        let keys = keys.map_err(Failure::usage)?;
        Ok(ClientOptions::default().with_tls(TlsClient::new(keys, check), DialTls::Always))
    }

    /// The key that requests are signed with. `None` means that they are not signed.
    pub(crate) fn signing_key(&self) -> Result<Option<Arc<SigningKey>>, Failure> {
        key_file::read_signer(self.signing_key_file.as_deref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::fixtures::{certificate_dir, parse};

    #[test]
    fn verifying_brokers_needs_an_authority() {
        let dir = certificate_dir();
        let trusted = &*format!("--tls-dir {}", dir.path().display());
        for (tls, brokers, is_right) in [
            ("", "", true),
            ("", "--broker-tls any", true),
            ("", "--broker-tls verified", false),
            (trusted, "", true),
            (trusted, "--broker-tls verified", true),
            (trusted, "--broker-tls plain", true),
        ] {
            let made = parse::<BrokerAccess>(brokers).connections(&parse(tls));
            assert_eq!(made.is_ok(), is_right, "{tls} {brokers}");
        }
    }

    #[test]
    fn the_signing_key_is_read_as_rocketmq_writes_it() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let given = format!("--signing-key-file {}", file.path().display());
        let said = parse::<BrokerAccess>(&given).signing_key().expect_err("empty").message;
        assert!(said.contains("signing-key-file"), "{said}");
        std::fs::write(file.path(), "accessKey: ak\nsecretKey: not-a-real-secret\n")
            .expect("written");
        let key = parse::<BrokerAccess>(&given).signing_key().expect("read").expect("a key");
        assert_eq!(key.access_key(), "ak");
        assert!(parse::<BrokerAccess>("").signing_key().expect("no file").is_none());
    }
}
