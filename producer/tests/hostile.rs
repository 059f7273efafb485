//! Compressed bodies that are malformed, or that expand enormously: no panic, and no more memory than the limit allows.
//!
//! This is the only test in its executable, because the allocator counts for the whole process. The allocator does not see
//! the memory of the zstd library, which is bounded by the window limit instead.

use std::io::Write as _;

use bytes::Bytes;
use signpost_producer::{DecompressError, decompress};
use signpost_testkit::memory::{PeakAlloc, measured};
use signpost_testkit::nonsense::with_bytes_changed;
use signpost_testkit::random::{Random, seeded};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

const LIMIT_BYTES: usize = 256 * 1024;
/// At least this many bodies must be refused for each codec.
const MALFORMED: usize = 200;
/// Extra memory for the windows and tables that each decoder begins with: an LZ4 frame may ask for blocks of 4 MiB.
const BESIDES_BYTES: usize = 9 << 20;

fn zlib(plain: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::new(5));
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn lz4(plain: &[u8]) -> Vec<u8> {
    let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// Variants of a good body: truncated, with bytes changed, with a piece repeated, or with noise after its first bytes.
fn malformed(good: &[u8], random: &mut Random) -> Vec<Vec<u8>> {
    let mut all: Vec<Vec<u8>> = (0..good.len()).map(|end| good[..end].to_vec()).collect();
    let any_byte = |random: &mut Random| random.below(256) as u8;
    all.extend((0..1500).map(|_| with_bytes_changed(random, good, 4, any_byte)));
    for _ in 0..200 {
        let at = random.below(good.len());
        let piece = &good[at..];
        all.push([&good[..at], &piece.repeat(20)].concat());
        let noise: Vec<u8> = (0..random.below(400)).map(|_| any_byte(random)).collect();
        all.push([&good[..good.len().min(8)], &noise].concat());
    }
    all
}

#[test]
fn hostile_bodies_cost_no_more_than_the_limit() {
    let mut random = seeded();
    let text: Vec<u8> = (0..3_000_u32).map(|n| (n * n % 251) as u8).collect();
    let bomb = vec![0; 64 << 20];
    type Compress = fn(&[u8]) -> Vec<u8>;
    let zstd: Compress = |plain| zstd::stream::encode_all(plain, 5).unwrap();
    let ways: [(&str, i32, Compress); 3] =
        [("zlib", 0x301, zlib), ("LZ4", 0x101, lz4), ("zstd", 0x201, zstd)];
    for (name, flag, compress) in ways {
        let mut refused = 0;
        let mut judge = |body: Vec<u8>| {
            let body = Bytes::from(body);
            let (read, took) = measured(&MEMORY, || decompress(flag, &body, LIMIT_BYTES));
            assert!(took <= 2 * LIMIT_BYTES + BESIDES_BYTES, "{name}: {took} bytes");
            assert!(read.as_ref().is_ok_and(|plain| plain.len() <= LIMIT_BYTES) || read.is_err());
            refused += usize::from(read.is_err());
            read
        };
        let good = compress(&text);
        assert_eq!(judge(good.clone()).unwrap(), text, "{name}");
        for body in malformed(&good, &mut random) {
            let _ = judge(body);
        }
        let huge = judge(compress(&bomb));
        std::assert_matches!(huge, Err(DecompressError::TooLarge { .. }), "{name}: {huge:?}");
        assert!(refused >= MALFORMED, "{name}: only {refused} were bad");
    }
}
