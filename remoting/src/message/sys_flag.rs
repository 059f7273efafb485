//! Bits of a message's sysFlag (RocketMQ `MessageSysFlag`).

use std::net::SocketAddr;

/// The body is compressed. The bits of [`COMPRESSION_MASK`] name the algorithm.
pub const COMPRESSED: i32 = 0x1;
/// Both transaction bits.
pub const TRANSACTION_MASK: i32 = 0xC;
/// A half message, to be committed or rolled back.
pub const TRANSACTION_PREPARED: i32 = 0x4;
/// The born host is an IPv6 address.
pub const BORN_HOST_V6: i32 = 0x10;
/// The store host is an IPv6 address.
pub const STORE_HOST_V6: i32 = 0x20;
/// 5.x, both bits together: the body is a batch, whose messages the consumer takes out.
pub const WRAPPED_BATCH: i32 = 0xC0;
/// Which compression, since 4.9.4; none of the bits means zlib.
pub const COMPRESSION_MASK: i32 = 0x700;
/// LZ4, frame format.
pub const COMPRESSION_LZ4: i32 = 0x100;
/// Zstandard.
pub const COMPRESSION_ZSTD: i32 = 0x200;
/// Zlib.
pub const COMPRESSION_ZLIB: i32 = 0x300;

/// The flag with its two IPv6 bits set to match these hosts.
pub fn with_hosts(sys_flag: i32, born_host: SocketAddr, store_host: SocketAddr) -> i32 {
    let bit = |host: SocketAddr, bit| if host.is_ipv6() { bit } else { 0 };
    (sys_flag & !(BORN_HOST_V6 | STORE_HOST_V6))
        | bit(born_host, BORN_HOST_V6)
        | bit(store_host, STORE_HOST_V6)
}
