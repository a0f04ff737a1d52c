//! The producer session that makes a client's transactions idempotent.
//!
//! Each transaction has a unique sequence number. After an attempt gets no response, the session is
//! reopened, which fences requests still in flight. The retry then either returns the result of the
//! first attempt or is the only one applied.

mod arrival;
mod stream;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, OptionFuture, Shared};
use parking_lot::Mutex;
use quorate_proto::v1;
use quorate_simpoint::{Bug, planted};
use quorate_terms::limits::TRANSACTIONS_UNACKED_MAX;
use tokio::sync::{Mutex as AsyncMutex, Notify};
use tokio::time::Instant;
use tonic::Status;

use crate::calls::Caller;
use crate::connect::Channel;
use crate::error::{Error, Reason};
use crate::random::Random;
use crate::router::{ATTEMPT_FIRST, Link};
use crate::status::{Verdict, classify, in_transit_error};
use arrival::Wait;

/// Idle time after which the session expires, in milliseconds; longer than any caller retries.
const TTL_MS: u64 = 10 * 60 * 1000;
/// How far a new sequence number may be ahead of the oldest in flight. It stays slightly below the
/// number of transactions that the cluster remembers for deduplication.
const SPAN_MAX: u64 = TRANSACTIONS_UNACKED_MAX - 96;
/// Maximum times to open the session in one attempt. Several may be needed, because a concurrent
/// transaction of this client can reopen the session and so fence this one.
const OPENINGS_MAX: usize = 4;
/// First attempt timeout for a transaction that may publish to another partition; longer than the
/// server's 2 s wait for the relay. Timing out earlier would reopen the session and fence all its
/// other transactions.
const ATTEMPT_RELAYED: Duration = Duration::from_millis(2500);

/// The session that deduplicates transactions. Opened on first use.
#[derive(Default)]
pub(crate) struct Session {
    open: AsyncMutex<Option<Open>>,
    numbers: Mutex<Numbers>,
    freed: Notify,
    /// Notified when a transaction has to wait for a sequence number.
    crowded: Notify,
    commits: stream::Commits,
    /// A separate stream for transactions that never wait for a relay to another partition.
    /// Responses on a stream arrive in order, so on a shared stream the waiting transactions would
    /// delay these.
    prompt_commits: stream::Commits,
}

#[derive(Clone)]
struct Open {
    producer: u64,
    epoch: u64,
    name: String,
    holder: Bytes,
}

impl Open {
    fn ids(&self) -> (u64, u64) {
        (self.producer, self.epoch)
    }
}

#[derive(Default)]
struct Numbers {
    last: u64,
    /// Sequence numbers of the transactions that may still be retried.
    in_flight: BTreeSet<u64>,
}

/// A sequence number that counts as in flight until dropped.
struct Number<'a> {
    seq: u64,
    session: &'a Session,
}

impl Drop for Number<'_> {
    fn drop(&mut self) {
        self.session.numbers.lock().in_flight.remove(&self.seq);
        self.session.freed.notify_waiters();
    }
}

/// A committed transaction may wait for its messages to reach a partition that is down or full. It
/// stops waiting when this future resolves.
pub(crate) type ArrivalCutoff = Shared<BoxFuture<'static, ()>>;

/// What is known of a transaction's attempts.
#[derive(Default)]
struct Attempts {
    /// Producer id and epoch of the last attempt that got no response.
    unanswered: Option<(u64, u64)>,
    /// The state machine rejected the last attempt, and earlier ones are fenced, so nothing was
    /// applied.
    refused: bool,
    /// The session has expired, so the outcome of an earlier attempt is lost.
    forgotten: bool,
    /// An attempt has committed, but not all its messages have reached their partitions.
    in_transit: bool,
}

/// A transaction with its sequence number.
struct Numbered<'a> {
    request: &'a v1::TransactRequest,
    seq: u64,
    wait: Wait,
    attempts: Mutex<Attempts>,
}

impl Session {
    /// Commits a transaction at most once.
    pub(crate) async fn transact(
        &self,
        calls: &Caller,
        request: &v1::TransactRequest,
        cutoff: Option<&ArrivalCutoff>,
    ) -> Result<v1::TransactResponse, Error> {
        let deadline = calls.deadline();
        let number = match tokio::time::timeout_at(deadline, self.next_number()).await {
            Ok(number) => number,
            Err(_) => {
                let last = "blocked by an earlier transaction that is still in flight".into();
                return Err(Error::OutOfTime {
                    waited: calls.timeout,
                    last,
                });
            }
        };
        let wait = Wait::of(request);
        let transaction = Numbered {
            request,
            seq: number.seq,
            wait,
            attempts: Mutex::default(),
        };
        let has_messages = !request.publish.is_empty() || !request.joins.is_empty();
        let may_relay = wait != Wait::Never && calls.bound_partition().is_some() && has_messages;
        let attempt_timeout = if may_relay {
            ATTEMPT_RELAYED
        } else {
            ATTEMPT_FIRST
        };
        let done = self
            .call(calls, &transaction, deadline, attempt_timeout)
            .await?;
        if !done.in_transit || matches!(wait, Wait::Never | Wait::UnlessBlocked) {
            return Ok(done);
        }
        // Send the committed transaction again, only to wait for its relay to other partitions. The
        // server deduplicates it by sequence number.
        transaction.attempts.lock().in_transit = true;
        let arrived = tokio::select! {
            biased;
            Some(()) = OptionFuture::from(cutoff.cloned()) => Err(None),
            result = Box::pin(self.call(calls, &transaction, deadline, ATTEMPT_RELAYED)) => result.map_err(Some),
            () = self.wait_until_blocking(number.seq) => Err(None),
        };
        match arrived {
            Err(error) if wait == Wait::Required => Err(arrival::not_arrived_error(error)),
            Ok(_) | Err(_) => Ok(done),
        }
    }

    /// Resolves when the transaction `seq` blocks new ones: the next sequence number would be more
    /// than `SPAN_MAX` ahead of it.
    async fn wait_until_blocking(&self, seq: u64) {
        loop {
            let crowded = self.crowded.notified();
            if self.numbers.lock().last + 1 - seq >= SPAN_MAX {
                return;
            }
            crowded.await;
        }
    }

    async fn call(
        &self,
        calls: &Caller,
        transaction: &Numbered<'_>,
        deadline: Instant,
        attempt_timeout: Duration,
    ) -> Result<v1::TransactResponse, Error> {
        let attempts = &transaction.attempts;
        let attempt = |channel, link| self.attempt(channel, link, calls, transaction);
        match calls
            .router
            .call_with_link(deadline, attempt_timeout, attempt)
            .await
        {
            Ok(led) => Ok(led.value),
            Err(failed) if attempts.lock().in_transit => Err(failed.error.unknown()),
            Err(failed) if attempts.lock().refused => Err(*failed.error),
            Err(_) if attempts.lock().forgotten => {
                let cause =
                    Error::Protocol("the session ended before the result was received".into());
                Err(cause.unknown())
            }
            Err(failed) => Err(failed.into_write_error()),
        }
    }

    /// Assigns the next sequence number, waiting while it would be too far ahead of the oldest in
    /// flight.
    async fn next_number(&self) -> Number<'_> {
        loop {
            let freed = self.freed.notified();
            {
                let mut numbers = self.numbers.lock();
                let first = numbers
                    .in_flight
                    .first()
                    .copied()
                    .unwrap_or(numbers.last + 1);
                if numbers.last + 1 - first < SPAN_MAX {
                    numbers.last += 1;
                    let seq = numbers.last;
                    numbers.in_flight.insert(seq);
                    return Number { seq, session: self };
                }
            }
            self.crowded.notify_waiters();
            freed.await;
        }
    }

    async fn attempt(
        &self,
        channel: Channel,
        link: Link,
        calls: &Caller,
        transaction: &Numbered<'_>,
    ) -> Result<v1::TransactResponse, Status> {
        let Numbered {
            request,
            seq,
            wait,
            ref attempts,
        } = *transaction;
        let before = attempts.lock().unanswered;
        let anew = planted(Bug::ClientTransactsAnew) && before.is_some();
        let seq = if anew {
            self.next_number().await.seq
        } else {
            seq
        };
        let is_committed = attempts.lock().in_transit;
        // Reopen the session to fence an unanswered attempt, unless the transaction is known to be
        // committed.
        let mut unusable = before.filter(|_| !is_committed);
        let arrival = wait.arrival(is_committed).into();
        let commits = if wait == Wait::Never {
            &self.prompt_commits
        } else {
            &self.commits
        };
        for _ in 0..OPENINGS_MAX {
            let (producer, epoch) = self
                .ensure_open(&channel, calls, unusable, before.is_some())
                .await?;
            if before.is_some_and(|(before, _)| before != producer) {
                attempts.lock().forgotten = true;
                return Err(Status::failed_precondition(
                    "the producer session was replaced",
                ));
            }
            let oldest = self.numbers.lock().in_flight.first().copied();
            let acked_seq = oldest.unwrap_or(seq) - 1;
            let request = || v1::TransactRequest {
                producer,
                epoch,
                seq,
                acked_seq,
                arrival,
                ..request.clone()
            };
            attempts.lock().unanswered = Some((producer, epoch));
            let sent = match is_committed {
                // Wait for the relay in a unary call: the commit stream answers in order, so
                // waiting there would delay other transactions.
                true => Box::pin(stream::send_unary(&channel, request())).await,
                false => commits.send(&channel, &link, request).await,
            };
            let status = match sent {
                Ok(response) => return Ok(response),
                // An older server waits for the relay even if asked not to. A worker only needs to
                // know that the transaction is committed.
                Err(status) if wait == Wait::Never && in_transit_error(&status).is_some() => {
                    return Ok(v1::TransactResponse {
                        in_transit: true,
                        ..Default::default()
                    });
                }
                Err(status) => status,
            };
            match classify(&status) {
                Verdict::Retry { .. } => {
                    attempts.lock().in_transit |= in_transit_error(&status).is_some();
                    return Err(status);
                }
                Verdict::Redirect { .. } => {
                    attempts.lock().unanswered = before;
                    return Err(status);
                }
                Verdict::Final(error) => {
                    let mut attempts = attempts.lock();
                    attempts.unanswered = before;
                    match error.reason() {
                        Some(Reason::ProducerFenced | Reason::UnknownProducer) => {
                            unusable = Some((producer, epoch));
                        }
                        Some(reason) if is_rejected_before_dedup(reason) => return Err(status),
                        _ => {
                            attempts.refused = true;
                            return Err(status);
                        }
                    }
                }
            }
        }
        Err(Status::unavailable(
            "the producer session was reopened too many times",
        ))
    }

    /// Opens the session if needed, and returns its producer id and epoch. If the current id and
    /// epoch equal `unusable`, the session is reopened first. An expired session is replaced by a
    /// new one, unless `keep` is set; the call then fails.
    async fn ensure_open(
        &self,
        channel: &Channel,
        calls: &Caller,
        unusable: Option<(u64, u64)>,
        keep: bool,
    ) -> Result<(u64, u64), Status> {
        let mut open = self.open.lock().await;
        if let Some(known) = open.as_ref().filter(|known| unusable != Some(known.ids())) {
            return Ok(known.ids());
        }
        if let Some(known) = open.clone() {
            match open_or_resume(channel, calls, &known).await {
                Ok(now) => return Ok(open.insert(now).ids()),
                Err(status) if !is_session_ended(&status) => return Err(status),
                Err(status) => {
                    *open = None;
                    if keep {
                        return Err(status);
                    }
                }
            }
        }
        let random = calls.router.random();
        let name = format!(
            "transactions-{}",
            random_bytes(random)
                .map(|byte| format!("{byte:02x}"))
                .concat()
        );
        let holder = Bytes::copy_from_slice(&random_bytes(random));
        let now = open_or_resume(
            channel,
            calls,
            &Open {
                producer: 0,
                epoch: 0,
                name,
                holder,
            },
        )
        .await?;
        Ok(open.insert(now).ids())
    }
}

async fn open_or_resume(channel: &Channel, calls: &Caller, known: &Open) -> Result<Open, Status> {
    let request = v1::OpenProducer {
        namespace: calls.namespace(),
        session: known.name.clone(),
        ttl_ms: TTL_MS,
        holder: known.holder.clone(),
        resume: known.producer,
        queue: String::new(),
    };
    let opened = Box::pin(stream::grpc_client(channel).open(request))
        .await?
        .into_inner();
    Ok(Open {
        producer: opened.producer,
        epoch: opened.epoch,
        ..known.clone()
    })
}

/// Whether the server rejects a request for `reason` before it checks for duplicates. After such a
/// rejection, an earlier attempt may still have been applied.
fn is_rejected_before_dedup(reason: &Reason) -> bool {
    matches!(
        reason,
        Reason::NoSpace
            | Reason::WrongShard
            | Reason::UnknownNamespace
            | Reason::Unauthenticated
            | Reason::PermissionDenied
    )
}

fn is_session_ended(status: &Status) -> bool {
    matches!(classify(status), Verdict::Final(error) if error.reason() == Some(&Reason::UnknownProducer))
}

fn random_bytes(random: &dyn Random) -> [u8; 16] {
    let mut bytes = [0; 16];
    random.fill(&mut bytes);
    bytes
}
