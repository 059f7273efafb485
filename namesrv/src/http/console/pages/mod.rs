//! The pages that show something. Each file has one section of the navigation.

mod alarms;
mod broker_groups;
mod brokers;
mod cluster;
mod groups;
mod history;
mod topics;

use super::layout::Page;
use super::refusal::PageError;
use super::section::Section;
use super::visit::Visit;
use crate::service::caller::AdmittedCaller;

impl Section {
    pub(super) async fn show(
        self,
        visit: &Visit,
        caller: &AdmittedCaller,
    ) -> Result<Page, PageError> {
        match self {
            Self::Cluster => Ok(cluster::page(visit, caller).await),
            Self::Brokers => brokers::page(visit, caller).await,
            Self::Topics => topics::list(visit).await,
            Self::Topic => topics::one(visit).await,
            Self::Groups => groups::page(visit).await,
            Self::Alarms => alarms::page(visit, caller).await,
            Self::History => history::page(visit).await,
            Self::Explain => history::explain(visit).await,
        }
    }
}
