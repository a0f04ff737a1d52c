//! Consumers.
//!
//! Messages stay in the Rust consumer until the application asks for them. The consumer can then
//! still drop the messages ordered behind a retried one (guarantee P3). The host must not prefetch
//! messages itself. `take` never waits and `wait` never takes, so cancelling a call loses nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::join_all;
use parking_lot::Mutex;
use quorate_client::{Consumer, Delivery, Error, FailedSettle, Outcome, Raw, ReceiveError};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{RwLock, watch};

use super::{Answer, State, empty_reply};
use crate::failure;
use crate::wire::{Big, Incoming, Millis, Reply, Settlement, With as _, duration};

/// A position, a token, and the partition that both refer to.
pub(super) type Lease = (Big, Big, Option<u32>);
/// A held delivery. Extending the lease borrows it, and settling takes it.
type Slot = Arc<RwLock<Option<Delivery<Bytes>>>>;

/// Expired, unsettled deliveries are not pruned until at least this many deliveries are held.
const HELD_MIN: usize = 1024;

pub(super) struct Open {
    consumer: RwLock<Option<Consumer<Bytes, Raw>>>,
    readable: Arc<Readable>,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    by_token: BTreeMap<(Option<u32>, u64), Slot>,
    /// The number of deliveries left after expired ones were last pruned.
    live: usize,
    is_auto_ack: bool,
}

/// Whether the next `take` call may return a message or an error.
struct Readable(watch::Sender<bool>);

impl Readable {
    fn set(&self, readable: bool) {
        self.0
            .send_if_modified(|was| !std::mem::replace(was, readable) && readable);
    }
}

impl Wake for Readable {
    fn wake(self: Arc<Self>) {
        self.set(true);
    }
}

impl Held {
    fn insert(&mut self, delivery: Delivery<Bytes>) {
        self.is_auto_ack = delivery.lease_left() == Duration::MAX;
        if self.is_auto_ack {
            return;
        }
        if self.by_token.len() >= HELD_MIN.max(2 * self.live) {
            let is_live = |it: &Option<Delivery<Bytes>>| {
                it.as_ref().is_some_and(|it| !it.lease_left().is_zero())
            };
            self.by_token
                .retain(|_, slot| slot.try_read().map_or(true, |slot| is_live(&slot)));
            self.live = self.by_token.len();
        }
        self.by_token.insert(
            (delivery.partition(), delivery.token),
            Arc::new(RwLock::new(Some(delivery))),
        );
    }
}

impl Open {
    /// Calls a closure with a delivery that the application holds.
    pub(super) fn with_delivery<R>(
        &self,
        lease: Lease,
        inspect: impl FnOnce(&Delivery<Bytes>) -> R,
    ) -> Result<R, Error> {
        let slot = self.slot(lease)?;
        let delivery = slot.try_read().ok();
        delivery
            .as_ref()
            .and_then(|it| it.as_ref())
            .map(inspect)
            .ok_or_else(|| stale_lease_error(lease))
    }

    pub(super) fn forget(&self, (_, token, partition): Lease) -> Option<Slot> {
        self.held.lock().by_token.remove(&(partition, token.0))
    }

    fn slot(&self, lease: Lease) -> Result<Slot, Error> {
        self.held
            .lock()
            .by_token
            .get(&(lease.2, lease.1.0))
            .cloned()
            .ok_or_else(|| stale_lease_error(lease))
    }

    /// Takes a delivery in order to settle it. `None` if there is nothing left to settle.
    async fn take_for_settle(
        &self,
        lease: Lease,
        outcome: &Outcome,
    ) -> Result<Option<Delivery<Bytes>>, Error> {
        match self.forget(lease) {
            Some(slot) => Ok(slot.write().await.take()),
            None if *outcome == Outcome::Ack && self.held.lock().is_auto_ack => Ok(None),
            None => Err(stale_lease_error(lease)),
        }
    }
}

fn stale_lease_error((position, ..): Lease) -> Error {
    Error::StaleLease {
        position: position.0,
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    id: u64,
    queue: String,
    subscription: Option<String>,
    prefetch: Option<u32>,
    session_timeout_ms: Option<Millis>,
    name: Option<String>,
}

pub(super) async fn open(state: Arc<State>, options: Options) -> Answer {
    let builder = state.client.raw_queue(options.queue).consumer();
    let builder = builder
        .with(options.subscription, |builder, name| {
            builder.subscription(name)
        })
        .with(options.prefetch, |builder, messages| {
            builder.credit(messages)
        })
        .with(options.session_timeout_ms, |builder, timeout| {
            builder.session_timeout(timeout.0)
        })
        .with(options.name, |builder, name| builder.name(name));
    let consumer = RwLock::new(Some(builder.attach().await?));
    let readable = Arc::new(Readable(watch::Sender::new(true)));
    state.consumers.insert(
        options.id,
        Open {
            consumer,
            readable,
            held: Mutex::default(),
        },
    );
    Ok(empty_reply(()))
}

/// Returns up to `limit` buffered messages. The consumer stays usable after `NO_LEADER` or
/// `TIMEOUT`.
pub(super) fn take(state: &State, (id, limit): (u64, usize)) -> Answer {
    let open = state.consumers.get(id)?;
    open.readable.set(false);
    // If the lock is taken, a flush is in progress. Return nothing; the flush wakes the host
    // language when it ends.
    let Ok(mut consumer) = open.consumer.try_write() else {
        return Ok(Reply::of(&[(); 0]));
    };
    let consumer = consumer.as_mut().ok_or(Error::Closed("consumer"))?;
    let waker = Waker::from(open.readable.clone());
    let Poll::Ready(first) = consumer.poll_next_unpin(&mut Context::from_waker(&waker)) else {
        return Ok(Reply::of(&[(); 0]));
    };
    waker.wake();
    let first = first.ok_or(Error::Closed("consumer"))?;
    let mut taken = Vec::new();
    for next in std::iter::once(first)
        .chain(std::iter::from_fn(|| consumer.try_next()))
        .take(limit.max(1))
    {
        taken.push(match next {
            Err(ReceiveError::Undecodable(broken)) => broken.take(),
            other => other?,
        });
    }
    let mut data = Vec::with_capacity(taken.iter().map(|delivery| delivery.value.len()).sum());
    let messages: Vec<_> = taken
        .iter()
        .map(|delivery| Incoming::of(delivery, &mut data))
        .collect();
    let reply = Reply::with(&messages, data);
    let mut held = open.held.lock();
    for mut delivery in taken {
        delivery.value = Bytes::new(); // the host has its own copy
        held.insert(delivery);
    }
    Ok(reply)
}

/// Waits until `take` may have something to return.
pub(super) async fn wait(state: Arc<State>, id: u64) -> Answer {
    let mut readable = state.consumers.get(id)?.readable.0.subscribe();
    readable
        .wait_for(|readable| *readable)
        .await
        .map(|_| empty_reply(()))
        .map_err(|_| Error::Closed("consumer"))
}

/// Settles the leases and waits for the server's confirmation. Replies with those that failed.
pub(super) async fn settle(
    state: Arc<State>,
    (id, leases, how): (u64, Vec<Lease>, Settlement),
) -> Answer {
    let open = &state.consumers.get(id)?;
    let outcome = &Outcome::from(how);
    let one = |lease: Lease| async move {
        let result = match open.take_for_settle(lease, outcome).await {
            Ok(Some(delivery)) => delivery.settle(outcome.clone()).await,
            other => other.map(drop),
        };
        result.err().map(|error| (lease, error))
    };
    Ok(failures_reply(
        join_all(leases.into_iter().map(one))
            .await
            .into_iter()
            .flatten(),
    ))
}

/// Acknowledges the leases without waiting for the server. Replies with the failures so far;
/// `flush` and `close` report later ones.
pub(super) async fn ack_later(state: Arc<State>, (id, leases): (u64, Vec<Lease>)) -> Answer {
    let open = state.consumers.get(id)?;
    let mut failed = Vec::new();
    for lease in leases {
        match open.take_for_settle(lease, &Outcome::Ack).await {
            Ok(delivery) => delivery.into_iter().for_each(Delivery::ack_later),
            Err(error) => failed.push((lease, error)),
        }
    }
    Ok(failures_reply(failed))
}

pub(super) async fn extend(
    state: Arc<State>,
    (id, lease, by): (u64, Lease, Option<Millis>),
) -> Answer {
    let delivery = state.consumers.get(id)?.slot(lease)?.read_owned().await;
    delivery
        .as_ref()
        .ok_or_else(|| stale_lease_error(lease))?
        .extend(duration(by))
        .await
        .map(empty_reply)
}

/// Waits until every settle so far is confirmed. Replies with the failures.
pub(super) async fn flush(state: Arc<State>, id: u64) -> Answer {
    struct WakeOnDrop<'a>(&'a Readable);

    impl Drop for WakeOnDrop<'_> {
        fn drop(&mut self) {
            self.0.set(true);
        }
    }

    let open = state.consumers.get(id)?;
    let _wake = WakeOnDrop(&open.readable);
    let consumer = open.consumer.read().await;
    consumer
        .as_ref()
        .ok_or(Error::Closed("consumer"))?
        .settled()
        .await
        .map(late_failures)
}

/// Flushes, and releases the messages that are not settled. Replies with the failures.
pub(super) async fn close(state: Arc<State>, id: u64) -> Answer {
    let Some(open) = state.consumers.remove(id) else {
        return Ok(failures_reply([]));
    };
    open.readable.set(true);
    let consumer = open
        .consumer
        .write()
        .await
        .take()
        .ok_or(Error::Closed("consumer"))?;
    let failed = consumer.settled().await.unwrap_or_default();
    match consumer.detach().await {
        Err(error) if failed.is_empty() && !matches!(error, Error::Closed(_)) => Err(error),
        _ => Ok(late_failures(failed)),
    }
}

/// Describes failed background settles. The Rust consumer does not report their partitions.
fn late_failures(failed: Vec<FailedSettle>) -> Reply {
    failures_reply(
        failed
            .into_iter()
            .map(|it| ((Big(it.position), Big(it.token), None), it.error)),
    )
}

fn failures_reply(failed: impl IntoIterator<Item = (Lease, Error)>) -> Reply {
    let describe = |((position, token, partition), error): (Lease, Error)| {
        let error = failure::error_json(&error);
        json!({ "position": position, "token": token, "partition": partition, "error": error })
    };
    Reply::of(&failed.into_iter().map(describe).collect::<Value>())
}
