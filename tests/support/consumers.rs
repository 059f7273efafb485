//! Users of `signpost-mq`, for the suites with our brokers and with stock ones.

pub(crate) mod members;
pub(crate) mod program;
