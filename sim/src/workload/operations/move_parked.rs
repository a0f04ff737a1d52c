//! Moves dead-lettered ("parked") messages to another queue, or republishes one to its own queue
//! with a new body.

use std::time::Duration;

use quorate_client::Selector;

use crate::history::Answer;
use crate::workload::context::Cx;

/// Runs the move, and abandons it if it takes longer than `patience`.
pub(crate) async fn call(
    cx: &Cx,
    queue: &str,
    name: &str,
    to: &str,
    which: Selector,
    patience: Duration,
) -> Result<(), Answer> {
    let mut moving = cx.client.move_parked(queue, to).subscription(name);
    moving = match which.from_position {
        position if queue == to => moving.corrected(position.max(1), "corrected"),
        _ => moving.which(which),
    };
    let work = async {
        tokio::time::timeout(patience, moving.run())
            .await
            .unwrap_or(Ok(()))
    };
    cx.management_call(queue, "move_parked", work).await
}
