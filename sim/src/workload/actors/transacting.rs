//! Generates random transactions for the simulated client in `all_features.rs`. They acknowledge
//! and publish messages and write to contended keys of the key-value store, with preconditions that
//! may fail.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::Message;

use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::{Delivery, simple, transact};

/// Keys that all actors write.
const SHARED: [&str; 3] = ["shared/0", "shared/1", "shared/2"];

/// Commits a random transaction that acknowledges the deliveries in `hand`.
pub(super) async fn run(cx: &Cx, rng: &mut Rng, queue: &str, hand: &[Delivery]) {
    let mut transaction = cx.client.transaction();
    for delivery in hand {
        transaction = transaction.ack(delivery);
    }
    if rng.percent(50) {
        let key = *rng.pick(&SHARED);
        let Ok(seen) = simple::get_kv(cx, key).await else {
            return;
        };
        let version = seen.entries.first().map_or(0, |entry| entry.version);
        transaction = match rng.below(5) {
            0 => transaction.delete(key),
            1 => transaction.put_for(
                key,
                "for a while",
                Some(Duration::from_millis(rng.magnitude(10, 3000))),
            ),
            // A read-modify-write, which fails if another client wrote in between.
            _ => transaction
                .require_version(key, version)
                .put(key, format!("after {version}")),
        };
    }
    if rng.percent(20) {
        transaction = transaction.require_length_below(queue, "", rng.magnitude(1, 60));
    }
    if rng.percent(5) {
        transaction = transaction.require_tail(queue, rng.magnitude(1, 100));
    }
    if rng.percent(15) {
        let position = rng.magnitude(1, 100);
        transaction = match rng.percent(70) {
            true => transaction.cancel_if_delayed(queue, position),
            false => transaction.cancel(queue, position),
        };
    }
    for _ in 0..rng.below(4) {
        let mut message =
            Message::new(Bytes::from_static(b"t")).key(*rng.pick(&["", "red", "green"]));
        if rng.percent(20) {
            message = message.delay(Duration::from_millis(rng.magnitude(1, 5000)));
        }
        if rng.percent(15) {
            let subject = *rng.pick(&["work.done", "work.done.twice", "play"]);
            transaction = transaction.route_raw(message.subject(subject));
            continue;
        }
        if cx.site.partition.is_some() && rng.percent(15) {
            transaction = transaction.publish_via("", message.subject(queue), "");
            continue;
        }
        // Sometimes publish to a queue that may not exist.
        let to = if rng.percent(85) {
            queue.to_owned()
        } else {
            format!("model-{}", rng.below(4))
        };
        transaction = transaction.publish(&cx.client.raw_queue(to), message);
    }
    drop(transact::call(cx, transaction).await);
}

/// Lists, awaits or reads the shared keys.
pub(super) async fn read_kv(cx: &Cx, rng: &mut Rng) {
    let key = *rng.pick(&SHARED);
    match rng.below(4) {
        0 => drop(simple::list_kv(cx, "shared/").await),
        1 => {
            let at_most = Duration::from_millis(rng.magnitude(1, 3000));
            drop(simple::await_kv(cx, key, rng.magnitude(1, 50), at_most).await);
        }
        _ => drop(simple::get_kv(cx, key).await),
    }
}
