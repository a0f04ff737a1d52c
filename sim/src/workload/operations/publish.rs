//! Publishes one message and records the call. A unique number in the body lets the call be matched
//! to its Raft log entry. A resend is recorded as a separate call with the same number.

use std::cell::RefCell;
use std::rc::Rc;

use super::open_producer::Open;
use crate::history::{Answer, Call};
use crate::seed::Rng;
use crate::workload::body;
use crate::workload::context::Cx;
use crate::workload::outbox::{Fate, Outbox, SentMessage};

/// Draws a new message whose body length is within the range `bytes`.
pub(crate) fn sample(cx: &Cx, rng: &mut Rng, bytes: (u64, u64)) -> SentMessage {
    let bytes = rng.magnitude(bytes.0, bytes.1) as usize;
    SentMessage {
        body: cx.shared.next_body(),
        bytes: bytes.max(body::BYTES_MIN),
    }
}

/// Passes the message to the producer, and spawns a task that records its receipt. Returns an error
/// if the producer did not accept it.
pub(crate) async fn call(
    cx: &Cx,
    open: &Open,
    sent_message: SentMessage,
    outbox: &Rc<RefCell<Outbox>>,
) -> Result<(), Answer> {
    let SentMessage { body, bytes } = sent_message;
    let session = open.producer.session().to_owned();
    let op = cx.invoke(Call::Publish {
        session,
        queue: open.queue.clone(),
        body,
        bytes,
    });
    let place = outbox.borrow_mut().push(sent_message);
    let mut message = body::message(&open.queue, body, bytes);
    message.meta.set_partition(cx.site.partition);
    let pending = match cx.with_hang_timeout(open.producer.send(message)).await {
        Ok(pending) => pending,
        Err(answer) => {
            // The producer had already failed, so this message was never sent. If the error is a
            // rejection, it belongs to that earlier failure, so record this call as `NotDone`
            // instead.
            let answer = match answer {
                Answer::Refused(reason) => Answer::NotDone(reason),
                other => other,
            };
            outbox
                .borrow_mut()
                .record_response(place, body, classify_answer(&answer));
            cx.complete(op, answer.clone());
            return Err(answer);
        }
    };
    let cx = cx.clone();
    let outbox = Rc::clone(outbox);
    tokio::task::spawn_local(async move {
        let answer = match cx.with_hang_timeout(pending).await {
            Ok(receipt) => Answer::Receipt {
                position: receipt.position,
                duplicate: receipt.duplicate,
            },
            Err(answer) => answer,
        };
        outbox
            .borrow_mut()
            .record_response(place, body, classify_answer(&answer));
        cx.complete(op, answer);
    });
    Ok(())
}

fn classify_answer(answer: &Answer) -> Fate {
    match answer {
        Answer::Receipt { .. } => Fate::Stored,
        Answer::Refused(_) | Answer::NotDone(_) => Fate::Out,
        _ => Fate::Open,
    }
}
