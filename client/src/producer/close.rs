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
use crate::status::{Verdict, judge, judge_refusal, refusal};

/// How long the end of a session may take to be confirmed on one stream.
pub(super) const CLOSE: Duration = Duration::from_secs(5);

/// A close that was asked for.
pub(super) struct Closing {
    reply: oneshot::Sender<Result<(), Error>>,
    pub(super) deadline: Instant,
    /// It was sent on some stream and may have been carried out.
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
        let _ = self.reply.send(Ok(())); // who stopped waiting needs no answer
    }

    /// Answers as far as one knows when the producer ends with `error`.
    pub(super) fn fail(self, error: &Error) {
        let error = match self {
            Self { sent: true, .. } if over(error) => return self.succeed(),
            Self { sent: true, .. } => error.clone().unknown(),
            _ => error.clone(),
        };
        let _ = self.reply.send(Err(error));
    }
}

/// What a stream said to a close.
pub(super) enum Answer {
    Closed,
    /// Not carried out.
    Refused(Verdict),
    /// The stream ended without a word about it.
    Ended(Verdict),
    /// It said nothing in time.
    None,
}

/// Whether the session has ended.
pub(super) fn over(error: &Error) -> bool {
    error.reason() == Some(&Reason::UnknownProducer)
}

pub(super) async fn tell(stream: Stream, batch: v1::PublishBatch) -> Answer {
    let Stream {
        requests,
        mut responses,
        ..
    } = stream;
    // If the transport dropped its half, the other half says why.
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
                    return Answer::Refused(judge_refusal(refusal(refused.refusal)));
                }
                Some(Response::Opened(_)) | None => {}
            },
            Ok(None) => {
                let answer = "closed the stream".into();
                return Answer::Ended(Verdict::Again {
                    answer,
                    applied: true,
                    busy: false,
                });
            }
            Err(status) => return Answer::Ended(judge(&status)),
        }
    }
}
