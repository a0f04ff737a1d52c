//! Commits a transaction and records the call. Each transaction also writes a unique key to the
//! key-value store, so that the call can be matched to its Raft log entry.

use std::time::Duration;

use quorate_client::Transaction;

use super::Delivery;
use crate::history::{Acked, Answer, Call, Sent};
use crate::seed::Rng;
use crate::workload::body;
use crate::workload::context::Cx;

/// The TTL of the unique key that each transaction writes. The keys expire so that the state does
/// not grow during a run.
const KEY_TTL: Duration = Duration::from_secs(3);
/// The range of message body lengths, in bytes.
const BYTES: (u64, u64) = (16, 100);

/// Commits the transaction with a unique marker key.
pub(crate) async fn call(cx: &Cx, transaction: Transaction) -> Result<(), Answer> {
    commit(cx, transaction, Vec::new(), Vec::new()).await
}

/// Like [`call`], but first adds an ack for each delivery in `hand` and a message for each of
/// `queues`, and records those in the history.
pub(crate) async fn call_with_acks_and_publishes(
    cx: &Cx,
    rng: &mut Rng,
    mut transaction: Transaction,
    hand: &[(&str, &Delivery)],
    queues: &[&str],
) -> Result<(), Answer> {
    let mut acks = Vec::new();
    let mut sends = Vec::new();
    for (queue, delivery) in hand {
        transaction = transaction.ack(delivery);
        let position = delivery.position;
        let token = delivery.token;
        acks.push(Acked {
            queue: (*queue).to_owned(),
            position,
            token,
        });
    }
    for queue in queues {
        let number = cx.shared.next_body();
        let bytes = rng.magnitude(BYTES.0, BYTES.1) as usize;
        let message = body::message(queue, number, bytes);
        transaction = transaction.publish(&cx.client.raw_queue(*queue), message);
        sends.push(Sent {
            queue: (*queue).to_owned(),
            body: number,
            bytes,
        });
    }
    commit(cx, transaction, acks, sends).await
}

async fn commit(
    cx: &Cx,
    transaction: Transaction,
    acks: Vec<Acked>,
    sends: Vec<Sent>,
) -> Result<(), Answer> {
    let number = cx.shared.next_body();
    let work = transaction
        .put_for(&format!("t-{number}"), "", Some(KEY_TTL))
        .commit();
    let followed = !sends.is_empty();
    let done = |committed: &quorate_client::Committed| Answer::Transacted {
        version: committed.versions.last().copied().unwrap_or_default(),
        positions: match followed {
            true => committed
                .receipts()
                .map(|receipt| receipt.position)
                .collect(),
            false => Vec::new(),
        },
    };
    cx.call(
        Call::Transact {
            number,
            acks,
            sends,
        },
        work,
        done,
    )
    .await
    .map(drop)
}
