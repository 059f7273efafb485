//! The pages that show something, with their paths and their order in the navigation.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Section {
    Cluster,
    Brokers,
    Topics,
    Topic,
    Consumers,
    Alarms,
    History,
    Explain,
}

impl Section {
    pub(super) const NAVIGATION: [(Self, &str); 7] = [
        (Self::Cluster, "Cluster"),
        (Self::Brokers, "Brokers"),
        (Self::Topics, "Topics"),
        (Self::Consumers, "Consumers"),
        (Self::Alarms, "Alarms"),
        (Self::History, "History"),
        (Self::Explain, "Explain"),
    ];

    pub(super) const fn path(self) -> &'static str {
        match self {
            Self::Cluster => "/",
            Self::Brokers => "/console/brokers",
            Self::Topics => "/console/topics",
            Self::Topic => "/console/topic",
            Self::Consumers => "/console/consumers",
            Self::Alarms => "/console/alarms",
            Self::History => "/console/history",
            Self::Explain => "/console/explain",
        }
    }
}
