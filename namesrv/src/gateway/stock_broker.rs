//! For tests: the requests that a stock broker sends.

pub(super) use crate::fake_log::stock_broker::{Stock, stock};
