//! Decodes request streams, each message from a buffer of its own. tonic's decoder keeps one buffer
//! for the life of a stream, so every idle producer would hold as much memory as its largest
//! request, outside the budgets.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http_body::Body as _;
use parking_lot::Mutex;
use prost::Message;
use quorate_proto::codec::{self, Parts};
use quorate_terms::limits::REQUEST_BYTES_MAX;
use tonic::body::Body;
use tonic::{Code, Request, Status, Streaming};

/// The RPCs that take a stream.
const PATHS: [&str; 3] = [
    "/quorate.v1.Producer/Publish",
    "/quorate.v1.Consumer/Receive",
    "/quorate.v1.Transactions/Commit",
];
/// The size of a gRPC message's prefix: its compression flag and length.
const PREFIX_BYTES: usize = 5;

/// A request stream, which ends after its first error.
pub(super) type Requests<T> = BoxStream<'static, Result<T, Status>>;

/// Holds the real body in the request's extensions, to bypass tonic's decoder.
#[derive(Clone)]
struct Diverted(Arc<Mutex<Body>>);

pub(super) fn divert_body(mut request: http::Request<Body>) -> http::Request<Body> {
    if PATHS.contains(&request.uri().path()) {
        let body = std::mem::take(request.body_mut());
        request
            .extensions_mut()
            .insert(Diverted(Arc::new(Mutex::new(body))));
    }
    request
}

/// Decodes the messages of a request that has passed through [`divert_body`].
pub(super) fn decode_messages<T>(request: Request<Streaming<T>>) -> Requests<T>
where
    T: Message + Parts + Default + 'static,
{
    match request.extensions().get::<Diverted>() {
        Some(diverted) => decode(std::mem::take(&mut *diverted.0.lock())),
        None => request.into_inner().boxed(),
    }
}

fn decode<T: Message + Parts + Default + 'static>(body: Body) -> Requests<T> {
    let next = |mut reader: Reader| async move {
        match reader.next_message().await {
            Ok(Some(message)) => Ok(Some((codec::decode(message)?, reader))),
            Err(status) if status.code() != Code::Cancelled => Err(status),
            Ok(None) | Err(_) => Ok(None),
        }
    };
    futures::stream::try_unfold(
        Reader {
            body,
            unread: Bytes::new(),
        },
        next,
    )
    .boxed()
}

struct Reader {
    body: Body,
    /// The unread part of the most recent frame.
    unread: Bytes,
}

impl Reader {
    async fn next_message(&mut self) -> Result<Option<Bytes>, Status> {
        if !self.has_more().await? {
            return Ok(None);
        }
        let mut prefix = [0; PREFIX_BYTES];
        self.read(PREFIX_BYTES, &mut prefix[..]).await?;
        let [is_compressed, length @ ..] = prefix;
        let length = u32::from_be_bytes(length) as usize;
        if is_compressed != 0 {
            return Err(Status::internal("gRPC compression is not supported"));
        }
        if length > REQUEST_BYTES_MAX {
            let problem =
                format!("the request has {length} bytes, but the limit is {REQUEST_BYTES_MAX}");
            return Err(Status::out_of_range(problem));
        }
        let mut message = Vec::with_capacity(length);
        self.read(length, &mut message).await?;
        Ok(Some(message.into()))
    }

    /// Reads the next `missing` bytes into `into`. The bytes are copied, because a slice of a frame
    /// would keep the connection's whole read buffer alive.
    async fn read(&mut self, mut missing: usize, mut into: impl BufMut) -> Result<(), Status> {
        while missing > 0 {
            if !self.has_more().await? {
                return Err(Status::internal(
                    "the stream ended in the middle of a request",
                ));
            }
            let count = missing.min(self.unread.len());
            into.put_slice(&self.unread[..count]);
            self.unread = self.unread.slice(count..); // an empty slice releases the frame
            missing -= count;
        }
        Ok(())
    }

    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.unread.is_empty() {
            let frame = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx))
                .await
                .transpose()?;
            let Some(data) = frame.and_then(|frame| frame.into_data().ok()) else {
                return Ok(false);
            };
            self.unread = data;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use futures::stream::iter;
    use http_body::Frame;
    use http_body_util::StreamBody;
    use quorate_proto::codec::REQUEST_PARTS_MAX;
    use quorate_proto::v1::{CommitRequest, TransactRequest};

    use super::*;

    fn request(transactions: usize) -> CommitRequest {
        let transaction = TransactRequest {
            namespace: "orders".into(),
            ..TransactRequest::default()
        };
        CommitRequest {
            transactions: vec![transaction; transactions],
        }
    }

    fn framed(request: &CommitRequest) -> Vec<u8> {
        [
            &[0][..],
            &(request.encoded_len() as u32).to_be_bytes(),
            &request.encode_to_vec(),
        ]
        .concat()
    }

    async fn decoded(frames: Vec<Result<Vec<u8>, Status>>) -> Vec<Result<CommitRequest, Code>> {
        let frames = iter(frames).map(|frame| frame.map(|data| Frame::data(Bytes::from(data))));
        let requests = decode(Body::new(StreamBody::new(frames)));
        requests
            .map(|request| request.map_err(|status| status.code()))
            .collect()
            .await
    }

    #[tokio::test]
    async fn requests_are_decoded_from_frames_of_any_size() {
        let sent = [request(1), request(0), request(500), request(0)];
        let body: Vec<u8> = sent.iter().flat_map(framed).collect();
        for size in [1, 3, PREFIX_BYTES, 1000, body.len()] {
            let frames = body
                .chunks(size)
                .flat_map(|frame| [Ok(frame.to_vec()), Ok(Vec::new())])
                .collect();
            assert_eq!(decoded(frames).await, sent.clone().map(Ok), "{size}");
        }
    }

    #[tokio::test]
    async fn invalid_request_ends_the_stream_with_an_error() {
        for (invalid, code) in [
            (vec![0, 255, 0, 0, 0], Code::OutOfRange),
            (vec![1, 0, 0, 0, 0], Code::Internal),
            (vec![0, 0, 0], Code::Internal),
            (vec![0, 0, 0, 0, 9], Code::Internal),
            (vec![0, 0, 0, 0, 2, 0x0a, 9], Code::Internal),
            (framed(&request(REQUEST_PARTS_MAX)), Code::InvalidArgument),
        ] {
            let frames = vec![Ok(framed(&request(1))), Ok(invalid)];
            assert_eq!(decoded(frames).await, [Ok(request(1)), Err(code)]);
        }
    }

    #[tokio::test]
    async fn cancellation_ends_the_stream_and_other_body_errors_are_passed_on() {
        let broken_by = |status| decoded(vec![Ok(vec![0, 0]), Err(status)]);
        assert_eq!(broken_by(Status::cancelled("")).await, []);
        assert_eq!(
            broken_by(Status::resource_exhausted("")).await,
            [Err(Code::ResourceExhausted)]
        );
    }
}
