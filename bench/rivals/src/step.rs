//! The workflow step on RabbitMQ: acknowledge a message, publish its follow-up, and `tx.commit`.

use anyhow::{Error, Result};
use futures::future::try_join_all;
use lapin::message::Delivery;
use lapin::options::{BasicAckOptions, BasicPublishOptions};
use lapin::{BasicProperties, Channel};
use quorate_load::{Broker, Consumer, Load, Outcome, Run, Tally};
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::broker::Cluster as _;
use crate::flow::{add_rates, add_verdict, await_queue_length, percentiles, sample_cpu};
use crate::rabbitmq::{PERSISTENT, Publisher, RabbitMq, Subscriber};

/// Minimum prefetch of a worker, so that it does not wait for deliveries between commits.
const PREFETCH_MIN: u16 = 8;

/// Runs producers, and workers that commit up to `batch` steps at a time.
pub async fn run(jobs: &RabbitMq, load: Load, batch: u16, pids: &[i32]) -> Result<Value> {
    let next = RabbitMq {
        nodes: jobs.nodes.clone(),
        queue: format!("{}-next", jobs.queue),
    };
    next.create().await?;
    let prefetch = (4 * batch).max(PREFETCH_MIN);
    // Limit the backlog, or the CPU cost per step would include publishes that are never consumed.
    let load = Load {
        waiting: Some(2 * u32::from(prefetch) * load.consumers),
        ..load
    };
    let (done, mut tallies) = mpsc::channel(load.consumers as usize);
    let (start, from) = watch::channel(None);
    let run = Run::pipeline(
        &Workflow {
            jobs,
            next: &next.queue,
            batch,
            prefetch,
            from,
            done,
        },
        load,
    )
    .await?;
    start.send_replace(Some(run.clock().from));
    let (before, after) = sample_cpu(run.clock(), pids).await?;
    let Outcome {
        published,
        received,
        findings,
    } = run.finish().await;
    let mut commits = Tally::default();
    while let Ok(tally) = tallies.try_recv() {
        commits.add(tally);
    }
    let lost = commits
        .messages
        .saturating_sub(await_queue_length(&next, 0, commits.messages).await?);
    next.delete().await?;
    let mut report = json!({ "commit_us": percentiles(&commits), "cpu": after.since(&before, received.messages) });
    add_verdict(
        &mut report,
        &[&published, &received],
        findings.missing + lost,
        findings.repeated,
    );
    add_rates(
        &mut report,
        &load,
        received.messages,
        load.measured.as_secs_f64(),
    );
    Ok(report)
}

struct Workflow<'a> {
    jobs: &'a RabbitMq,
    next: &'a str,
    batch: u16,
    prefetch: u16,
    /// End of the warm-up, known once all clients have connected.
    from: watch::Receiver<Option<Instant>>,
    done: mpsc::Sender<Tally>,
}

impl Broker for Workflow<'_> {
    type Error = Error;
    type Producer = Publisher;
    type Consumer = Worker;

    async fn producer(&self, index: usize) -> Result<Publisher> {
        self.jobs.producer(index).await
    }

    async fn consumer(&self, index: usize) -> Result<Worker> {
        let jobs = self
            .jobs
            .subscribe(index, self.prefetch, self.batch.into())
            .await?;
        jobs.channel.tx_select().await?;
        let from = self.from.clone();
        let done = self.done.clone();
        Ok(Worker {
            jobs,
            next: self.next.to_owned(),
            from,
            done,
            commits: Tally::default(),
        })
    }
}

/// A channel in transaction mode, which allows one commit at a time.
struct Worker {
    jobs: Subscriber,
    next: String,
    from: watch::Receiver<Option<Instant>>,
    done: mpsc::Sender<Tally>,
    commits: Tally,
}

impl Consumer for Worker {
    type Error = Error;
    type Delivery = Delivery;

    async fn next(&mut self, batch: &mut Vec<Delivery>) -> Result<bool> {
        self.jobs.next(batch).await
    }

    fn body(delivery: &Delivery) -> &[u8] {
        &delivery.data
    }

    async fn ack(&mut self, batch: &mut Vec<Delivery>) -> Result<()> {
        let began = Instant::now();
        let channel = &self.jobs.channel;
        let steps = try_join_all(
            batch
                .drain(..)
                .map(|job| ack_and_publish_follow_up(channel, &self.next, job)),
        )
        .await?;
        channel.tx_commit().await?;
        self.commits.messages += steps.len() as u64;
        if self.from.borrow().is_some_and(|from| began >= from) {
            self.commits.record(began.elapsed());
        }
        Ok(())
    }

    async fn finish(self) -> Result<()> {
        self.done.send(self.commits).await?;
        self.jobs.finish().await
    }
}

/// Sends one step's acknowledgement and follow-up publish, without committing.
async fn ack_and_publish_follow_up(channel: &Channel, next: &str, job: Delivery) -> Result<()> {
    let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
    tokio::try_join!(
        channel.basic_ack(job.delivery_tag, BasicAckOptions::default()),
        channel.basic_publish(
            "".into(),
            next.into(),
            BasicPublishOptions::default(),
            &job.data,
            properties
        ),
    )?;
    Ok(())
}
