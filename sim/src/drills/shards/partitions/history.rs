//! Publishes numbered messages to partitioned queues (by queue name, by subject or through an exchange) and
//! records each response. At the end, it checks those records against the messages in each partition.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{Client, Error, Json, Message, Producer, Start};

use super::Workload;

/// A transaction writes this key with its first message's number, which shows whether it was committed.
const MARKER: &str = "committed/";

/// By queue, the numbers in each partition's log.
pub(super) type Logs = BTreeMap<String, Vec<Vec<usize>>>;

/// How a transaction publishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    ByName,
    /// Partition 0 has the routes, so the messages may be relayed twice.
    BySubject,
    /// Likewise, through the default exchange.
    ByExchange,
    /// With a requirement that fails.
    Unmet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Unknown,
    Refused,
    ConfirmedAt(u64),
}

#[derive(Clone, Debug)]
struct Sent {
    queue: String,
    key: usize,
    /// The messages of one call have the same time.
    at: u64,
    /// For a transaction: its partition, its route and its first message.
    entry: Option<(u32, Route, usize)>,
    answer: Answer,
}

/// All messages, by their number.
#[derive(Default)]
pub(super) struct History {
    sent: RefCell<Vec<Sent>>,
    clock: Cell<u64>,
}

impl History {
    /// A logical time, which is different for each call.
    pub fn now(&self) -> u64 {
        self.clock.replace(self.clock.get() + 1)
    }

    pub fn confirmed_since(&self, time: u64) -> usize {
        let sent = self.sent.borrow();
        let recent = sent.iter().rev().take_while(|it| it.at > time);
        recent.filter(|it| matches!(it.answer, Answer::ConfirmedAt(_))).count()
    }

    /// A backup from this time need not have what was confirmed later.
    pub fn forget_since(&self, time: u64) {
        for sent in self.sent.borrow_mut().iter_mut() {
            if matches!(sent.answer, Answer::ConfirmedAt(at) if at > time) {
                sent.answer = Answer::Unknown;
            }
        }
    }

    pub fn key_of(&self, number: usize) -> usize {
        self.sent.borrow()[number].key
    }

    pub fn time_of(&self, number: usize) -> u64 {
        self.sent.borrow()[number].at
    }

    /// Returns the first number.
    fn begin(&self, queue: &str, keys: &[usize], entry: Option<(u32, Route)>) -> usize {
        let (mut sent, at) = (self.sent.borrow_mut(), self.now());
        let first = sent.len();
        let entry = entry.map(|(partition, route)| (partition, route, first));
        sent.extend(keys.iter().map(|&key| Sent {
            queue: queue.into(),
            key,
            at,
            entry,
            answer: Answer::Unknown,
        }));
        first
    }

    fn end<T>(&self, number: usize, result: &Result<T, Error>) {
        self.sent.borrow_mut()[number].answer = match result {
            Ok(_) => Answer::ConfirmedAt(self.now()),
            Err(Error::Refused(_) | Error::NoLeader { .. } | Error::Behind { .. }) => Answer::Refused,
            Err(_) => Answer::Unknown,
        };
    }
}

/// Publishes a message for each key, in a transaction that enters at this partition.
pub(super) async fn transact(
    own: &Workload,
    client: &Client,
    queue: &str,
    keys: &[usize],
    (partition, route): (u32, Route),
) {
    let first = own.history.begin(queue, keys, Some((partition, route)));
    let client = client.partition(partition);
    let mut transaction = client.transaction().put(&format!("{MARKER}{first}"), "yes");
    if route == Route::Unmet {
        transaction = transaction.require_version("absent", 1);
    }
    for (number, key) in (first..).zip(keys) {
        let message = Message::new(number).key(own.keys[*key].clone());
        transaction = match route {
            Route::BySubject => transaction.route(message.subject(queue)),
            Route::ByExchange => {
                let raw = Message::new(number.to_string().into()).key(own.keys[*key].clone());
                transaction.publish_via("", raw.subject(queue), "application/json")
            }
            Route::ByName | Route::Unmet => transaction.publish(&client.queue::<usize>(queue), message),
        };
    }
    let result = Box::pin(transaction.commit()).await;
    (first..first + keys.len()).for_each(|number| own.history.end(number, &result));
}

/// A producer that is opened again after an error.
pub(super) struct Sender {
    queue: &'static str,
    /// A named session publishes through partition 0.
    session: Option<&'static str>,
    open: Option<Producer<usize, Json>>,
}

impl Sender {
    pub fn new(queue: &'static str, session: Option<&'static str>) -> Self {
        Self { queue, session, open: None }
    }

    pub async fn send(&mut self, own: &Workload, client: &Client, keys: &[usize]) {
        if self.open.is_none() {
            let builder = client.queue(self.queue).producer();
            let builder = self.session.into_iter().fold(builder, |builder, name| builder.session(name));
            self.open = Box::pin(builder.open()).await.ok();
        }
        let Some(producer) = &self.open else { return };
        let (first, mut all) = (own.history.begin(self.queue, keys, None), Vec::new());
        for (number, key) in (first..).zip(keys) {
            let pending = producer.send(Message::new(number).key(own.keys[*key].clone())).await;
            all.push(async move {
                let result = async { pending?.await }.await;
                own.history.end(number, &result);
                result.is_err()
            });
        }
        if futures::future::join_all(all).await.contains(&true) {
            self.open = None;
        }
    }
}

pub(super) async fn read(client: &Client, queue: &str) -> Result<Vec<usize>, Error> {
    let (mut reader, mut log) = (client.queues().read(queue, Start::Earliest, 0, false), Vec::new());
    while let Some(message) = reader.next().await {
        log.push(message?.json()?);
    }
    Ok(log)
}

/// Reads the queues and checks every message that was sent to them.
pub(super) async fn check(own: &Workload, client: &Client) -> Result<Logs, Error> {
    let (mut logs, mut committed) = (Logs::new(), BTreeSet::new());
    for partition in 0..own.partitions {
        let client = client.partition(partition);
        for queue in client.queues().list().await? {
            if queue.settings.retain.count.is_some() {
                let log = read(&client, &queue.name).await?;
                logs.entry(queue.name).or_default().push(log);
            }
        }
        let (mut after, mut has_more) = (String::new(), true);
        while has_more {
            let page;
            (page, has_more) = client.kv().list(MARKER, &after).await?;
            for entry in page {
                committed.insert(entry.key.clone());
                after = entry.key;
            }
        }
    }
    let (sent, mut stored) = (own.history.sent.borrow(), BTreeSet::new());
    for (queue, partitions) in &logs {
        for (partition, log) in (0..).zip(partitions) {
            for (index, &number) in log.iter().enumerate() {
                let this = &sent[number];
                own.demand(stored.insert(number), || format!("stored twice: {number} {this:?}"));
                own.demand(this.queue == *queue && own.partition_of(this.key) == partition, || {
                    format!("misplaced in partition {partition} of {queue}: {number} {this:?}")
                });
                for &earlier in log[..index].iter().filter(|earlier| **earlier > number) {
                    let that = &sent[earlier];
                    let is_first = matches!(this.answer, Answer::ConfirmedAt(at) if at < that.at);
                    own.demand(!is_first && this.at != that.at, || {
                        format!("overtaken: {number} {this:?} by {earlier} {that:?}")
                    });
                }
            }
        }
    }
    for (number, this) in sent.iter().enumerate().filter(|(_, it)| it.queue != super::definitions::DELETED) {
        let is_stored = stored.contains(&number);
        match this.answer {
            Answer::ConfirmedAt(_) => own.demand(is_stored, || format!("lost: {number} {this:?}")),
            Answer::Refused => own.demand(!is_stored, || format!("refused, but stored: {number} {this:?}")),
            Answer::Unknown => {}
        }
        if let Some((.., first)) = this.entry {
            let is_committed = committed.contains(&format!("{MARKER}{first}"));
            own.demand(is_stored || !is_committed, || format!("lost after its commit: {number} {this:?}"));
            own.demand(is_committed || !is_stored, || {
                format!("stored without its commit: {number} {this:?}")
            });
        }
    }
    Ok(logs)
}
