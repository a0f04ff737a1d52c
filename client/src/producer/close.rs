//! Closes a producer session, retrying the close request until it is answered.
//!
//! If the response is lost and the session can no longer be resumed, the close has succeeded.

use std::time::Duration;

use quorate_proto::v1;
use quorate_proto::v1::publish_request::Request;
use quorate_proto::v1::publish_response::Response;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::stream::Stream;
use crate::error::{Error, Reason};
use crate::status::{Verdict, classify, classify_refusal, refusal};

/// How long to wait on one stream for the close to be confirmed.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A pending close request.
pub(super) struct Closing {
    reply: oneshot::Sender<Result<(), Error>>,
    pub(super) deadline: Instant,
    /// Whether the close request was sent on any stream, so that the server may have applied it.
    pub(super) sent: bool,
}

impl Closing {
    pub(super) fn new(reply: oneshot::Sender<Result<(), Error>>, deadline: Instant) -> Self {
        Self {
            reply,
            deadline,
            sent: false,
        }
    }

    pub(super) fn succeed(self) {
        let _ = self.reply.send(Ok(())); // the caller may be gone
    }

    /// Completes a pending close when the producer fails with `error`. If the close was sent and
    /// the session is gone, the close counts as successful.
    pub(super) fn fail(self, error: &Error) {
        let error = match self {
            Self { sent: true, .. } if is_session_ended(error) => return self.succeed(),
            Self { sent: true, .. } => error.clone().unknown(),
            _ => error.clone(),
        };
        let _ = self.reply.send(Err(error));
    }
}

/// The result of sending a close on one stream.
pub(super) enum Answer {
    Closed,
    /// The close was rejected.
    Refused(Verdict),
    /// The stream ended without a response to the close.
    Ended(Verdict),
    /// No response arrived in time.
    None,
}

/// Whether the error means that the session has ended.
pub(super) fn is_session_ended(error: &Error) -> bool {
    error.reason() == Some(&Reason::UnknownProducer)
}

pub(super) async fn send_close(stream: Stream, batch: v1::PublishBatch) -> Answer {
    let Stream {
        requests,
        mut responses,
        ..
    } = stream;
    // Ignore a failed send. If the stream has closed, the response stream reports why.
    let _ = requests
        .send(v1::PublishRequest {
            request: Some(Request::Batch(batch)),
        })
        .await;
    drop(requests); // nothing follows
    loop {
        match responses.message().await {
            Ok(Some(message)) => match message.response {
                Some(Response::Receipt(_)) => return Answer::Closed,
                Some(Response::Refused(refused)) => {
                    return Answer::Refused(classify_refusal(refusal(refused.refusal)));
                }
                Some(Response::Opened(_)) | None => {}
            },
            Ok(None) => {
                let answer = "closed the stream".into();
                return Answer::Ended(Verdict::Retry {
                    answer,
                    applied: true,
                    busy: false,
                });
            }
            Err(status) => return Answer::Ended(classify(&status)),
        }
    }
}
