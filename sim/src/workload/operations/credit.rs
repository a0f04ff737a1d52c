//! Changes a consumer's credit (prefetch limit): how many unacknowledged messages it may hold. The
//! call is recorded, but has no response.

use super::Consumer;
use crate::history::Call;
use crate::seed::Rng;
use crate::workload::context::Cx;

/// Draws a new credit, which is sometimes zero.
pub(crate) fn sample(rng: &mut Rng, most: u64) -> u32 {
    if rng.percent(15) {
        0
    } else {
        rng.magnitude(1, most) as u32
    }
}

/// Sets the consumer's credit.
pub(crate) fn call(cx: &Cx, queue: &str, consumer: &Consumer, credit: u32) {
    cx.invoke(Call::Credit {
        queue: queue.to_owned(),
        credit,
    });
    consumer.set_credit(credit);
}
