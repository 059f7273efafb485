//! A broker ends when a background task panics, instead of serving on without it.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use signpost_broker::{Broker, Exit};
use signpost_client::tls::PortSecurity;
use signpost_client::{Client, Dial, Dialing, Options};
use signpost_testkit::wait::PATIENCE;
use tokio::time::timeout;

use crate::support::config;

/// Panics the first time, which is when the broker registers. Later attempts are refused.
#[derive(Default)]
struct PanickingDialer {
    has_panicked: AtomicBool,
}

impl Dial for PanickingDialer {
    fn dial<'a>(&'a self, _: &'a str) -> Dialing<'a> {
        assert!(self.has_panicked.swap(true, Ordering::Relaxed), "a panic, as planned");
        Box::pin(async { Err(ErrorKind::ConnectionRefused.into()) })
    }
}

#[tokio::test]
async fn a_broker_ends_if_the_task_that_keeps_its_lease_panics() {
    let directory = tempfile::tempdir().unwrap();
    let config = config("http://never-dialled.invalid:1", directory.path(), &[]);
    let dialer = Arc::new(PanickingDialer::default());
    let names = Client::with_dialer(&config.namesrv, Options::default(), dialer).unwrap();
    let mut broker = Broker::start_with(config, names, PortSecurity::Plain).await.unwrap();
    let exit = timeout(PATIENCE, broker.ended()).await.expect("it ends");
    assert!(matches!(&exit, Exit::Failed(why) if why.contains("panicked")), "{exit}");
}
