//! The replicas of the name cluster that this broker has learnt of, kept on its disk. So after a restart it finds
//! the cluster even if all the replicas in its configuration have been replaced.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use signpost_client::Client;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::{durable, table_file};

/// How often the client's list of replicas is compared with the file.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// What the file holds.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct ReplicaList {
    /// The replicas in the broker's configuration at the time when it learnt of `replicas`.
    given: Vec<String>,
    replicas: Vec<String>,
    /// The uuid of their cluster.
    #[serde(default)]
    cluster: Option<String>,
}

/// Tells the client of the replicas that were known before the restart. The future keeps the file up to date, for ever.
pub(crate) fn remember(path: PathBuf, client: Client) -> io::Result<impl Future<Output = ()>> {
    let text = durable::if_found(fs_err::read(&path))?;
    let stored = text.map(|text| serde_json::from_slice(&text)).transpose();
    let stored = stored.inspect_err(|error| {
        tracing::warn!(%error, path = %path.display(), "ignored a damaged list of replicas");
    });
    let mut on_disk: ReplicaList = stored.ok().flatten().unwrap_or_default();
    let given = client.replicas();
    // A broker that was given other replicas is meant to join another cluster. It must not return to the former cluster
    // when the new one cannot be reached.
    if given.iter().any(|one| on_disk.given.contains(one) || on_disk.replicas.contains(one)) {
        client.add_known_members(on_disk.cluster.clone(), &on_disk.replicas);
    }
    Ok(async move {
        loop {
            sleep(LOOK_INTERVAL).await;
            let cluster = client.history().borrow().cluster.clone().or(on_disk.cluster.clone());
            let now = ReplicaList { given: given.clone(), replicas: client.replicas(), cluster };
            if now == on_disk {
                continue;
            }
            let (path, known) = (path.clone(), now.clone());
            match spawn_blocking(move || table_file::write(&path, &known)).await {
                Ok(Ok(_)) => on_disk = now,
                Ok(Err(error)) => {
                    tracing::debug!(%error, "the name cluster's replicas are not written down");
                }
                Err(error) => tracing::error!(%error, "writing the replicas panicked"),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use signpost_client::Options;

    use super::*;

    #[test]
    fn replicas_of_the_same_cluster_are_remembered_and_no_others() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("nameReplicas.json");
        // All that were given have been replaced since.
        let text = r#"{"given":["a:1","b:1"],"replicas":["c:1","d:1"]}"#;
        std::fs::write(&path, text).unwrap();
        for (given, known) in [
            (vec!["http://a:1", "b:1"], vec!["a:1", "b:1", "c:1", "d:1"]),
            (vec!["d:1"], vec!["d:1", "c:1"]),
            (vec!["e:1"], vec!["e:1"]),
        ] {
            let client = Client::new(&given, Options::default()).unwrap();
            drop(remember(path.clone(), client.clone()).unwrap());
            assert_eq!(client.replicas(), known);
        }
        std::fs::write(&path, "").unwrap();
        let client = Client::new(["a:1"], Options::default()).unwrap();
        assert!(remember(path, client).is_ok(), "a damaged list does not prevent the start");
    }
}
