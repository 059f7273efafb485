//! Single requests to brokers, with the hooks that see them.

use std::sync::Arc;
use std::time::Duration;

use signpost_client::RouteTable;
use signpost_remoting::{Client, RemotingCommand};
use tokio::sync::watch;

use crate::hooks::RpcHook;
use crate::outcome::Cause;

/// The connections to brokers. Clones share them.
#[derive(Clone)]
pub(crate) struct Brokers {
    pub(crate) client: Client,
    pub(crate) hooks: Vec<Arc<dyn RpcHook>>,
    /// The routes of all topics in use.
    pub(crate) routes: watch::Receiver<Arc<RouteTable>>,
}

impl Brokers {
    /// Sends a request and waits for its response. `broker` is the name that errors show.
    pub(crate) async fn invoke(
        &self,
        broker: &str,
        address: &str,
        mut request: RemotingCommand,
        timeout: Duration,
    ) -> Result<RemotingCommand, Cause> {
        self.before(address, &mut request)?;
        let seen = (!self.hooks.is_empty()).then(|| request.clone());
        let answered = self.client.invoke(address, request, timeout).await;
        if let (Some(request), Ok(response)) = (&seen, &answered) {
            self.hooks.iter().for_each(|hook| hook.after(address, request, response));
        }
        answered.map_err(|error| Cause::Transport { broker: broker.to_owned(), error })
    }

    /// Sends a request that has no response.
    pub(crate) async fn notify(
        &self,
        broker: &str,
        address: &str,
        mut request: RemotingCommand,
        timeout: Duration,
    ) -> Result<(), Cause> {
        self.before(address, &mut request)?;
        let queued = self.client.notify(address, request, timeout).await;
        queued.map_err(|error| Cause::Transport { broker: broker.to_owned(), error })
    }

    fn before(&self, address: &str, request: &mut RemotingCommand) -> Result<(), Cause> {
        self.hooks.iter().try_for_each(|hook| {
            let called = hook.before(address, request);
            called.map_err(|why| Cause::Hook { hook: hook.name().into(), reason: why.to_string() })
        })
    }
}
