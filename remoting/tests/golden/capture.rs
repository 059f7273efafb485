//! Reads the files of golden frames.

use std::fs;

use bytes::BytesMut;
use signpost_remoting::{FrameCodec, RemotingCommand};
use signpost_testkit::hex;
use tokio_util::codec::Decoder as _;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden");

/// One file.
pub(crate) struct Capture {
    /// Its name, without the extension.
    pub(crate) name: String,
    pub(crate) request_bytes: Vec<u8>,
    pub(crate) request: RemotingCommand,
    pub(crate) answer: Option<RemotingCommand>,
}

impl Capture {
    pub(crate) fn all() -> Vec<Self> {
        let files = fs::read_dir(FOLDER).unwrap().map(|entry| entry.unwrap().file_name());
        files.filter_map(|file| file.to_str()?.strip_suffix(".txt").map(Self::load)).collect()
    }

    /// The answer's body.
    pub(crate) fn answer_body(&self) -> &[u8] {
        &self.answer.as_ref().expect("it has an answer").body
    }

    pub(crate) fn load(name: &str) -> Self {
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
pub(crate) fn command(name: &str, bytes: &[u8]) -> RemotingCommand {
    let mut inbox = BytesMut::from(bytes);
    let command = FrameCodec::default().decode(&mut inbox);
    let command = command.unwrap_or_else(|error| panic!("{name}: {error}"));
    assert!(inbox.is_empty(), "{name}: {} bytes are left", inbox.len());
    command.unwrap_or_else(|| panic!("{name}: not a whole frame"))
}
