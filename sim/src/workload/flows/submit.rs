//! Submits the work items. Each runs in its own task, so that a blocked one does not delay the
//! next.

use std::time::Duration;

use quorate_client::{Client, Error, Json, Message, Producer, partition_of};

use super::book::{Book, Kind};
use super::{EXTRAS, JOURNAL, LEDGER, Note, ORDERS, PARTS};
use crate::seed::Rng;
use crate::workload::context::Cx;

/// The subject that routes messages to the journal queue.
pub(super) const SUBJECT: &str = "flow.journal.entry";

const TIMEOUT: Duration = Duration::from_secs(8);
const ITEM_EVERY_MS: (u64, u64) = (60, 200);
const ENTRY_EVERY_MS: (u64, u64) = (200, 800);
const KEYS: u64 = 16;
const JOURNAL_KEYS: u64 = 6;

pub(super) fn key_name(number: u64) -> String {
    format!("k{number}")
}

/// The shared state needed to submit work items.
#[derive(Clone)]
struct Submitter {
    client: Client,
    book: Book,
    /// The queues' partition count, or 1 if they are unpartitioned.
    partitions: u32,
}

pub(super) async fn run(cx: &Cx, mut rng: Rng) {
    let submitter = Submitter {
        client: cx.client.with_timeout(TIMEOUT),
        book: cx.shared.book.clone(),
        partitions: cx.shared.plan.layout.partitions.max(1),
    };
    let journal = Box::pin(submitter.publish_journal_entries(cx, rng.fork()));
    let items = async {
        while !cx.is_stopping() {
            tokio::task::spawn_local(Box::pin(submitter.clone().submit_random_item(rng.fork())));
            cx.think(&mut rng, ITEM_EVERY_MS).await;
        }
    };
    futures::join!(journal, items);
}

impl Submitter {
    /// A client for one partition.
    fn client_for_partition(&self, partition: u32) -> Client {
        if self.partitions > 1 {
            self.client.partition(partition)
        } else {
            self.client.clone()
        }
    }

    fn any_partition(&self, rng: &mut Rng) -> u32 {
        rng.below(self.partitions.into()) as u32
    }

    fn ledger_partition_of(&self, number: u64) -> u32 {
        partition_of(
            key_name(number).as_bytes(),
            self.book.open().ledger_partitions,
        )
    }

    async fn submit_random_item(self, mut rng: Rng) {
        match rng.below(10) {
            0..=3 => self.submit_transfer(&mut rng).await,
            4..=7 => self.submit_order(&mut rng).await,
            8 => self.submit_fan_in(&mut rng).await,
            _ => self.submit_event_wait(&mut rng).await,
        }
    }

    async fn submit_transfer(&self, rng: &mut Rng) {
        let source = self.any_partition(rng);
        let number = rng.percent(85).then(|| rng.below(KEYS));
        let route = number.map(|number| [source, self.ledger_partition_of(number)]);
        let item = self
            .book
            .open()
            .begin(Kind::Transfer { key: number }, route);
        let message = Message::new(Note::of(item)).key(number.map(key_name).unwrap_or_default());
        let client = self.client_for_partition(source);
        let result = client
            .transaction()
            .publish(&client.queue::<Note>(LEDGER), message)
            .commit()
            .await;
        self.book.open().record_submit_result(item, &result);
    }

    async fn submit_order(&self, rng: &mut Rng) {
        let input = key_name(rng.below(KEYS));
        let output = rng.below(KEYS);
        let source = partition_of(input.as_bytes(), self.partitions);
        let target = self.ledger_partition_of(output);
        let kind = Kind::Step {
            key: output,
            writes: rng.percent(30),
        };
        let item = self.book.open().begin(kind, Some([source, target]));
        let client = self.client_for_partition(source);
        let message = Message::new(Note::of(item)).key(input);
        let result = client
            .transaction()
            .publish(&client.queue::<Note>(ORDERS), message)
            .commit()
            .await;
        self.book.open().record_submit_result(item, &result);
    }

    async fn submit_fan_in(&self, rng: &mut Rng) {
        let children = rng.between(2, 3) as u32;
        let item = self.book.open().begin(Kind::FanIn { children }, None);
        let name = self.book.open().name(item);
        let mut transaction = self.client.transaction();
        for child in 0..children {
            let note = Note { item, child };
            let queue = self
                .client
                .queue::<Note>(*rng.pick(&[PARTS, PARTS, EXTRAS]));
            transaction = transaction.publish(&queue, Message::new(note).key(name.clone()));
        }
        let result = transaction.commit().await;
        self.book.open().record_submit_result(item, &result);
    }

    /// Starts a wait for an event, and signals the event. The signal comes before the wait, during
    /// the wait, or after the wait's timeout.
    async fn submit_event_wait(&self, rng: &mut Rng) {
        let item = self.book.open().begin(
            Kind::Wait {
                is_long: rng.percent(70),
            },
            None,
        );
        let note = Note::of(item);
        let name = self.book.open().name(item);
        let mut delay = |most| tokio::time::sleep(Duration::from_millis(rng.below(most)));
        let before_start = delay(300);
        let before_signal = delay(1000);
        let start = async {
            before_start.await;
            let message = Message::new(note).key(name.clone());
            let result = self
                .client
                .transaction()
                .publish(&self.client.queue::<Note>(PARTS), message)
                .commit()
                .await;
            self.book.open().record_submit_result(item, &result);
        };
        let signal = async {
            before_signal.await;
            self.book.open().record_signal_sent(item);
            let result = self
                .client
                .transaction()
                .signal(&name, &item)
                .commit()
                .await;
            self.book.open().record_signal_result(item, &result);
        };
        futures::join!(Box::pin(start), Box::pin(signal));
    }

    /// Tests per-key order: repeatedly publishes to the journal queue through an arbitrary
    /// partition, and then directly with the same key.
    async fn publish_journal_entries(&self, cx: &Cx, mut rng: Rng) {
        let mut direct = None;
        let mut named = None;
        while !cx.is_stopping() {
            let key = rng.below(JOURNAL_KEYS);
            match rng.percent(25) {
                true => self.produce(&mut named, Some("flow-journal"), key).await,
                false => self.transact(&mut rng, key).await,
            }
            self.produce(&mut direct, None, key).await;
            cx.think(&mut rng, ENTRY_EVERY_MS).await;
        }
    }

    fn new_journal_message(&self, source: Option<u32>, number: u64) -> Message<Note> {
        let target = partition_of(key_name(number).as_bytes(), self.partitions);
        let item = self.book.open().begin(
            Kind::Entry { key: number },
            Some([source.unwrap_or(target), target]),
        );
        Message::new(Note::of(item)).key(key_name(number))
    }

    async fn transact(&self, rng: &mut Rng, number: u64) {
        let source = self.any_partition(rng);
        let message = self.new_journal_message(Some(source), number);
        let item = message.value.item;
        let client = self.client_for_partition(source);
        let transaction = match rng.below(4) {
            0 => client.transaction().route(message.subject(SUBJECT)),
            1 => {
                let body = serde_json::to_vec(&message.value).expect("a note is JSON");
                let raw = Message::new(body.into())
                    .key(key_name(number))
                    .subject(JOURNAL);
                client
                    .transaction()
                    .publish_via("", raw, "application/json")
            }
            _ => client
                .transaction()
                .publish(&client.queue::<Note>(JOURNAL), message),
        };
        let result = Box::pin(transaction.commit()).await;
        self.book.open().record_submit_result(item, &result);
    }

    /// Publishes one message to the journal queue, reopening the producer after an error. A
    /// producer with a named session publishes through partition 0.
    async fn produce(
        &self,
        open: &mut Option<Producer<Note, Json>>,
        session: Option<&str>,
        number: u64,
    ) {
        if open.is_none() {
            *open = self.open_producer(session).await.ok();
        }
        let Some(producer) = open else { return };
        let message = self.new_journal_message(session.map(|_| 0), number);
        let item = message.value.item;
        let result = producer.publish(message).await;
        self.book.open().record_submit_result(item, &result);
        if result.is_err() {
            *open = None;
        }
    }

    async fn open_producer(&self, session: Option<&str>) -> Result<Producer<Note, Json>, Error> {
        let builder = self.client.queue::<Note>(JOURNAL).producer();
        match session {
            Some(name) => builder.session(name).open().await,
            None => builder.open().await,
        }
    }
}
