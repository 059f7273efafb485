//! The pages that show something. Each file has one section of the navigation.

mod alarms;
mod broker_groups;
mod brokers;
mod cluster;
mod groups;
mod history;
mod topics;

use super::layout::Page;
use super::page_request::PageRequest;
use super::refusal::PageError;
use super::section::Section;
use crate::service::caller::AdmittedCaller;

impl Section {
    pub(super) async fn show(
        self,
        request: &PageRequest,
        caller: &AdmittedCaller,
    ) -> Result<Page, PageError> {
        match self {
            Self::Cluster => Ok(cluster::page(request, caller).await),
            Self::Brokers => brokers::page(request, caller).await,
            Self::Topics => topics::list(request).await,
            Self::Topic => topics::one(request).await,
            Self::Groups => groups::page(request).await,
            Self::Alarms => alarms::page(request, caller).await,
            Self::History => history::page(request).await,
            Self::Explain => history::explain(request).await,
        }
    }
}
