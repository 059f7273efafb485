//! A broker as its clients, its operators and the name cluster meet it, over TCP.

#[path = "../support/mod.rs"]
mod support;

mod admin;
mod consumers;
mod everyday;
mod hostile;
mod limits;
mod pulls;
mod registration;
mod retries;
mod sends;
mod topics;
