//! The frames of the HA port in controller mode. The slave connects, and all numbers are big-endian. This is pure.
//!
//! ```text
//! slave  → master  hello   i32 1, i16 from the last file, i16 learner, i64 member id
//! master → slave   epochs  i32 1, i32 size, i64 end of the log, i32 last epoch, {i32 epoch, i64 start}…
//! slave  → master  report  i32 2, i64 offset: the first one says where to begin
//! master → slave   block   i32 2, i32 size, i64 offset, i32 epoch, i64 its start, i64 confirm offset, bytes of the log
//! ```
//! Source: RocketMQ `AutoSwitchHAClient`, `AutoSwitchHAConnection`.

use std::io;

use bytes::{Buf, BufMut};

use crate::store::epochs::{EPOCHS_MAX, Epoch, Epochs};

const HANDSHAKE: i32 = 1;
const TRANSFER: i32 = 2;
const EPOCH_BYTES: usize = 12;
/// The largest block that is read. It is the size of a stock slave's buffer.
const BLOCK_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(super) const HELLO_BYTES: usize = 16;
pub(super) const REPORT_BYTES: usize = 12;
pub(super) const EPOCHS_HEAD_BYTES: usize = 20;
pub(super) const BLOCK_HEAD_BYTES: usize = 36;

/// An error for invalid data from the other side.
pub(super) fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// Checks the first number of a frame, and returns the rest.
fn expect_state(mut frame: &[u8], expected: i32) -> io::Result<&[u8]> {
    match frame.get_i32() == expected {
        true => Ok(frame),
        false => Err(invalid("the other side does not speak the HA protocol of controller mode")),
    }
}

fn offset(frame: &mut &[u8]) -> io::Result<u64> {
    u64::try_from(frame.get_i64()).map_err(|_| invalid("an offset is negative"))
}

/// The first frame of a slave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Hello {
    pub(super) member: u64,
    /// A learner never enters the in-sync set.
    pub(super) is_learner: bool,
}

impl Hello {
    pub(super) fn encode(self) -> Vec<u8> {
        let mut frame = Vec::with_capacity(HELLO_BYTES);
        frame.put_i32(HANDSHAKE);
        frame.put_i16(0);
        frame.put_i16(self.is_learner.into());
        frame.put_u64(self.member);
        frame
    }

    /// The flag "from the last file" is ignored, because a slave that may be elected needs the whole log.
    pub(super) fn decode(frame: &[u8; HELLO_BYTES]) -> io::Result<Self> {
        let mut frame = expect_state(frame, HANDSHAKE)?;
        frame.advance(2);
        Ok(Self { is_learner: frame.get_i16() == 1, member: frame.get_u64() })
    }
}

pub(super) fn encode_report(offset: u64) -> Vec<u8> {
    [&TRANSFER.to_be_bytes()[..], &offset.to_be_bytes()].concat()
}

pub(super) fn decode_report(frame: &[u8; REPORT_BYTES]) -> io::Result<u64> {
    let mut frame = expect_state(frame, TRANSFER)?;
    // A stock slave without any file reports -1.
    Ok(frame.get_i64().max(0).cast_unsigned())
}

pub(super) fn encode_epochs(epochs: &Epochs, end: u64) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.put_i32(HANDSHAKE);
    frame.put_u32((epochs.all().len() * EPOCH_BYTES) as u32);
    frame.put_u64(end);
    frame.put_i32(epochs.last().map_or(-1, |last| last.number));
    for Epoch { number, start } in epochs.all() {
        frame.put_i32(*number);
        frame.put_u64(*start);
    }
    frame
}

/// Returns how many bytes follow, and the end of the master's log.
pub(super) fn decode_epochs_head(head: &[u8; EPOCHS_HEAD_BYTES]) -> io::Result<(usize, u64)> {
    let mut head = expect_state(head, HANDSHAKE)?;
    let bytes = head.get_u32() as usize;
    if bytes > EPOCHS_MAX * EPOCH_BYTES || !bytes.is_multiple_of(EPOCH_BYTES) {
        return Err(invalid(format!("a list of epochs cannot have {bytes} bytes")));
    }
    Ok((bytes, offset(&mut head)?))
}

pub(super) fn decode_epochs(list: &[u8]) -> io::Result<Epochs> {
    let epoch =
        |mut entry: &[u8]| Ok(Epoch { number: entry.get_i32(), start: offset(&mut entry)? });
    let (entries, _) = list.as_chunks::<EPOCH_BYTES>();
    let all: io::Result<Vec<Epoch>> = entries.iter().map(|entry| epoch(entry)).collect();
    Epochs::of(all?).ok_or_else(|| invalid("the master's epochs are not in order"))
}

/// The header of a block of log bytes. A block without bytes is a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlockHead {
    pub(super) bytes: usize,
    pub(super) offset: u64,
    /// A stock master already names the next epoch in the last block of the previous epoch.
    pub(super) epoch: Epoch,
    pub(super) confirmed: u64,
}

impl BlockHead {
    pub(super) fn put(&self, mut head: &mut [u8]) {
        head.put_i32(TRANSFER);
        head.put_u32(self.bytes as u32);
        head.put_u64(self.offset);
        head.put_i32(self.epoch.number);
        head.put_u64(self.epoch.start);
        head.put_u64(self.confirmed);
    }

    pub(super) fn decode(head: &[u8; BLOCK_HEAD_BYTES]) -> io::Result<Self> {
        let mut head = expect_state(head, TRANSFER)?;
        let bytes = head.get_u32() as usize;
        if bytes > BLOCK_BYTES_MAX {
            return Err(invalid(format!("a block has {bytes} bytes, more than {BLOCK_BYTES_MAX}")));
        }
        // A stock master without any file sends heartbeats at -1.
        let at = offset(&mut head).or_else(|error| if bytes == 0 { Ok(0) } else { Err(error) })?;
        let epoch = Epoch { number: head.get_i32(), start: offset(&mut head)? };
        Ok(Self { bytes, offset: at, epoch, confirmed: offset(&mut head).unwrap_or(0) })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use signpost_testkit::hex;

    use super::*;

    #[test]
    fn frames_are_those_that_stock_brokers_exchange() {
        let (hello, first) =
            (Hello { member: 2, is_learner: false }, Epoch { number: 1, start: 0 });
        assert_eq!(hello.encode(), hex("00000001 0000 0000 0000000000000002"));
        assert_eq!(Hello::decode(&hello.encode().try_into().unwrap()).unwrap(), hello);
        let epochs = Epochs::of([first]).unwrap();
        let frame = hex("00000001 0000000c 0000000000000000 00000001 00000001 0000000000000000");
        assert_eq!(encode_epochs(&epochs, 0), frame);
        assert_eq!(decode_epochs_head(frame[..20].try_into().unwrap()).unwrap(), (12, 0));
        assert_eq!(decode_epochs(&frame[20..]).unwrap(), epochs);
        assert_eq!(encode_report(0xec), hex("00000002 00000000000000ec"));
        let (block, mut head) =
            (BlockHead { bytes: 0xec, offset: 0, epoch: first, confirmed: 0 }, [0; 36]);
        block.put(&mut head);
        let frame =
            hex("00000002 000000ec 0000000000000000 00000001 0000000000000000 0000000000000000");
        assert_eq!((&head[..], BlockHead::decode(&head).unwrap()), (&frame[..], block));
        let idle =
            hex("00000002 00000000 ffffffffffffffff 00000001 0000000000000000 0000000000000000");
        assert_eq!(BlockHead::decode(idle[..].try_into().unwrap()).unwrap().bytes, 0);
    }

    proptest! {
        #[test]
        fn no_frame_asks_for_unbounded_memory(state in 0..3_u8, mut frame in any::<[u8; 36]>()) {
            frame[..4].copy_from_slice(&[0, 0, 0, state]);
            prop_assert!(!BlockHead::decode(&frame).is_ok_and(|head| head.bytes > BLOCK_BYTES_MAX));
            let epochs = decode_epochs_head(frame[..20].try_into().unwrap());
            prop_assert!(!epochs.is_ok_and(|(bytes, _)| bytes > 12_000));
            let _ = decode_epochs(&frame);
        }
    }
}
