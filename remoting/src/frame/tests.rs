//! Frames: round trips of both header kinds, every cut, hostile lengths, and prepared answers.

use itertools::iproduct;
use proptest::prelude::*;

use super::*;
use crate::header::tests::encode;
use crate::{ExtFields, Language, response};

prop_compose! {
    fn command()(
        binary: bool, ints in prop::array::uniform2(any::<i32>()), shorts in prop::array::uniform2(any::<i16>()),
        wide_code: i32, language in 0_u8..14, remark in prop::option::of(".{1,20}"),
        ext in prop::collection::vec((".{1,8}", ".{1,16}"), 0..8),
        body in prop::collection::vec(any::<u8>(), 0..64),
    ) -> RemotingCommand {
        RemotingCommand {
            code: if binary { shorts[0].into() } else { wide_code },
            language: Language::from_code(language),
            version: shorts[1].into(),
            opaque: ints[0],
            flag: ints[1],
            remark,
            ext: ext.into_iter().collect(),
            body: body.into(),
            header: if binary { HeaderKind::Binary } else { HeaderKind::Json },
        }
    }
}

proptest! {
    #[test]
    fn commands_round_trip_however_they_arrive(
        commands in prop::collection::vec(command(), 1..4),
        cuts in prop::collection::vec(1_usize..40, 1..20),
    ) {
        let mut rest: BytesMut = commands.iter().flat_map(encode).collect();
        let (mut codec, mut inbox, mut read) = (FrameCodec::default(), BytesMut::new(), Vec::new());
        for cut in cuts.iter().cycle() {
            if rest.is_empty() {
                break;
            }
            inbox.extend_from_slice(&rest.split_to(rest.len().min(*cut)));
            while let Some(command) = codec.decode(&mut inbox).unwrap() {
                read.push(command);
            }
        }
        prop_assert_eq!(read, commands);
        prop_assert!(codec.decode_eof(&mut inbox).unwrap().is_none());
    }
}

#[test]
fn lengths_are_judged_before_anything_is_waited_for() {
    let limits = FrameLimits { max_frame_bytes: 1000, max_header_bytes: 100 };
    let refused = |bytes: &[u8]| {
        let mut inbox = BytesMut::from(bytes);
        let capacity = inbox.capacity();
        let error = FrameCodec::new(limits).decode(&mut inbox).unwrap_err();
        assert_eq!(inbox.capacity(), capacity, "memory was taken for {bytes:?}");
        error
    };
    std::assert_matches!(refused(&[0xFF; 4]), FrameError::TooLarge { limit: 1000, .. });
    std::assert_matches!(refused(&997_u32.to_be_bytes()), FrameError::TooLarge { bytes: 1001, .. });
    for (start, protocol) in [
        (&[0x16, 0x03, 0x01, 0x02], OtherProtocol::Tls),
        (b"GET ", OtherProtocol::Http),
        (b"PRI ", OtherProtocol::Http),
    ] {
        std::assert_matches!(refused(start), FrameError::OtherProtocol(of) if of == protocol);
    }
    std::assert_matches!(refused(&[0, 0, 0, 3]), FrameError::LengthTooSmall(3));
    std::assert_matches!(refused(&[0, 0, 0, 20, 2, 0, 0, 1]), FrameError::HeaderType(2));
    std::assert_matches!(
        refused(&[0, 0, 0, 20, 0, 0, 0, 17]),
        FrameError::HeaderBeyondFrame { header: 17, rest: 16 }
    );
    std::assert_matches!(
        refused(&[0, 0, 3, 0, 0, 0, 0, 101]),
        FrameError::HeaderTooLarge { bytes: 101, limit: 100 }
    );
    // The decoder waits for the rest of a frame that is within the limits.
    let mut inbox = BytesMut::from(&[0, 0, 3, 0, 0, 0, 0, 100][..]);
    assert!(FrameCodec::new(limits).decode(&mut inbox).unwrap().is_none());
    assert!(FrameCodec::new(limits).decode_eof(&mut inbox).is_err());
}

#[test]
fn the_largest_frame_goes_and_one_byte_more_does_not() {
    let limits = FrameLimits { max_frame_bytes: 4096, ..FrameLimits::default() };
    let mut codec = FrameCodec::new(limits);
    let command = |body: usize| RemotingCommand::request(10).with_body(vec![7; body]);
    let room = 4096 - encode(&command(0)).len();
    let mut bytes = BytesMut::new();
    codec.encode(command(room), &mut bytes).unwrap();
    assert_eq!(bytes.len(), 4096);
    assert_eq!(codec.decode(&mut bytes).unwrap().unwrap().body.len(), room);
    let error = codec.encode(command(room + 1), &mut bytes).unwrap_err();
    std::assert_matches!(error, FrameError::TooLarge { bytes: 4097, limit: 4096 }, "{error}");
    assert!(bytes.is_empty());
}

#[test]
fn a_large_frame_leaves_no_large_buffer_and_the_next_frame_whole() {
    let bodies = [vec![1; REUSED_BYTES_MAX], vec![2; 100]];
    let commands = bodies.clone().map(|body| RemotingCommand::request(103).with_body(body));
    let mut buffer: BytesMut = commands.iter().flat_map(encode).collect();
    for body in bodies {
        let command = FrameCodec::default().decode(&mut buffer).expect("a frame").expect("whole");
        assert!(command.body == body);
    }
    assert!(!buffer.try_reclaim(REUSED_BYTES_MAX));
}

/// Writes a prepared answer behind other bytes, which must stay. Returns its frame, unless it is refused.
fn prepared(limits: FrameLimits, answer: &RemotingCommand) -> Option<BytesMut> {
    let (prepared, codec) = (Prepared::new(answer).expect("fits"), FrameCodec::new(limits));
    assert_eq!(prepared.code(), answer.code);
    let mut bytes = BytesMut::from("before");
    let put =
        codec.encode_prepared(&prepared, answer.opaque, answer.header, &answer.body, &mut bytes);
    assert_eq!(bytes.split_to("before".len()), "before");
    assert_eq!(put.is_err(), bytes.is_empty());
    put.ok().map(|()| bytes)
}

#[test]
fn a_prepared_answer_has_the_same_bytes_and_limits_as_another() {
    let roomy = FrameLimits::default();
    let ext = ExtFields::new().with("opaque", "\"opaque\":1").with("other", "é");
    let plain = RemotingCommand::response(response::SUCCESS);
    let wordy = RemotingCommand::error(response::SYSTEM_ERROR, ",\"opaque\":7").with_ext(ext);
    let kinds = [HeaderKind::Json, HeaderKind::Binary];
    let contents = [(0, ""), (7, "{}"), (i32::MAX, "b"), (i32::MIN, "body")];
    for (response, kind, (opaque, body)) in iproduct!([plain, wordy], kinds, contents) {
        let mut answer = response.with_body(body);
        answer.mark_response_to(opaque, kind);
        let frame = encode(&answer);
        let (whole, header) = (frame.len(), frame.len() - HEADER_START - body.len());
        for (limits, expected) in [
            (FrameLimits { max_frame_bytes: whole, ..roomy }, Some(frame)),
            (FrameLimits { max_frame_bytes: whole - 1, ..roomy }, None),
            (FrameLimits { max_header_bytes: header - 1, ..roomy }, None),
        ] {
            assert_eq!(prepared(limits, &answer), expected, "{answer:?}");
        }
    }
}
