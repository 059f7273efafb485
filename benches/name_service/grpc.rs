//! etcd's `Put` and `Range` over gRPC, each caller on a connection of its own: the messages are
//! written by hand, so that the caller is as cheap as the one it is compared with.

use std::net::SocketAddr;

use bytes::{BufMut as _, Bytes, BytesMut};
use h2::client::SendRequest;
use hyper::{HeaderMap, Request, StatusCode};

use crate::Result;
use crate::load::{ClientConnection, connect};

/// One connection, for one kind of call.
pub(crate) struct EtcdConnection {
    requests: SendRequest<Bytes>,
    uri: String,
}

impl EtcdConnection {
    /// Connects. The method is `Put` or `Range`, which reads linearizably.
    pub(crate) async fn open(address: SocketAddr, method: &str) -> Result<Self> {
        let (requests, connection) = h2::client::handshake(connect(address).await?).await?;
        // Ends with its last request handle; a broken connection fails the next call.
        tokio::spawn(connection);
        Ok(Self { requests, uri: format!("http://{address}/etcdserverpb.KV/{method}") })
    }
}

impl ClientConnection for EtcdConnection {
    async fn call(&mut self, message: Bytes) -> Result<()> {
        let request = Request::post(&self.uri)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        self.requests = self.requests.clone().ready().await?;
        let (response, mut body) = self.requests.send_request(request, false)?;
        body.send_data(message, true)?;
        let response = response.await?;
        let status = response.status();
        let early = grpc_status(response.headers());
        let mut answer = response.into_body();
        while let Some(chunk) = answer.data().await {
            let length = chunk?.len();
            answer.flow_control().release_capacity(length)?;
        }
        let trailers = answer.trailers().await?;
        let grpc = trailers.as_ref().and_then(grpc_status).or(early);
        match (status, grpc.as_deref()) {
            (StatusCode::OK, Some("0")) => Ok(()),
            _ => Err(format!("status {status}, gRPC status {grpc:?}").into()),
        }
    }
}

fn grpc_status(headers: &HeaderMap) -> Option<String> {
    Some(headers.get("grpc-status")?.to_str().ok()?.to_owned())
}

/// A gRPC frame around a message of texts with the numbers 1, 2, …: `PutRequest { key = 1, value = 2 }`,
/// `RangeRequest { key = 1 }`.
pub(crate) fn message(texts: &[&str]) -> Bytes {
    let mut message = BytesMut::new();
    for (text, number) in texts.iter().zip(1_u8..) {
        // The number, and the type of texts.
        message.put_u8(number << 3 | 2);
        put_varint(&mut message, text.len());
        message.put_slice(text.as_bytes());
    }
    let mut frame = BytesMut::with_capacity(5 + message.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.put_slice(&message);
    frame.freeze()
}

fn put_varint(to: &mut BytesMut, mut number: usize) {
    while number >= 0x80 {
        to.put_u8((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    to.put_u8(number as u8);
}
