//! Clients of scripted name servers and brokers. Most of those answer late, wrongly, or never.

mod members;
mod name_servers;
mod ordered;
mod progress;
mod requests;
mod script;
