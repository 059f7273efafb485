//! Appends without entries, which only tell a follower the commit index.
//!
//! openraft sends such an empty append as soon as a batch is committed, and a follower gets one append at a time. Under
//! load the next batch comes a moment later and would have to wait for that round trip. But that batch carries the commit
//! index too, so the empty append is skipped if a batch is waiting. This is safe, because openraft matches answers to
//! appends by their log ids.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use tokio::time::timeout;

use crate::types::TypeConfig;

/// How long an empty append is held back. If the next batch has not come by then, the empty append is sent.
const WAIT_MAX: Duration = Duration::from_millis(1);

pub(super) type Append = AppendEntriesRequest<TypeConfig>;

/// Says whether commands are waiting to be appended.
pub(crate) type IsBatchWaiting = Arc<dyn Fn() -> bool + Send + Sync>;

/// Returns the appends for one follower, without the empty ones that the next append makes redundant.
pub(super) fn merged(
    appends: impl Stream<Item = Append> + Send + Unpin + 'static,
    is_batch_waiting: IsBatchWaiting,
) -> BoxStream<'static, Append> {
    let next = |(mut appends, is_batch_waiting): (stream::Fuse<_>, IsBatchWaiting)| async move {
        let mut append: Append = appends.next().await?;
        if append.entries.is_empty()
            && is_batch_waiting()
            && let Ok(Some(later)) = timeout(WAIT_MAX, appends.next()).await
        {
            // The later append starts at the same log position as the empty one, and its commit index is at least as high.
            append = later;
        }
        Some((append, (appends, is_batch_waiting)))
    };
    stream::unfold((appends.fuse(), is_batch_waiting), next).boxed()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::store::tests::toy::command_entry;
    use crate::types::Vote;

    /// What is sent, and at which millisecond, if appends with this many entries come after these pauses.
    async fn sent(coming: &'static [(u64, u64)], is_batch_waiting: bool) -> Vec<(u128, usize)> {
        let appends = stream::iter(coming).then(move |&(pause_ms, entries)| async move {
            if pause_ms > 0 {
                sleep(Duration::from_millis(pause_ms)).await;
            }
            let entries = (0..entries).map(|index| command_entry(1, index, Bytes::new())).collect();
            Append { vote: Vote::new(1, 1), prev_log_id: None, entries, leader_commit: None }
        });
        let begun = Instant::now();
        let sent = merged(appends.boxed(), Arc::new(move || is_batch_waiting));
        sent.map(|append| (begun.elapsed().as_millis(), append.entries.len())).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_batch_takes_the_place_of_a_commit_update_and_of_nothing_else() {
        assert_eq!(sent(&[(0, 2), (0, 0), (0, 3), (0, 4)], true).await, [(0, 2), (0, 3), (0, 4)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_update_is_sent_at_once_when_no_batch_waits() {
        assert_eq!(sent(&[(0, 0), (0, 3)], false).await, [(0, 0), (0, 3)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_update_is_sent_when_the_batch_is_late_or_never_comes() {
        assert_eq!(sent(&[(0, 0), (50, 3)], true).await, [(1, 0), (50, 3)]);
        assert_eq!(sent(&[(0, 0)], true).await, [(0, 0)]);
    }
}
