//! The token that every call carries, and the warning when it is sent in plain text.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use signpost_tls::address::{host_of, is_loopback};

use crate::types::Secret;

/// The token of a client's calls. It can be replaced at any time.
#[derive(Default)]
pub(crate) struct CallToken {
    pub(crate) present: Mutex<Option<Secret>>,
    has_warned: AtomicBool,
}

impl CallToken {
    /// Warns, once, that a token goes to this replica in plain text, unless it stays on this machine.
    ///
    /// The token is sent all the same. Clusters in a network of their own are operated like this, and an administrator
    /// needs a token before the replicas have certificates.
    pub(crate) fn goes_in_plain_text(&self, replica: &str) {
        if !is_loopback(host_of(replica)) && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                replica,
                "a token is sent in plain text, and whoever listens on its way can use it: connect over TLS"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_that_leaves_this_machine_causes_the_warning() {
        let here = ["127.0.0.1:8876", "[::1]:8876", "localhost:1"];
        let away = ["10.0.0.1:8876", "name-1.example:8876", "localhost.example:1", "[fd00::1]:1"];
        for replica in here.iter().chain(&away) {
            let token = CallToken::default();
            token.goes_in_plain_text(here[0]);
            token.goes_in_plain_text(replica);
            assert_eq!(token.has_warned.into_inner(), away.contains(replica), "{replica}");
        }
    }
}
