//! Golden frames: at least one for each of the name server's request codes.
//!
//! Each `.txt` file here is a request and, where there is one, its answer, byte for byte. `text`
//! lines are the bytes as they stand, `hex` lines are hexadecimal. What was seen on the wire says
//! so in its first line; the other requests are derived from the layout, independently of the codec.

mod bodies;
mod capture;
mod headers;

use std::collections::BTreeSet;

use bytes::BytesMut;
use signpost_remoting::{FrameCodec, HeaderKind, RemotingCommand};

use capture::{Capture, command};

/// Every code that a name server serves, the one that it sends (905), and one that is nobody's.
const CODES: [i32; 25] = [
    100, 101, 102, 103, 104, 105, 106, 205, 206, 216, 217, 219, 224, 304, 311, 312, 313, 318, 319,
    322, 327, 901, 904, 905, 999,
];

fn encode(command: &RemotingCommand) -> BytesMut {
    let mut bytes = BytesMut::new();
    FrameCodec::default().encode_into(command, &mut bytes).expect("it came from a frame");
    bytes
}

#[test]
fn there_is_a_frame_for_every_code() {
    let codes: BTreeSet<i32> = Capture::all().iter().map(|all| all.request.code).collect();
    assert_eq!(codes, BTreeSet::from(CODES));
    let binary = Capture::load("105-route-binary");
    assert_eq!(binary.request.header, HeaderKind::Binary);
}

#[test]
fn frames_are_written_as_they_were_read_and_answers_belong_to_their_requests() {
    let mut compared = 0;
    for Capture { name, request_bytes, request, answer } in Capture::all() {
        assert!(!request.is_response(), "{name}");
        assert!(request.is_oneway() || ![904, 905].contains(&request.code), "{name}");
        assert_eq!(command(&name, &encode(&request)), request);
        // Stock programs write the fields in the order of a hash table, which means nothing. The derived frames have them
        // sorted, as ours are.
        if !name.contains("broker") && name != "905-least-id" {
            assert_eq!(encode(&request), request_bytes, "{name}");
            compared += 1;
        }
        if let Some(answer) = answer {
            assert!(answer.is_response() && answer.opaque == request.opaque, "{name}");
            assert_eq!(command(&name, &encode(&answer)), answer);
        }
    }
    assert!(compared > 30, "{compared} files");
}
