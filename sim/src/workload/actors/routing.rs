//! A simulated client that publishes through exchanges while changing their bindings. The target
//! queues expire and dead-letter messages. The results are checked by replaying the Raft log
//! against a reference model.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Committed, Error, Message, Outcome, Tolerance};

use crate::history::{Answer, Call};
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::topology::{self, EXCHANGES, KEYS, QUEUES};

const CREDIT: u32 = 4;
const SETTLES_MAX: u64 = 8;

pub(super) async fn run(cx: Cx, every_ms: (u64, u64), mut rng: Rng) {
    while !cx.is_stopping() {
        let queue = *rng.pick(&QUEUES);
        let _ = match rng.below(10) {
            0..=4 => topology::call(&cx, queue, &mut rng).await,
            5..=7 => publish(&cx, &mut rng).await,
            _ => {
                let call = Call::ConsumeRouted {
                    queue: queue.into(),
                    messages: SETTLES_MAX + u64::from(CREDIT),
                };
                cx.call(call, consume(&cx, queue, &mut rng), |()| Answer::Done)
                    .await
            }
        };
        cx.think(&mut rng, every_ms).await;
    }
}

async fn publish(cx: &Cx, rng: &mut Rng) -> Result<(), Answer> {
    let exchange = *rng.pick(&EXCHANGES);
    let mut transaction = cx.client.transaction();
    let messages = rng.magnitude(1, 12);
    for _ in 0..messages {
        let body = Bytes::from(vec![b'x'; rng.magnitude(1, 20_000) as usize]);
        transaction =
            transaction.publish_via(exchange, Message::new(body).subject(*rng.pick(&KEYS)), "");
    }
    let work =
        transaction.commit_skipping(*rng.pick(&[Tolerance::Unroutable, Tolerance::Rejected]));
    let answer = |(committed, _): &(Committed, _)| {
        let copies = committed.published.iter().flat_map(|placed| {
            placed
                .receipts
                .iter()
                .map(|receipt| (placed.queue.clone(), receipt.position))
        });
        Answer::Routed(copies.collect())
    };
    cx.call(
        Call::PublishVia {
            exchange: exchange.into(),
            messages,
        },
        work,
        answer,
    )
    .await
    .map(drop)
}

async fn consume(cx: &Cx, queue: &str, rng: &mut Rng) -> Result<(), Error> {
    let builder = cx
        .client
        .raw_queue(queue)
        .consumer()
        .credit(CREDIT)
        .priority(rng.below(2) as i32);
    let builder = if rng.percent(30) {
        builder.discard_parked()
    } else {
        builder
    };
    let builder = match rng.below(3) {
        0 => builder.exclusive(),
        1 => builder.passive(),
        _ => builder,
    };
    let mut consumer = builder.attach().await?;
    for _ in 0..rng.between(1, SETTLES_MAX) {
        let Ok(Some(Ok(delivery))) =
            tokio::time::timeout(Duration::from_millis(200), consumer.next()).await
        else {
            break;
        };
        delivery.settle_later(
            rng.pick(&[Outcome::Ack, Outcome::park("rejected"), Outcome::release()])
                .clone(),
        );
    }
    if rng.percent(30) {
        consumer.retire().await;
    }
    consumer.detach().await.map(drop)
}
