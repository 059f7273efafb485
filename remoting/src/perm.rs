//! The permission bits of a topic. Source: RocketMQ `PermName`.

/// New topics may take over this topic's configuration.
pub const INHERIT: u32 = 1;
/// Producers may send.
pub const WRITE: u32 = 2;
/// Consumers may pull.
pub const READ: u32 = 4;
