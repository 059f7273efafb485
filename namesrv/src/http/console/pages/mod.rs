//! The pages that show something. This file names them, with their paths and their order in the navigation.

mod brokers;
mod cluster;
mod groups;
mod history;
mod topics;

use super::layout::PageResult;
use super::page_request::PageRequest;
use crate::service::AdmittedCaller;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Section {
    Cluster,
    Brokers,
    Topics,
    Topic,
    Groups,
    Alarms,
    History,
    Explain,
}

impl Section {
    pub(super) const NAVIGATION: [(Self, &str); 7] = [
        (Self::Cluster, "Cluster"),
        (Self::Brokers, "Brokers"),
        (Self::Topics, "Topics"),
        (Self::Groups, "Consumers"),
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
            Self::Groups => "/console/consumers",
            Self::Alarms => "/console/alarms",
            Self::History => "/console/history",
            Self::Explain => "/console/explain",
        }
    }

    pub(super) async fn show(self, request: &PageRequest, caller: &AdmittedCaller) -> PageResult {
        match self {
            Self::Cluster => Ok(cluster::page(request, caller).await),
            Self::Brokers => brokers::page(request, caller).await,
            Self::Topics => topics::list(request).await,
            Self::Topic => topics::one(request).await,
            Self::Groups => groups::page(request).await,
            Self::Alarms => Ok(cluster::alarms(request, caller).await),
            Self::History => history::page(request).await,
            Self::Explain => history::explain(request).await,
        }
    }
}
