//! Opens a producer session, which the server uses to deduplicate publishes. The call is recorded
//! with the session's name, so that the checks can find its Raft log entry. The client draws the
//! name from a seeded generator, so the workload can predict it.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::Raw;

use crate::history::{Answer, Call};
use crate::workload::context::Cx;
use crate::workload::plan::ProducerPlan;

/// An open session.
pub(crate) struct Open {
    pub(crate) producer: quorate_client::Producer<Bytes, Raw>,
    pub(crate) queue: String,
}

/// Opens the session. If the plan has no name for it, the client chooses one.
pub(crate) async fn call(cx: &Cx, queue: &str, plan: &ProducerPlan) -> Result<Open, Answer> {
    let mut builder = cx.client.raw_queue(queue).producer();
    let session = match &plan.session {
        Some(name) => {
            builder = builder.session(name);
            name.clone()
        }
        None => cx.random.predict_session_name(),
    };
    let call = Call::OpenProducer {
        session: session.clone(),
        ttl_ms: plan.ttl_ms,
    };
    let opening = builder
        .ttl(Duration::from_millis(plan.ttl_ms))
        .window(plan.window)
        .batch_messages(plan.batch_messages)
        .open();
    let producer = cx
        .call(call, opening, |open| Answer::Opened {
            last_seq: open.last_seq(),
        })
        .await?;
    assert_eq!(
        producer.session(),
        session,
        "the producer session's random name differs from the predicted one"
    );
    Ok(Open {
        producer,
        queue: queue.to_owned(),
    })
}
