//! Tests two cases in which a client must stop without being notified by the server. A producer
//! must not resume a session that another producer took over, and a consumer must not return a
//! buffered message whose lease (visibility timeout) has expired.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_client::{Client, Error, Reason, SubscriptionSettings};
use tokio::time::sleep;

use super::harness::{NODES, OPERATOR, Outcome, Stage, ms};

const QUEUE: &str = "stale";

pub(super) fn run(stage: &mut Stage) -> Outcome {
    if !stage.operator_call("replace a producer", a_replaced_producer_stays_fenced)? {
        return Err("a producer took its session back when it reconnected".into());
    }
    let is_attached = Rc::new(Cell::new(false));
    let found = Rc::new(Cell::new(None));
    let shared = (is_attached.clone(), found.clone());
    stage.assign(OPERATOR, move |client| {
        let (is_attached, found) = shared.clone();
        async move {
            let Ok(mut consumer) = client.raw_queue(QUEUE).consumer().attach().await else {
                return;
            };
            is_attached.set(true);
            sleep(ms(1200)).await;
            found.set(Some(consumer.try_next().is_some()));
        }
    });
    stage.until("a consumer attaches", |_| is_attached.get())?;
    stage.wait(ms(200))?;
    // The message is now in the consumer's buffer. Hold back all network traffic to the consumer,
    // so that the leader cannot tell it that the lease has expired.
    let host = NODES.len() + OPERATOR;
    NODES.for_each(|node| stage.world.net.hold(&mut stage.world.sim, node, host));
    stage.until("the lease expires", |_| found.get().is_some())?;
    NODES.for_each(|node| stage.world.net.release(&mut stage.world.sim, node, host));
    stage.world.kill_client(OPERATOR);
    if found.get() == Some(true) {
        Err("a message was handed out after its lease".into())
    } else {
        Ok(())
    }
}

async fn a_replaced_producer_stays_fenced(client: Client) -> Result<bool, Error> {
    client
        .queues()
        .create(
            QUEUE,
            SubscriptionSettings {
                lease: Some(ms(1000)),
                ..Default::default()
            },
        )
        .await?;
    let open = || client.raw_queue(QUEUE).producer().session("shared").open();
    let former = open().await?;
    former.publish(Bytes::new()).await?;
    drop(open().await?);
    client.cluster().transfer_leader(None).await?;
    sleep(ms(1000)).await;
    Ok(former
        .publish(Bytes::new())
        .await
        .is_err_and(|error| error.reason() == Some(&Reason::ProducerFenced)))
}
