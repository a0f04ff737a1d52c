//! Tests an idle consumer whose leader is cut off from its peers but still answers clients. The
//! consumer must move to the new leader. If no new leader is elected, the consumer must keep its
//! lease.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Client, SubscriptionSettings};
use tokio::time::sleep;

use super::harness::{NODES, OPERATOR, Outcome, Stage, ms};

const QUEUE: &str = "cut-off";
/// Deadline for the consumer to reach the new leader.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the cluster has no majority. Much longer than the consumer's session timeout.
const OUTAGE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Attaching,
    Attached,
    Isolated,
    Received,
    Healed,
    Acknowledged,
}

pub(super) fn run(stage: &mut Stage) -> Outcome {
    stage.operator_call("create a queue", |client: Client| async move {
        let settings = SubscriptionSettings {
            lease: Some(10 * OUTAGE),
            ..Default::default()
        };
        client.queues().create(QUEUE, settings).await
    })?;
    let step = Rc::<Cell<Step>>::default();
    let progress = Rc::clone(&step);
    let books = Rc::clone(&stage.books);
    let host = Rc::clone(&stage.world.clients[OPERATOR]);
    stage.assign(OPERATOR, move |client| {
        // Publish from a second client. A publish on the consumer's own client would tell it about
        // the new leader.
        let publisher = host.builders()().build().expect("valid settings");
        let step = Rc::clone(&progress);
        let books = Rc::clone(&books);
        async move {
            if let Err(error) = consume(client, publisher, &step).await {
                let problem = format!("after {:?}: {error}", step.get());
                books.broken.replace(Some(problem));
            }
        }
    });
    stage.until("a consumer attaches", |_| step.get() == Step::Attached)?;
    let leader = stage.leader()?;
    run_with_nodes_isolated(stage, &[leader], |stage| {
        step.set(Step::Isolated);
        stage.wait(MOVE_TIMEOUT)?;
        let has_moved = step.get() == Step::Received;
        has_moved.ok_or("the consumer stayed with a leader that had lost its peers".into())
    })?;
    stage.wait(MOVE_TIMEOUT)?;
    run_with_nodes_isolated(stage, &Vec::from_iter(NODES), |stage| stage.wait(OUTAGE))?;
    stage.wait(MOVE_TIMEOUT)?;
    step.set(Step::Healed);
    stage.until("the acknowledgement", |_| step.get() == Step::Acknowledged)?;
    stage.world.kill_client(OPERATOR);
    Ok(())
}

/// Runs `work` while the given nodes reach no other node.
fn run_with_nodes_isolated(
    stage: &mut Stage,
    nodes: &[usize],
    work: impl FnOnce(&mut Stage) -> Outcome,
) -> Outcome {
    let links = NODES.flat_map(|a| NODES.map(move |b| (a, b)));
    let links = links.filter(|(a, b)| a < b && (nodes.contains(a) || nodes.contains(b)));
    for (a, b) in links.clone() {
        stage.world.net.hold(&mut stage.world.sim, a, b);
    }
    let outcome = work(stage);
    for (a, b) in links {
        stage.world.net.release(&mut stage.world.sim, a, b);
    }
    outcome
}

async fn consume(
    client: Client,
    publisher: Client,
    step: &Cell<Step>,
) -> Result<(), Box<dyn std::error::Error>> {
    let reach = async |wanted| {
        while step.get() != wanted {
            sleep(ms(10)).await;
        }
    };
    let mut consumer = client.raw_queue(QUEUE).consumer().attach().await?;
    step.set(Step::Attached);
    reach(Step::Isolated).await;
    let producer = publisher.raw_queue(QUEUE).producer().open().await?;
    producer.publish(Bytes::new()).await?;
    producer.close().await?;
    let delivery = consumer.next().await.ok_or("the consumer has ended")??;
    step.set(Step::Received);
    reach(Step::Healed).await;
    delivery.ack().await?;
    step.set(Step::Acknowledged);
    Ok(())
}
