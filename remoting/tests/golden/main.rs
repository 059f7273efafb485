//! Golden frames: at least one for each of the name server's request codes.
//!
//! Each `.txt` file here is a request and, where there is one, its answer, byte for byte. `text`
//! lines are literal bytes, `hex` lines are hexadecimal. A file that was captured from the wire says
//! so in its first line; the other requests are derived from the layout, independently of the codec.

mod bodies;
mod headers;

use std::collections::BTreeSet;
use std::fs;

use bytes::BytesMut;
use signpost_remoting::{FrameCodec, HeaderKind, RemotingCommand};
use signpost_testkit::hex;
use signpost_testkit::requests::frames;
use tokio_util::codec::Decoder as _;

/// Every code that a name server serves, the one that it sends (905), and one that is not assigned (999).
const CODES: [i32; 25] = [
    100, 101, 102, 103, 104, 105, 106, 205, 206, 216, 217, 219, 224, 304, 311, 312, 313, 318, 319,
    322, 327, 901, 904, 905, 999,
];

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden");

/// One file.
struct Capture {
    /// Its name, without the extension.
    name: String,
    request_bytes: Vec<u8>,
    request: RemotingCommand,
    answer: Option<RemotingCommand>,
}

impl Capture {
    fn all() -> Vec<Self> {
        let files = fs::read_dir(FOLDER).unwrap().map(|entry| entry.unwrap().file_name());
        files.filter_map(|file| file.to_str()?.strip_suffix(".txt").map(Self::load)).collect()
    }

    fn answer_body(&self) -> &[u8] {
        &self.answer.as_ref().expect("it has an answer").body
    }

    fn load(name: &str) -> Self {
        let file = format!("{FOLDER}/{name}.txt");
        let text = fs::read_to_string(file).unwrap_or_else(|error| panic!("{name}: {error}"));
        let (mut request_bytes, mut answer_bytes) = (Vec::new(), Vec::new());
        let mut section: Option<&mut Vec<u8>> = None;
        for line in text.lines() {
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "#" => {}
                "request" => section = Some(&mut request_bytes),
                "answer" => section = Some(&mut answer_bytes),
                "text" => section.as_mut().unwrap().extend_from_slice(rest.as_bytes()),
                "hex" => section.as_mut().unwrap().extend(hex(rest)),
                _ => panic!("{name}: what is `{word}`?"),
            }
        }
        let answer = (!answer_bytes.is_empty()).then(|| command(name, &answer_bytes));
        Self { request: command(name, &request_bytes), name: name.into(), request_bytes, answer }
    }
}

/// The command in these bytes, which must be exactly one frame.
fn command(name: &str, bytes: &[u8]) -> RemotingCommand {
    let mut inbox = BytesMut::from(bytes);
    let command = FrameCodec::default().decode(&mut inbox);
    let command = command.unwrap_or_else(|error| panic!("{name}: {error}"));
    assert!(inbox.is_empty(), "{name}: {} bytes are left", inbox.len());
    command.unwrap_or_else(|| panic!("{name}: not a whole frame"))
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
        assert_eq!(command(&name, &frames([&request])), request);
        // Stock programs write the fields in the order of a hash table, which means nothing. The derived frames have them
        // sorted, as ours are.
        if !name.contains("broker") && name != "905-least-id" {
            assert_eq!(frames([&request]), request_bytes, "{name}");
            compared += 1;
        }
        if let Some(answer) = answer {
            assert!(answer.is_response() && answer.opaque == request.opaque, "{name}");
            assert_eq!(command(&name, &frames([&answer])), answer);
        }
    }
    assert!(compared > 30, "{compared} files");
}
