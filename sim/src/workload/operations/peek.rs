//! Reads messages without consuming them, and records the response and the log index at which the
//! read was served.

use quorate_client::{MessageState, Peek, Peeked, QueueStat};

use crate::history::{Answer, Call};
use crate::seed::Rng;
use crate::workload::context::Cx;

/// Draws a peek request within the range of positions that the actor last saw.
pub(crate) fn sample(rng: &mut Rng, seen: Option<&QueueStat>) -> Peek {
    let (first, last) = seen.map_or((0, 0), |stat| (stat.first_position, stat.last_position));
    let from_position = match rng.below(4) {
        0 => 0,
        1 => first,
        2 => last.saturating_sub(rng.below(5)),
        _ => rng.between(first.min(last), last + 2),
    };
    let states = [
        MessageState::Ready,
        MessageState::Leased,
        MessageState::Retrying,
        MessageState::Done,
    ];
    let state = rng.percent(50).then(|| *rng.pick(&states));
    let count = if rng.percent(10) {
        0
    } else {
        rng.magnitude(1, 40) as u32
    };
    Peek {
        subscription: String::new(),
        from_position,
        count,
        state,
    }
}

/// Peeks and records the response.
pub(crate) async fn call(cx: &Cx, queue: &str, what: Peek) -> Result<Peeked, Answer> {
    let call = Call::Peek {
        queue: queue.to_owned(),
        from: what.from_position,
        count: what.count,
        state: what.state,
    };
    let queues = cx.client.queues();
    let work = queues.peek(queue, &what);
    cx.call(call, work, |peeked| Answer::Peeked(peeked.clone()))
        .await
}
