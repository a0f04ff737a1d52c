//! Decodes the bodies of requests, and encodes responses.

mod old_versions;

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable};
use quorate_service::budgets::send_budget::Permit;

use old_versions::Translation;

/// A request's header.
#[derive(Clone, Copy)]
pub(crate) struct Head {
    pub(crate) key: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
}

/// A response frame, which is empty if the client expects no response.
#[derive(Default)]
pub(crate) struct Response {
    pub(crate) frame: Bytes,
    pub(crate) _permits: Vec<Permit>,
    pub(crate) memory: Vec<quorate_budget::Permit>,
}

impl From<Bytes> for Response {
    fn from(frame: Bytes) -> Self {
        Self {
            frame,
            ..Self::default()
        }
    }
}

pub(crate) fn decode<T: Decodable>(key: ApiKey, version: i16, mut body: Bytes) -> Option<T> {
    let Some(old) = Translation::of(key, version) else {
        return T::decode(&mut body, version).ok();
    };
    let mut upgraded = Vec::new();
    old.upgrade(version, &body, &mut upgraded)?;
    T::decode(&mut Bytes::from(upgraded), old.version).ok()
}

impl Head {
    pub(crate) fn respond(self, body: &impl Encodable) -> Option<Response> {
        let old = Translation::of(self.key, self.version);
        let version = old.as_ref().map_or(self.version, |old| old.version);
        let header = build!(ResponseHeader {
            correlation_id: self.correlation_id
        });
        let mut frame = BytesMut::with_capacity(16 + body.compute_size(version).unwrap_or(0));
        frame.put_i32(0);
        let encoded = header.encode(&mut frame, self.key.response_header_version(self.version));
        if let Err(error) = encoded.and_then(|()| body.encode(&mut frame, version)) {
            tracing::error!(
                "cannot encode version {} of a Kafka {:?} response: {error}",
                self.version,
                self.key
            );
            return None;
        }
        if let Some(old) = old {
            // The first 8 bytes, the length and the correlation id, are the same in every version.
            let (head, body) = frame.split_at(8);
            let mut downgraded = head.to_vec();
            old.downgrade(self.version, body, &mut downgraded)?;
            frame = Bytes::from(downgraded).into();
        }
        let length = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Some(frame.freeze().into())
    }
}
