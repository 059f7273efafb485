//! Requests that make no sense, under any code, and damaged bytes.

use signpost_remoting::{HeaderKind, RemotingCommand};

use crate::random::Random;

/// Unusual values, which are tried in every field.
const VALUES: [&str; 7] =
    ["", "0", "-1", "9223372036854775807", "99999999999999999999999", "true", "\0\u{1}\n\"\\é😀"];

/// A request with one of these codes and some of these fields. The field values and the body are picked from `values`
/// and `bodies`, and from built-in nonsense.
pub fn request(
    random: &mut Random,
    codes: &[i32],
    fields: &[&str],
    values: &[&str],
    bodies: &[&str],
) -> RemotingCommand {
    let long = "x".repeat(10_000);
    let values = [&VALUES[..], values, &[&*long]].concat();
    let mut request = RemotingCommand::request(*random.pick(codes));
    for field in fields {
        if random.one_in(2) {
            request.ext.insert(*field, *random.pick(&values));
        }
    }
    request.header = if random.one_in(2) { HeaderKind::Json } else { HeaderKind::Binary };
    request.version = *random.pick(&[0, 36, 317, 409, 479, i32::from(i16::MAX)]);
    let body = match random.below(6 + bodies.len()) {
        0 | 1 => Vec::new(),
        2 => b"null".to_vec(),
        3 => "[".repeat(5_000).into_bytes(),
        4 => r#"{"a":"#.repeat(5_000).into_bytes(),
        5 => (0..random.below(200)).map(|_| random.below(256) as u8).collect(),
        given => bodies[given - 6].into(),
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
