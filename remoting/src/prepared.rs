//! [`Prepared`]: the header of a frequent response, which is written only once.

use bytes::BytesMut;

use crate::{FrameError, HeaderKind, RemotingCommand, header};

/// A response without its id and its body, which differ in each answer.
#[derive(Debug)]
pub struct Prepared {
    code: i32,
    pub(crate) json: Halves,
    pub(crate) binary: Halves,
}

/// The bytes of a header before and after the id.
#[derive(Debug)]
pub(crate) struct Halves {
    pub(crate) before: Box<[u8]>,
    pub(crate) after: Box<[u8]>,
}

impl Prepared {
    /// Writes the header of this response in both kinds. Its id, kind and body are ignored.
    ///
    /// # Errors
    /// The response cannot be written as a binary header.
    pub fn new(response: &RemotingCommand) -> Result<Self, FrameError> {
        let mut response = response.clone();
        response.mark_response_to(0, HeaderKind::Json);
        let (mut before, mut after) = (BytesMut::new(), BytesMut::new());
        header::json::encode_before_id(&response, &mut before);
        header::json::encode_after_id(&response, &mut after);
        let json = Halves { before: before[..].into(), after: after[..].into() };
        let mut binary = BytesMut::new();
        header::binary::encode(&response, &mut binary)?;
        let (before, rest) = binary.split_at(header::binary::ID_AT);
        let binary = Halves { before: before.into(), after: rest[size_of::<i32>()..].into() };
        Ok(Self { code: response.code, json, binary })
    }

    /// The response code.
    pub fn code(&self) -> i32 {
        self.code
    }
}
