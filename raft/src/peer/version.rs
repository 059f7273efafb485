//! The version of the peers' protocol that two replicas speak, and the process at the other end.
//!
//! A replica of version 2 accepts only a handshake that says version 2, and cannot decode one that has additional
//! fields. But it ignores the number of the handshake's frame, and sends 0 there. So a handshake says the lowest
//! version that its sender speaks, and the number of the frame says the rest:
//!
//! | bits | meaning |
//! | --- | --- |
//! | 0 to 15 | the highest version that the sender speaks, or 0 if it is the one in the handshake |
//! | 16 to 63 | a random number of the sender's process, or 0 if the sender does not tell it |
//!
//! Both ends speak the highest common version, and never send a request that this version does not have
//! ([`PeerRequest::min_version`](super::message::PeerRequest::min_version)).

use std::num::NonZeroU64;

use uuid::Uuid;

use super::frame::CallId;

/// The lowest version of the peers' protocol that this program speaks.
pub(crate) const PROTOCOL_VERSION: u16 = 2;

/// The highest version that this program speaks. Version 3 added `PeerRequest::LeaderGone`.
pub(crate) const PROTOCOL_VERSION_MAX: u16 = 3;

const VERSION_BITS: u32 = 16;

/// Identifies one process of a replica. After a restart the replica has another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessId(NonZeroU64);

impl ProcessId {
    /// `random` must be new for each process.
    pub(crate) fn new(random: Uuid) -> ProcessId {
        let bits = random.as_u64_pair().1 << VERSION_BITS >> VERSION_BITS;
        ProcessId(NonZeroU64::new(bits).unwrap_or(NonZeroU64::MIN))
    }
}

/// What a replica says in the number of the handshake's frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Announcement {
    pub(crate) version_max: u16,
    pub(crate) process: Option<ProcessId>,
}

impl Announcement {
    /// The announcement of this program.
    pub(crate) fn of(process: ProcessId) -> Announcement {
        Announcement { version_max: PROTOCOL_VERSION_MAX, process: Some(process) }
    }

    pub(crate) fn to_frame_number(self) -> CallId {
        let process = self.process.map_or(0, |process| process.0.get());
        process << VERSION_BITS | u64::from(self.version_max)
    }

    pub(crate) fn from_frame_number(number: CallId) -> Announcement {
        let process = NonZeroU64::new(number >> VERSION_BITS).map(ProcessId);
        Announcement { version_max: number as u16, process }
    }

    /// The version to speak with a replica that sent this announcement with a handshake of version `lowest`, or
    /// `None` if there is no common one.
    pub(crate) fn common_version(self, lowest: u16) -> Option<u16> {
        let common = self.version_max.max(lowest).min(PROTOCOL_VERSION_MAX);
        (common >= lowest.max(PROTOCOL_VERSION)).then_some(common)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a replica of version 2 sends.
    const RELEASED: CallId = 0;

    #[test]
    fn the_highest_version_in_common_is_spoken() {
        let released = Announcement::from_frame_number(RELEASED);
        assert_eq!(released, Announcement { version_max: 0, process: None });
        assert_eq!(released.common_version(2), Some(2));
        let later = |version_max| Announcement { version_max, process: None };
        assert_eq!(later(3).common_version(2), Some(3));
        assert_eq!(later(9).common_version(2), Some(3));
        assert_eq!(later(9).common_version(3), Some(3));
        assert_eq!(later(9).common_version(4), None, "it speaks none as low as ours");
        assert_eq!(released.common_version(1), None, "it speaks none as high as ours");
        assert_eq!(later(u16::MAX).common_version(u16::MAX), None);
    }

    #[test]
    fn a_frame_number_keeps_what_was_announced() {
        for random in [0, 1, u128::MAX, 0x1234_5678_9ABC_DEF0_1234_5678_9ABC_DEF0] {
            let announced = Announcement::of(ProcessId::new(Uuid::from_u128(random)));
            assert_eq!(Announcement::from_frame_number(announced.to_frame_number()), announced);
        }
        let of = |random| ProcessId::new(Uuid::from_u128(random));
        assert_ne!(of(7), of(8));
    }
}
