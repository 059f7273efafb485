//! Dials servers with TLS, also where it is not known whether they speak it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_tls::TlsClient;
use tokio::time::Instant;

use super::{Dial, Stream};

/// A server that speaks plain text alone is not asked for TLS again for this long.
const PLAIN_TIME: Duration = Duration::from_secs(60);

/// With which servers a client speaks TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DialTls {
    /// With all. One that does not speak it cannot be reached.
    Always,
    /// With those that speak it, and plain text with the others. Whoever controls the network can make every server
    /// seem to speak plain text.
    WhereServed,
}

/// Does the TLS handshake on the connections that `dial` makes.
pub(super) fn over(dial: Dial, tls: TlsClient, when: DialTls) -> Dial {
    let dialer = Arc::new(TlsDialer { dial, tls, when, plain: Mutex::default() });
    Arc::new(move |address| Box::pin(Arc::clone(&dialer).dial(address)))
}

struct TlsDialer {
    dial: Dial,
    tls: TlsClient,
    when: DialTls,
    /// Servers that speak only plain text, each with the time at which TLS is tried again.
    plain: Mutex<BTreeMap<String, Instant>>,
}

impl TlsDialer {
    async fn dial(self: Arc<Self>, address: String) -> io::Result<(Box<dyn Stream>, SocketAddr)> {
        if self.plain.lock().get(&address).is_some_and(|until| Instant::now() < *until) {
            return (self.dial)(address).await;
        }
        let (stream, peer) = (self.dial)(address.clone()).await?;
        let encrypted = match self.when {
            DialTls::Always => Some(self.tls.connect(stream, &address).await?),
            DialTls::WhereServed => self.tls.connect_if_served(stream, &address).await?,
        };
        if let Some(encrypted) = encrypted {
            return Ok((Box::new(encrypted), peer));
        }
        // A server that has just ended refuses this connection, and may speak TLS when it is back.
        let dialled = (self.dial)(address.clone()).await?;
        let now = Instant::now();
        let mut plain = self.plain.lock();
        plain.retain(|_, until| now < *until);
        plain.insert(address, now + PLAIN_TIME);
        Ok(dialled)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use signpost_tls::{ServerCheck, TlsFiles, TlsKeys};
    use tokio::io::duplex;
    use tokio::time::advance;

    use super::*;

    /// A dialer of servers that close each connection on which something is sent, and the count of its connections.
    /// Connection number `refused` is refused.
    fn over_plain_text(refused: usize) -> (Dial, Arc<AtomicUsize>) {
        let dialled = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&dialled);
        let dial: Dial = Arc::new(move |_address| {
            let number = count.fetch_add(1, Ordering::Relaxed) + 1;
            Box::pin(async move {
                if number == refused {
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                let (near, _closed) = duplex(1024);
                Ok((Box::new(near) as Box<dyn Stream>, ([192, 0, 2, 1], 10911).into()))
            })
        });
        let keys = TlsKeys::load(TlsFiles::default()).expect("there is nothing to read");
        let tls = TlsClient::new(keys, ServerCheck::Nothing);
        (over(dial, tls, DialTls::WhereServed), dialled)
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_of_plain_text_is_asked_for_tls_once_in_a_while() {
        let (dial, dialled) = over_plain_text(usize::MAX);
        // Each attempt with TLS costs a connection.
        for (pause, expected) in [(Duration::ZERO, 2), (PLAIN_TIME / 2, 3), (PLAIN_TIME / 2, 5)] {
            advance(pause).await;
            dial("broker:10911".to_owned()).await.expect("plain text is spoken");
            assert_eq!(dialled.load(Ordering::Relaxed), expected);
        }
        dial("other:10911".to_owned()).await.expect("plain text is spoken");
        assert_eq!(dialled.load(Ordering::Relaxed), 7, "another server may speak TLS");
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_ends_during_the_handshake_may_speak_tls_later() {
        let (dial, dialled) = over_plain_text(2);
        let error = dial("broker:10911".to_owned()).await.err().expect("it has ended");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        dial("broker:10911".to_owned()).await.expect("it is back");
        assert_eq!(dialled.load(Ordering::Relaxed), 4);
    }
}
