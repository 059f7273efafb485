//! The pages that show something. This file says which function builds each one.

mod brokers;
mod cluster;
mod consumers;
mod history;
mod topics;

use super::layout::PageResult;
use super::page_request::PageRequest;
use super::sections::Section;
use crate::service::AdmittedCaller;

pub(super) async fn show(
    section: Section,
    request: &PageRequest,
    caller: &AdmittedCaller,
) -> PageResult {
    match section {
        Section::Cluster => Ok(cluster::page(request, caller).await),
        Section::Brokers => brokers::page(request, caller).await,
        Section::Topics => topics::list(request).await,
        Section::Topic => topics::one(request).await,
        Section::Consumers => consumers::page(request).await,
        Section::Alarms => Ok(cluster::alarms(request, caller).await),
        Section::History => history::page(request).await,
        Section::Explain => history::explain(request).await,
    }
}
