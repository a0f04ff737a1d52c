//! The workers and consumers of the workflows.

use std::time::Duration;

use futures::future::{OptionFuture, join_all};
use quorate_client::{Client, Job, Message, Transaction};
use tokio::time::{sleep, timeout};

use super::book::{Book, Kind};
use super::{EXTRAS, JOURNAL, LEDGER, Note, ORDERS, PARTS, RESULTS, SESSION_TIMEOUT, submit};
use crate::workload::context::{Cx, STOP_CHECK_INTERVAL};
use crate::workload::runs;

/// The workers' request timeout, which is the client library's default.
const WORKER_TIMEOUT: Duration = Duration::from_secs(30);
/// Handlers per worker. The number is low, so that a handler that blocks needlessly starves the
/// others and gets noticed.
const HANDLERS: usize = 3;
const FREED_ONE_IN: usize = 4;
const SHORT_WAIT: Duration = Duration::from_millis(500);
/// An event timeout that is longer than any clock jump, and shorter than an event's retention.
const LONG_WAIT: Duration = Duration::from_secs(5 * 24 * 60 * 60);

/// Runs all workers and consumers of the workflows. Never returns.
pub(in crate::workload) async fn serve(cx: &Cx) {
    let book = &cx.shared.book;
    let partitions = cx.shared.plan.layout.partitions;
    let workers = [ORDERS, PARTS, EXTRAS].map(|queue| work(&cx.client, book, queue));
    // The journal's consumer gets a credit of 1. This tests that the client passes that one credit
    // from partition to partition.
    let results = Sink {
        client: cx.client.clone(),
        book,
        queue: RESULTS,
        credit: 8,
    };
    let journal = Sink {
        client: cx.client.clone(),
        book,
        queue: JOURNAL,
        credit: 1,
    };
    let ledgers = (0..partitions.max(1)).map(|partition| {
        let client = if partitions > 0 {
            cx.client.partition(partition)
        } else {
            cx.client.clone()
        };
        Sink {
            client,
            book,
            queue: LEDGER,
            credit: 4,
        }
    });
    let sinks = ledgers.chain([results, journal]).map(Sink::run);
    let runs = OptionFuture::from(book.open().has_runs.then(|| Box::pin(runs::serve(cx))));
    futures::join!(join_all(workers), join_all(sinks), runs);
}

async fn work(client: &Client, book: &Book, queue: &str) {
    let queue = client.with_timeout(WORKER_TIMEOUT).queue::<Note>(queue);
    loop {
        let worker = queue
            .worker()
            .concurrency(HANDLERS)
            .session_timeout(SESSION_TIMEOUT);
        let ended = worker
            .run(|job: Job<Note>| std::future::ready(handle(&job, book)))
            .await;
        tracing::debug!(target: "history", "the worker of {} ends: {ended:?}", queue.name());
        sleep(STOP_CHECK_INTERVAL).await;
    }
}

fn handle(job: &Job<Note>, book: &Book) -> Transaction {
    book.open().record_delivery(job);
    let note = job.value;
    let name = book.open().name(note.item);
    let results = job.client().queue::<Note>(RESULTS);
    let result = Message::new(Note::of(note.item)).key(name.clone());
    let kind = book.open().kind(note.item);
    match kind {
        Kind::Step { key, writes } => {
            let local_key = format!("last/{}", String::from_utf8_lossy(&job.meta.key));
            let step = if writes {
                job.local().transaction().put(&local_key, name)
            } else {
                job.transaction()
            };
            step.publish(
                &job.client().queue::<Note>(LEDGER),
                Message::new(note).key(submit::key_name(key)),
            )
        }
        Kind::FanIn { children } => {
            job.local()
                .transaction()
                .fan_in(&name, (note.child, children), &results, result)
        }
        Kind::Wait { is_long } => {
            let wait = if is_long { LONG_WAIT } else { SHORT_WAIT };
            job.local()
                .transaction()
                .wait_for_event(&name, wait, &results, result)
        }
        Kind::Entry { .. } | Kind::Transfer { .. } => {
            panic!("unexpected {kind:?} in {}", job.queue())
        }
    }
}

/// A consumer that acknowledges the final message of each work item.
struct Sink<'a> {
    client: Client,
    book: &'a Book,
    queue: &'static str,
    credit: u32,
}

impl Sink<'_> {
    async fn run(self) {
        loop {
            if self.should_consume() {
                Box::pin(self.run_session()).await;
            }
            sleep(STOP_CHECK_INTERVAL).await;
        }
    }

    fn should_consume(&self) -> bool {
        let pages = self.book.open();
        let partition = self.client.bound_partition().unwrap_or(0);
        let is_stalled = pages.stalled.values().any(|stalled| *stalled == partition);
        self.queue != LEDGER || partition < pages.ledger_partitions && !is_stalled
    }

    /// For some finished work items, deletes the fan-in or event, so that its name can be reused.
    /// The deletion is sent to an arbitrary partition. The log replay checks the results.
    async fn delete_finished_join(&self, item: usize) {
        if self.queue != RESULTS || !item.is_multiple_of(FREED_ONE_IN) {
            return;
        }
        let name = self.book.open().name(item);
        let partition = (item / FREED_ONE_IN) as u32 % self.book.open().ledger_partitions.max(1);
        let client = self.client.with_timeout(SHORT_WAIT);
        let client = if partition > 0 {
            client.partition(partition)
        } else {
            client
        };
        let event = format!("event/{name}");
        let removals = client
            .transaction()
            .cancel_if_delayed(RESULTS, event.as_str())
            .delete(&event);
        drop(removals.delete(&format!("fan-in/{name}")).commit().await);
    }

    async fn run_session(&self) {
        let builder = self
            .client
            .queue::<Note>(self.queue)
            .consumer()
            .credit(self.credit);
        let Ok(mut consumer) = builder.session_timeout(SESSION_TIMEOUT).attach().await else {
            return;
        };
        while self.should_consume() {
            match timeout(STOP_CHECK_INTERVAL, consumer.next()).await {
                Ok(Some(Ok(delivery))) => {
                    let item = delivery.value.item;
                    self.book.open().record_delivery(&delivery);
                    if delivery.ack().await.is_ok() {
                        self.book.open().record_ack(item);
                        self.delete_finished_join(item).await;
                    }
                }
                Ok(None) => return,
                Ok(Some(Err(_))) | Err(_) => {}
            }
        }
        drop(consumer.detach().await);
    }
}
