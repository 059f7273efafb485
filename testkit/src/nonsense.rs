//! Requests that make no sense, under any code, and damaged bytes.

use signpost_remoting::response::REQUEST_CODE_NOT_SUPPORTED;
use signpost_remoting::{HeaderKind, RemotingCommand};

use crate::random::Random;

/// Unusual values, which are tried in every field.
const VALUES: [&str; 10] = [
    "",
    "0",
    "-1",
    "2147483647",
    "-2147483648",
    "9223372036854775807",
    "-9223372036854775808",
    "99999999999999999999999",
    "true",
    "\0\u{1}\n\"\\é😀",
];

/// The request codes that a server serves. It is asked, so that a new request is tested without a change of the tests.
pub async fn served_codes(
    mut ask: impl AsyncFnMut(RemotingCommand) -> RemotingCommand,
) -> Vec<i32> {
    let mut codes = Vec::new();
    for code in 0..2_000 {
        if ask(RemotingCommand::request(code)).await.code != REQUEST_CODE_NOT_SUPPORTED {
            codes.push(code);
        }
    }
    codes
}

/// A request with one of these codes. Its values and its body are picked from `values` and `bodies`, and from built-in
/// nonsense. `fields` has a word `name=valid value` for each field, or only the name if 1 is valid. Most requests have few
/// wrong fields, so that they get past the parser of the header.
pub fn request(
    random: &mut Random,
    codes: &[i32],
    fields: &str,
    values: &[&str],
    bodies: &[&str],
) -> RemotingCommand {
    let long = "x".repeat(10_000);
    let values = [&VALUES[..], values, &[&*long]].concat();
    let mut request = RemotingCommand::request(*random.pick(codes));
    let wrong_one_in = *random.pick(&[1, 4, 16]);
    for field in fields.split(' ') {
        let (name, valid) = field.split_once('=').unwrap_or((field, "1"));
        if !random.one_in(wrong_one_in) {
            request.ext.insert(name, valid);
        } else if random.one_in(2) {
            request.ext.insert(name, *random.pick(&values));
        }
    }
    request.header = if random.one_in(2) { HeaderKind::Json } else { HeaderKind::Binary };
    request.version = *random.pick(&[0, 36, 317, 409, 479, i32::from(i16::MAX)]);
    let body = match random.below(12) {
        0 | 1 => Vec::new(),
        2 => b"null".to_vec(),
        3 => "[".repeat(5_000).into_bytes(),
        4 => r#"{"a":"#.repeat(5_000).into_bytes(),
        5 => (0..random.below(200)).map(|_| random.below(256) as u8).collect(),
        _ => (*random.pick(bodies)).into(),
    };
    request.with_body(body)
}

/// A copy of `good` in which one to `most` bytes are replaced by what `byte` returns.
pub fn with_bytes_changed(
    random: &mut Random,
    good: &[u8],
    most: usize,
    byte: fn(&mut Random) -> u8,
) -> Vec<u8> {
    let mut changed = good.to_vec();
    for _ in 0..=random.below(most) {
        let at = random.below(changed.len());
        changed[at] = byte(random);
    }
    changed
}

/// A copy of `good` in which a piece is repeated many times.
pub fn with_piece_repeated(random: &mut Random, good: &[u8]) -> Vec<u8> {
    let (at, to) = (random.below(good.len()), random.below(good.len()));
    let piece = &good[at.min(to)..at.max(to)];
    [&good[..at], &piece.repeat(200), &good[at..]].concat()
}
