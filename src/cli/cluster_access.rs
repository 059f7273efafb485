//! How a command reaches the name cluster: which certificates it trusts, and how it authenticates.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use signpost_client::{Client, Dial, Options, Secret, TcpDialer, TlsDialer};
use signpost_tls::{ServerCheck, TlsClient, TlsKeys};

use super::tls::TlsOptions;
use crate::failure::Failure;
use crate::text;

/// The largest token file that is read.
const TOKEN_BYTES_MAX: u64 = 4096;

/// How often a running command reads its token file again.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ClusterAccess {
    #[command(flatten)]
    pub(crate) tls: TlsOptions,
    /// File with a token that identifies the caller: a credential's token, or one replica's admin token
    /// (its <data-dir>/admin-token); with an admin token, that replica must be among the addresses given
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The text of a token file that is a pipe, which can be read only once.
    #[arg(skip)]
    piped_token: Arc<OnceLock<Result<Secret, String>>>,
}

impl ClusterAccess {
    /// The options that were given, as words of a command line.
    pub(crate) fn words(&self) -> impl Iterator<Item = String> {
        let files = self.tls.options().into_iter().chain([("token-file", &self.token_file)]);
        let given = files.filter_map(|(name, file)| Some((name, file.as_ref()?.display())));
        given.flat_map(|(name, file)| [format!("--{name}"), file.to_string()])
    }

    /// Whether a caller has a token or a certificate.
    pub(crate) fn has_proof(&self) -> bool {
        self.token_file.is_some() || self.tls.has_certificate()
    }

    /// The token in its file, without the line's end. `None` means that no file is named.
    pub(crate) fn token(&self) -> Result<Option<Secret>, String> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let read = || text::read(file, TOKEN_BYTES_MAX).map(Secret::from);
        let text = if file.is_file() { read() } else { self.piped_token.get_or_init(read).clone() };
        let text = text.map_err(|why| format!("token-file: {}: {why}", file.display()))?;
        match text.reveal().trim() {
            "" => Err(format!("token-file: {} is empty", file.display())),
            token if !token.bytes().all(|byte| byte.is_ascii_graphic()) => Err(format!(
                "token-file: {} holds no token: expected one word of visible ASCII characters",
                file.display()
            )),
            token => Ok(Some(token.into())),
        }
    }

    /// Reads the certificates, and makes the [`dialer`] for these replicas.
    pub(crate) fn dialer(&self, replicas: &[String]) -> Result<Arc<dyn Dial>, Failure> {
        self.tls.load_and_follow().and_then(|keys| dialer(keys, replicas)).map_err(Failure::usage)
    }

    /// A client of these replicas. It has no token yet.
    pub(crate) fn client(&self, replicas: &[String], options: Options) -> Result<Client, Failure> {
        Client::with_dialer(replicas, options, self.dialer(replicas)?).map_err(Failure::usage)
    }

    /// Gives the client each new token that is written into the file, for as long as the future is polled.
    pub(crate) async fn keep_token_fresh(self, client: Client) {
        // A pipe cannot be read again.
        let Some(_) = self.token_file.as_ref().filter(|file| file.is_file()) else { return };
        let mut failures = 0_u32;
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let access = self.clone();
            match tokio::task::spawn_blocking(move || access.token()).await {
                Ok(Ok(token)) => {
                    failures = 0;
                    client.set_token(token);
                }
                Ok(Err(why)) => {
                    failures = failures.saturating_add(1);
                    // The file may be in the middle of a change, so the first failure means nothing yet.
                    if failures == 2 {
                        tracing::warn!("{why}; the former token stays in use");
                    }
                }
                Err(error) => tracing::error!(%error, "the token could not be looked at"),
            }
        }
    }
}

/// Connects to replicas: over TLS if an authority is trusted, else in plain text.
pub(crate) fn dialer(keys: Option<TlsKeys>, replicas: &[String]) -> Result<Arc<dyn Dial>, String> {
    let is_https = |replica: &String| replica.trim().to_ascii_lowercase().starts_with("https://");
    match keys {
        Some(keys) if keys.can_verify() => {
            Ok(Arc::new(TlsDialer::new(TlsClient::new(keys, ServerCheck::Host))))
        }
        None if !replicas.iter().any(is_https) => Ok(Arc::new(TcpDialer)),
        _ => Err("tls-ca: TLS needs the authority that has issued the replicas' certificates: \
                  give --tls-ca or --tls-dir"
            .to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::fd::AsRawFd as _;

    use super::*;
    use crate::cli::fixtures::{certificate_dir, parse};

    #[test]
    fn who_trusts_an_authority_speaks_tls_and_nobody_else_does() {
        let dir = certificate_dir();
        let tls = format!("--tls-dir {}", dir.path().display());
        for (line, replica, is_right) in [
            ("", "http://h:1", true),
            ("", "h:1", true),
            ("", "https://h:1", false),
            (&*tls, "https://h:1", true),
            (&*tls, "h:1", true),
            (&*tls, "http://h:1", false),
        ] {
            let made =
                parse::<ClusterAccess>(line).client(&[replica.to_owned()], Options::default());
            assert_eq!(made.is_ok(), is_right, "{line} {replica}: {made:?}");
        }
        let path = dir.path().display();
        let access: ClusterAccess = parse(&format!("--cert {path}/tls.crt --key {path}/tls.key"));
        let untrusting = access.client(&["h:1".to_owned()], Options::default());
        assert!(untrusting.expect_err("whom to trust?").message.contains("--tls-ca"));
    }

    #[test]
    fn a_token_and_a_key_that_come_through_pipes_can_be_used_again() {
        let dir = certificate_dir();
        let key = std::fs::read(dir.path().join("tls.key")).expect("a key");
        let pipes = [&b"a-token\n"[..], &key].map(|text| {
            let (reader, mut writer) = std::io::pipe().expect("a pipe");
            writer.write_all(text).map(|()| reader).expect("written")
        });
        let [token, key] = pipes.each_ref().map(|pipe| format!("/dev/fd/{}", pipe.as_raw_fd()));
        let line =
            format!("--token-file {token} --tls-key {key} --tls-dir {}", dir.path().display());
        let access: ClusterAccess = parse(&line);
        for access in [access.clone(), access] {
            assert_eq!(access.token().expect("read").expect("a token").reveal(), "a-token");
            assert!(access.tls.load().expect("read").expect("keys").can_serve());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_file_that_stays_unusable_is_reported_once() {
        let (log, _listening) = signpost_testkit::logs::listen_at(tracing::Level::WARN);
        let file = tempfile::NamedTempFile::new().expect("a file");
        let access: ClusterAccess = parse(&format!("--token-file {}", file.path().display()));
        let client = access.client(&["h:1".to_owned()], Options::default()).expect("a client");
        let _ = tokio::time::timeout(5 * LOOK_INTERVAL, access.keep_token_fresh(client)).await;
        assert_eq!(log.lines("is empty; the former token stays in use").len(), 1);
    }

    #[test]
    fn a_token_is_read_without_the_end_of_its_line_and_never_shown() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let access: ClusterAccess = parse(&format!("--token-file {}", file.path().display()));
        let anonymous: ClusterAccess = parse("");
        assert!(access.token().expect_err("empty").ends_with("is empty"));
        std::fs::write(file.path(), "a-token\n").expect("written");
        let token = access.token().expect("read").expect("a token");
        assert_eq!(token.reveal(), "a-token");
        assert!(!format!("{token:?}").contains("a-token"));
        assert!(access.has_proof() && !anonymous.has_proof());
        assert!(anonymous.token().expect("no file").is_none());
        std::fs::write(file.path(), "-----BEGIN\na-key\n").expect("written");
        assert!(access.token().expect_err("a key").contains("holds no token"));
        // For a file that is not text, the error names the line but does not quote it.
        std::fs::write(file.path(), b"a-token\xFF").expect("written");
        assert!(!access.token().expect_err("no text").contains("a-token"));
    }
}
