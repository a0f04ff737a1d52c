//! Starts and ends consumer sessions, and sets their credit.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use amq_protocol::protocol::basic::Consume;
use amq_protocol::types::ShortString;
use quorate_client::{Outcome, Reason};
use quorate_terms::limits::{CONSUMER_LABEL_BYTES_MAX, CREDIT_MAX};
use tokio::time::Instant;
use tokio::time::timeout;

use super::{Consumers, Source, State};
use crate::declare::{Arguments, Consuming};
use crate::exception::{ACCESS_REFUSED, NOT_ALLOWED, PRECONDITION_FAILED, Result};
use crate::limits::OUTAGE_WAIT;
use crate::limits::{CONSUMERS_MAX, NO_ACK_PREFETCH, PREFETCH_BYTES};
use crate::message::REPLY_TO;
use crate::wire::table::string;

impl Consumers {
    /// Handles `basic.consume`: starts a consumer on the queue, and returns its tag.
    pub(crate) async fn consume(
        &mut self,
        queue: &str,
        consume: &Consume,
        arguments: &Arguments,
    ) -> Result<ShortString> {
        let tag = if consume.consumer_tag.is_empty() {
            self.shared.unique_name("amq.ctag-").into()
        } else {
            consume.consumer_tag.clone()
        };
        if self.find_by_tag(&tag).is_some() {
            return Err(NOT_ALLOWED.with(format!("attempt to reuse consumer tag '{tag}'")));
        }
        let declared = self
            .shared
            .queue_via(&self.shared.vhost.first_partition(), queue)
            .await?;
        let rules = Consuming::of(&declared, arguments)?;
        let state = State::Consuming {
            tag: tag.clone(),
            no_ack: consume.no_ack,
            prefetch: self.prefetch,
        };
        let is_for_replies = consume.queue.as_str() == REPLY_TO;
        let id = self
            .attach(
                queue,
                None,
                state,
                rules,
                consume.exclusive || is_for_replies,
            )
            .await?;
        self.replies = is_for_replies.then_some(id).or(self.replies);
        Ok(tag)
    }

    /// Attaches a consumer session to the queue, and returns its id in `sources`.
    pub(super) async fn attach(
        &mut self,
        queue: &str,
        partition: Option<u32>,
        state: State,
        rules: Consuming,
        is_exclusive: bool,
    ) -> Result<u64> {
        let vhost = &self.shared.vhost;
        let share = Arc::clone(&self.shared.consumers).try_acquire_owned();
        let share = share.map_err(|_| {
            PRECONDITION_FAILED.with(format!(
                "a connection has at most {CONSUMERS_MAX} consumers"
            ))
        })?;
        let credit = state.credit(self.global_prefetch).unwrap_or(1);
        let builder = vhost
            .client_of(partition)
            .raw_queue(queue)
            .consumer()
            .credit(credit);
        let discards = vhost.has_current_format() && rules.discards_rejects();
        let builder = if discards {
            builder.discard_parked()
        } else {
            builder
        };
        let builder = builder
            .priority(rules.priority)
            .buffer_limit(self.shared.memory.clone());
        let (builder, mut name) = match &state {
            State::Consuming { tag, .. } => {
                let builder = builder.until_deleted();
                (
                    if is_exclusive {
                        builder.exclusive()
                    } else {
                        builder
                    },
                    format!("amqp {tag}"),
                )
            }
            _ => (
                builder.passive(),
                self.shared.unique_name("amqp basic.get "),
            ),
        };
        name.truncate(name.floor_char_boundary(CONSUMER_LABEL_BYTES_MAX));
        let session = match builder
            .name(&name)
            .credit_bytes(PREFETCH_BYTES)
            .attach()
            .await
        {
            Err(error) if error.reason() == Some(&Reason::InUse) => {
                return Err(ACCESS_REFUSED.with(format!(
                    "{} in exclusive use",
                    vhost.describe("queue", queue)
                )));
            }
            attached => vhost.check(attached)?,
        };
        self.last_source += 1;
        let source = Source {
            session,
            queue: queue.into(),
            partition,
            name,
            refresh: (Instant::now(), None),
            discards,
            is_limited: matches!(state, State::Consuming { no_ack: false, .. }),
            is_paused: false,
            state,
            rules,
            held: 0,
            is_dirty: false,
            is_stuck: false,
            _share: share,
        };
        self.sources.insert(self.last_source, source);
        Ok(self.last_source)
    }

    fn find_by_tag(&mut self, wanted: &ShortString) -> Option<&mut Source> {
        self.sources
            .values_mut()
            .find(|source| matches!(&source.state, State::Consuming { tag, .. } if tag == wanted))
    }

    pub(crate) async fn cancel(&mut self, tag: &ShortString) {
        let Some(source) = self.find_by_tag(tag) else {
            return;
        };
        source.state = State::Cancelled;
        if source.held > 0 {
            source.session.set_credit(0);
            source.release_untaken();
            let _ = timeout(source.wait_limit(), source.session.retire()).await;
        }
        self.await_settles().await;
    }

    /// Detaches the sessions of cancelled consumers and of `basic.get`, once they hold no
    /// deliveries. A `basic.get` session with `lingers` set ends only on a timer tick.
    pub(crate) fn end_finished_sessions(&mut self, is_tick: bool) {
        let is_over = |_: &u64, source: &mut Source| match source.state {
            State::Consuming { .. } => false,
            State::Polling { lingers: true } if !is_tick => false,
            _ => source.held == 0,
        };
        for (_, source) in self.sources.extract_if(.., is_over) {
            self.detaching.spawn(source.detach());
        }
        while let Some(detached) = self.detaching.try_join_next() {
            self.has_dropped_settles |= !matches!(detached, Ok(true));
        }
    }

    /// Requeues everything that is unacknowledged.
    pub(crate) async fn close(&mut self) {
        // Acknowledge the `no-ack` deliveries that count as sent. If the whole connection is
        // closing, those are the ones that the socket writer has taken. If only the channel is
        // closing, all count, because the client still receives the buffered frames.
        let written = if self.shared.closing.is_cancelled() {
            self.shared.outbox.taken_bytes()
        } else {
            u64::MAX - 1
        };
        self.acknowledge_written(written);
        self.roll_back();
        // Withdraw the credit first, or each requeue would lease a further message.
        let requeues = |source: &&Source| source.held > 0 && source.rules.counts_requeues;
        self.sources
            .values()
            .filter(requeues)
            .for_each(|source| source.session.set_credit(0));
        let mut seen = BTreeSet::new();
        for held in std::mem::take(&mut self.unacked).into_values() {
            // A quorum queue counts a failed attempt for every unacknowledged delivery. Other
            // queues count a failed attempt only for the consumer's oldest delivery, since the
            // client had probably not started to process the rest.
            match self.sources.get(&held.source).filter(|source| {
                source.rules.counts_requeues && (seen.insert(held.source) || source.rules.is_quorum)
            }) {
                Some(source) => held.delivery.settle_later(
                    source
                        .rules
                        .retry_outcome()
                        .because("its channel was closed"),
                ),
                None => held.delivery.leave(),
            }
        }
        self.unwritten
            .drain(..)
            .for_each(|(_, held)| held.delivery.leave());
        for source in std::mem::take(&mut self.sources).into_values() {
            self.detaching.spawn(source.detach());
        }
        self.await_settles().await;
    }

    pub(crate) fn set_prefetch(&mut self, count: u16, is_global: bool) {
        // As in RabbitMQ, setting a per-consumer prefetch removes the channel-wide limit.
        (self.prefetch, self.global_prefetch) = if is_global {
            (self.prefetch, count)
        } else {
            (count, 0)
        };
        // RabbitMQ applies a new prefetch only to new consumers. Celery (`py-amqp`) expects brokers
        // other than RabbitMQ to apply the prefetch to existing consumers too.
        if !is_global && self.shared.peer.inner().get("product") == Some(&string("py-amqp")) {
            for source in self.sources.values_mut() {
                if let State::Consuming { prefetch, .. } = &mut source.state {
                    *prefetch = count;
                }
            }
        }
        self.sources
            .values_mut()
            .for_each(|source| source.restore_credit(self.global_prefetch));
    }
}

impl State {
    /// The credit for a consumer's session, or `None` unless the state is `Consuming`.
    pub(super) fn credit(&self, global_prefetch: u16) -> Option<u32> {
        let Self::Consuming {
            no_ack, prefetch, ..
        } = *self
        else {
            return None;
        };
        let limit = [prefetch, global_prefetch]
            .into_iter()
            .filter(|limit| *limit > 0)
            .min();
        Some(if no_ack {
            NO_ACK_PREFETCH
        } else {
            limit.map_or(CREDIT_MAX, u32::from)
        })
    }
}

impl Source {
    pub(super) fn restore_credit(&mut self, global_prefetch: u16) {
        self.is_paused = false;
        self.state
            .credit(global_prefetch)
            .inspect(|credit| self.session.set_credit(*credit));
    }

    /// Returns to the queue the prefetched messages that were not yet sent to the client.
    pub(super) fn release_untaken(&mut self) {
        while let Some(Ok(delivery)) = self.session.try_next() {
            delivery.settle_later(Outcome::release());
            self.is_dirty = true;
        }
    }

    /// How long to wait for the session. If the queue is partitioned, one partition may be down
    /// while the others work, and must not block the channel.
    fn wait_limit(&self) -> Duration {
        match (self.session.partitions(), self.is_stuck) {
            (0, _) => Duration::MAX,
            (_, false) => OUTAGE_WAIT,
            (_, true) => OUTAGE_WAIT / 20,
        }
    }

    /// Returns whether the session's settles were applied in time. Each refusal is reported once.
    pub(super) async fn await_settles(&mut self) -> bool {
        if !self.is_dirty {
            return true;
        }
        let settled = timeout(self.wait_limit(), self.session.settled()).await;
        self.is_stuck = settled.is_err();
        self.is_dirty = self.is_stuck;
        settled.is_ok_and(|failures| failures.unwrap_or_default().is_empty())
    }

    /// Ends the session, and returns whether its settles were applied. In a partition that is down,
    /// the session expires instead.
    async fn detach(mut self) -> bool {
        if self.is_dirty {
            self.session.set_credit(0);
        }
        let is_applied = self.await_settles().await;
        drop(timeout(self.wait_limit(), self.session.detach()).await);
        is_applied
    }
}
