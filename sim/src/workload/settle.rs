//! Records how simulated consumers respond to deliveries, singly or in batches: by acknowledging a
//! message, requeuing it or asking for more time.

use std::future::Future;

use quorate_client::Error;

use super::context::{self, Cx};
use super::operations::{Consumer, Delivery};
use crate::history::{Answer, Call, How, OpId};

/// Settles one lease and waits for the answer.
pub(crate) async fn settle(
    cx: &Cx,
    queue: &str,
    position: u64,
    token: u64,
    how: How,
    work: impl Future<Output = Result<(), Error>>,
) -> Answer {
    let call = Call::Settle {
        queue: queue.to_owned(),
        position,
        token,
        how,
    };
    match cx.call(call, work, |()| Answer::Done).await {
        Ok(()) => Answer::Done,
        Err(answer) => answer,
    }
}

/// A settle that is sent as part of a batch. [`await_batched`] records its result.
pub(crate) struct BatchedSettle {
    op: OpId,
    position: u64,
    token: u64,
}

impl BatchedSettle {
    pub(crate) fn new(cx: &Cx, queue: &str, delivery: &Delivery, how: How) -> Self {
        let position = delivery.position;
        let token = delivery.token;
        let op = cx.invoke(Call::Settle {
            queue: queue.to_owned(),
            position,
            token,
            how,
        });
        BatchedSettle {
            op,
            position,
            token,
        }
    }
}

/// Waits for the results of the settles in `batched`. That list must hold all of the consumer's
/// batched settles since the last call. Returns `true` if every settle either succeeded or was
/// rejected, so that the state of every lease is known.
pub(crate) async fn await_batched(
    cx: &Cx,
    consumer: &Consumer,
    batched: Vec<BatchedSettle>,
) -> bool {
    let failures = cx.with_hang_timeout(consumer.settled()).await;
    let mut certain = true;
    for BatchedSettle {
        op,
        position,
        token,
    } in batched
    {
        let answer = match &failures {
            Ok(failures) => failures
                .iter()
                .find(|failure| failure.position == position && failure.token == token)
                .map_or(Answer::Done, |failure| {
                    context::classify_error(&failure.error)
                }),
            Err(answer) => answer.clone(),
        };
        certain &= is_outcome_known(&answer);
        cx.complete(op, answer);
    }
    certain
}

/// Whether a settle's outcome is known.
pub(crate) fn is_outcome_known(answer: &Answer) -> bool {
    matches!(answer, Answer::Done | Answer::Refused(_))
}
