//! [`RemotingCommand`]: the content of a frame, a request or a response.

use bytes::Bytes;
use smart_default::SmartDefault;

use crate::{ExtFields, Language};

/// The protocol version that we write into every command: RocketMQ's number of release 4.9.8, whose format our
/// bodies have (RocketMQ `MQVersion`).
///
/// From 401 on name servers answer routes in standard JSON, from 413 on a registration has the body of 5.x,
/// and below 232 clients refuse SQL filters.
pub const PROTOCOL_VERSION: i32 = 409;

/// Bit 0 of the flag: the command is a response.
const RESPONSE_FLAG: i32 = 1;
/// Bit 1 of the flag: the sender does not wait for a response, and none must be sent.
const ONEWAY_FLAG: i32 = 2;

/// How the header of a frame is written. A response has the same kind as its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum HeaderKind {
    /// JSON object, type byte 0: what every client can read.
    #[default]
    Json = 0,
    /// RocketMQ's binary layout, type byte 1.
    Binary = 1,
}

/// A request or a response of RocketMQ's remoting protocol (RocketMQ `RemotingCommand`).
#[derive(Debug, Clone, SmartDefault, PartialEq, Eq)]
pub struct RemotingCommand {
    /// Request code, or response code when [`is_response`](Self::is_response); see [`crate::code`].
    pub code: i32,
    /// Language of the sender.
    pub language: Language,
    /// Protocol version of the sender, see [`PROTOCOL_VERSION`].
    #[default(PROTOCOL_VERSION)]
    pub version: i32,
    /// The id that the sender has given to the request, and that the response repeats. Both sides of a connection
    /// may use the same ids.
    pub opaque: i32,
    /// Bits: 0 response, 1 one-way.
    pub flag: i32,
    /// Free text; in responses the text of an error. Successful responses may have one too.
    pub remark: Option<String>,
    /// Named header fields.
    pub ext: ExtFields,
    /// The body. On the wire an empty body and none are the same.
    pub body: Bytes,
    /// How the header was, or is to be, written.
    pub header: HeaderKind,
}

impl RemotingCommand {
    /// A request with our language and version; the connection that sends it sets the id.
    pub fn request(code: i32) -> Self {
        Self { code, ..Self::default() }
    }

    /// A response; the connection that sends it copies id and header kind from the request.
    pub fn response(code: i32) -> Self {
        Self { flag: RESPONSE_FLAG, ..Self::request(code) }
    }

    /// A response that carries an explanation.
    pub fn error(code: i32, remark: impl Into<String>) -> Self {
        Self { remark: Some(remark.into()), ..Self::response(code) }
    }

    /// RocketMQ's answer to a code that nobody serves here.
    pub fn not_supported(code: i32) -> Self {
        let remark = format!(" request type {code} not supported");
        Self::error(crate::response::REQUEST_CODE_NOT_SUPPORTED, remark)
    }

    /// With these header fields.
    #[must_use]
    pub fn with_ext(mut self, ext: ExtFields) -> Self {
        self.ext = ext;
        self
    }

    /// With this body.
    #[must_use]
    pub fn with_body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    /// Whether this is a response.
    pub fn is_response(&self) -> bool {
        self.flag & RESPONSE_FLAG != 0
    }

    /// Whether the request is one-way, so that it gets no response. Go and Node clients do not mark their one-way
    /// requests, and ignore the responses.
    pub fn is_oneway(&self) -> bool {
        self.flag & ONEWAY_FLAG != 0
    }

    /// Marks this request as one-way.
    pub fn mark_oneway(&mut self) {
        self.flag |= ONEWAY_FLAG;
    }

    /// Makes this the response to the request with this id and header kind.
    pub fn mark_response_to(&mut self, opaque: i32, header: HeaderKind) {
        self.flag = (self.flag | RESPONSE_FLAG) & !ONEWAY_FLAG;
        self.opaque = opaque;
        self.header = header;
    }
}
