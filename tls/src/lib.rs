//! TLS for all ports and clients of Signpost.
//!
//! | module | holds |
//! | --- | --- |
//! | [`keys`] | [`TlsKeys`]: certificate, key and trusted authority of a process, read again when their files change |
//! | `files` | [`TlsFiles`], and errors that name the file |
//! | [`accept`] | [`AcceptedStream`]: a connection that tells TLS from plain text by its first byte; [`PortSecurity`]: which of them a port speaks |
//! | `reread` | a stream whose first bytes may be read once more |
//! | [`connect`] | [`TlsClient`]: outgoing connections, and whose certificate they accept |
//! | `client_certificate` | when a client presents its certificate to a stock broker |
//! | [`address`] | the host in an address, and whether connections to it leave this machine |
//! | `verify` | the rules for certificates that rustls does not have |
//! | `names` | the names in a certificate, and how replicas are named |
//! | [`issue`] | makes an authority and certificates, for `signpost certs` and `signpost dev --secure` |
//!
//! rustls does the work, with `ring`. Names are only taken from certificates whose chain ends at the trusted
//! authority.

pub mod accept;
pub mod address;
mod client_certificate;
pub mod connect;
mod files;
pub mod issue;
pub mod keys;
mod names;
mod reread;
mod verify;

pub use accept::{AcceptedStream, PortSecurity, TlsPeer};
pub use connect::{ServerCheck, TlsClient, TlsStream};
pub use files::{TlsError, TlsFiles};
pub use keys::TlsKeys;
pub use names::replica_name;
