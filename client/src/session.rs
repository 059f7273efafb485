//! What a client remembers across replicas: the history that its answers come from (the cluster's uuid;
//! docs/GUARANTEES.md, "Histories"), and the highest index of them. Pure.

/// The history that a client's answers come from. See [`Client::history`](crate::Client::history).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The cluster's uuid; None until the first answer.
    pub cluster: Option<String>,
    /// Grows when an answer comes from another cluster than the one before. Then indices, epochs and cached answers of
    /// the earlier history must be dropped.
    pub generation: u64,
}

/// What a client remembers.
#[derive(Debug, Default)]
pub(crate) struct Session {
    pub(crate) history: History,
    /// The highest index of the answers from this history.
    pub(crate) highest_index: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnswerHistory {
    /// The session's own history, or the first one.
    Same,
    /// Another history, to which the session has switched.
    Changed,
    /// A history that the session has left since the attempt began. The answer must be ignored.
    Outdated,
}

impl Session {
    /// Notes the cluster of an answer. `generation` is that of the history when the attempt began.
    pub(crate) fn observe(&mut self, generation: u64, cluster: Option<&str>) -> AnswerHistory {
        let Some(known) = self.history.cluster.as_deref() else {
            self.history.cluster = cluster.map(str::to_owned);
            return AnswerHistory::Same;
        };
        match cluster {
            Some(cluster) if cluster == known => AnswerHistory::Same,
            _ if generation != self.history.generation => AnswerHistory::Outdated,
            None => AnswerHistory::Same,
            Some(cluster) => {
                self.history.generation += 1;
                self.history.cluster = Some(cluster.to_owned());
                self.highest_index = 0;
                AnswerHistory::Changed
            }
        }
    }

    /// Notes the index of an accepted answer. The answer to a write may still come from the earlier history; its index
    /// does not count.
    pub(crate) fn raise(&mut self, index: u64, cluster: Option<&str>) {
        if cluster.is_none() || cluster == self.history.cluster.as_deref() {
            self.highest_index = self.highest_index.max(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_history_drops_indices_and_late_answers_of_the_old_do_not_bring_it_back() {
        let mut session = Session::default();
        assert_eq!(session.observe(0, Some("old")), AnswerHistory::Same);
        session.raise(90, Some("old"));
        assert_eq!(session.highest_index, 90);
        [100, 95].into_iter().for_each(|index| session.raise(index, None));
        assert_eq!(session.highest_index, 100);
        assert_eq!(session.observe(0, Some("new")), AnswerHistory::Changed);
        assert_eq!((session.highest_index, session.history.generation), (0, 1));
        let late = session.observe(0, Some("old"));
        assert_eq!(late, AnswerHistory::Outdated, "its call began before");
        assert_eq!(session.observe(0, None), AnswerHistory::Outdated);
        session.raise(101, Some("old"));
        assert_eq!(session.highest_index, 0, "an index of the old one says nothing here");
        assert_eq!(session.observe(0, Some("new")), AnswerHistory::Same);
        assert_eq!(session.observe(1, Some("old")), AnswerHistory::Changed, "it really went back");
    }
}
