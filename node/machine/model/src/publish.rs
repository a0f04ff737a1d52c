//! Producer sessions and publishing in the reference model.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{OnFull, OpenProducer, Publish};
use quorate_machine::effect::Effect;
use quorate_machine::message::{self, DELAYED, EXPIRES, PRIORITISED};
use quorate_machine::reply::{Outcome, PositionRun, ProducerOpened, Refusal, Reply, Span};
use quorate_machine::tables::EventKind;
use quorate_machine::work::{Kind, Step};

use crate::fields;
use crate::naive::{At, Message, Naive, Producer, Queue, Row, Sub, Together, invalid, take_step};
use crate::partitions::{Placing, Transit};
use crate::workflows::Run;

impl Naive {
    pub(crate) fn open_producer(&mut self, command: &OpenProducer) -> Outcome {
        let ttl_ms = fields::check_open_producer(command)?;
        let namespace = self.space(&command.namespace)?.id;
        let name = command.session.as_str();
        let known = self
            .producers
            .iter()
            .find(|(_, row)| row.namespace == namespace && row.name == name)
            .map(|(id, _)| *id);
        if command.resume > 0 {
            if known != Some(command.resume) {
                return Err(Refusal::UnknownProducer);
            }
            let row = &self.producers[&command.resume];
            if row.holder != command.holder {
                return Err(Refusal::ProducerTaken { epoch: row.epoch });
            }
        }
        let producer = known.unwrap_or_else(|| {
            self.last_producer += 1;
            self.last_producer
        });
        let now_ms = self.now_ms;
        let row = self.producers.entry(producer).or_insert_with(|| Producer {
            namespace,
            name: name.into(),
            ..Producer::default()
        });
        row.holder = command.holder.clone();
        row.epoch += 1;
        row.ttl_ms = ttl_ms;
        row.used_at_ms = now_ms;
        row.look_at_ms = now_ms + row.ttl_ms;
        Ok(Reply::ProducerOpened(ProducerOpened {
            producer,
            epoch: row.epoch,
            last_seq: row.last_seq,
        }))
    }

    pub(crate) fn close_producer(&mut self, producer: u64, epoch: u64) -> Outcome {
        let row = self
            .producers
            .get(&producer)
            .ok_or(Refusal::UnknownProducer)?;
        if row.epoch != epoch {
            return Err(Refusal::ProducerFenced {
                given: epoch,
                current: row.epoch,
            });
        }
        self.producers.remove(&producer);
        self.unswept = true;
        Ok(Reply::Done)
    }

    pub(crate) fn publish(&mut self, command: &Publish) -> Outcome {
        fields::check_messages(&command.lengths, &command.messages)?;
        let messages = split_messages(&command.lengths, &command.messages);
        let queue = self.queue_in_any_partition(&command.namespace, &command.queue)?;
        queue.check_messages(&messages, command.attributes)?;
        let is_validated = [0, command.rule].contains(&queue.settings.rule());
        let queue_id = queue.id;
        let namespace = queue.namespace;
        let without_session = Producer::default();
        let first_seq = if command.producer == 0 {
            1
        } else {
            command.first_seq
        };
        let row = match self.producers.get(&command.producer) {
            _ if command.producer == 0 => &without_session,
            Some(row) if row.namespace != namespace => return Err(Refusal::UnknownProducer),
            Some(row) if row.epoch != command.epoch => {
                return Err(Refusal::ProducerFenced {
                    given: command.epoch,
                    current: row.epoch,
                });
            }
            Some(row) => row,
            None => return Err(Refusal::UnknownProducer),
        };
        if command.acked_seq > row.last_seq {
            return Err(invalid("acked_seq"));
        }
        let acked = row.acked_seq.max(command.acked_seq);
        if first_seq <= acked {
            return Err(Refusal::ReceiptForgotten {
                given: first_seq,
                acked,
            });
        }
        if first_seq > row.last_seq + 1 {
            return Err(Refusal::SequenceGap {
                given: first_seq,
                last: row.last_seq,
            });
        }
        let seqs: Vec<u64> = (first_seq..).take(command.lengths.len()).collect();
        let elsewhere = |seq: &u64| row.receipts.get(seq).is_some_and(|(id, _)| *id != queue_id);
        if seqs.iter().any(elsewhere) {
            return Err(invalid("queue"));
        }

        let new: Vec<Bytes> = (0..seqs.len())
            .filter(|at| !row.receipts.contains_key(&seqs[*at]))
            .map(|at| messages[at].clone())
            .collect();
        if !new.is_empty() && !is_validated {
            return Err(Refusal::Unvalidated(command.queue.clone()));
        }
        let mut placed = self
            .place_in_partitions(&command.namespace, &command.queue, &new)?
            .into_iter();
        let mut without_session = Producer::default();
        let row = self
            .producers
            .get_mut(&command.producer)
            .unwrap_or(&mut without_session);
        let mut positions = Vec::new();
        let mut transit = None;
        for seq in seqs {
            let known = row.receipts.get(&seq).map(|(_, at)| PositionRun {
                first_position: *at,
                count: 1,
                duplicate: true,
            });
            let run = known.unwrap_or_else(|| placed.next().expect("as many as are new"));
            if let Some(sent) = self.transit.span.filter(|_| run.first_position == 0) {
                row.relayed.entry(seq).or_insert(sent);
            }
            transit = Span::join(transit, row.relayed.get(&seq).copied());
            row.receipts.insert(seq, (queue_id, run.first_position));
            row.last_seq = row.last_seq.max(seq);
            positions.push(run);
        }
        row.acked_seq = acked;
        row.used_at_ms = self.now_ms;
        Ok(match transit {
            Some(transit) => Reply::Relaying { positions, transit },
            None => Reply::Published { positions },
        })
    }
}

impl Queue {
    /// Stores messages together, skipping those whose id the queue already has. Returns their
    /// positions.
    pub(crate) fn store_messages(
        &mut self,
        messages: &[Bytes],
        transit: &Transit,
        now_ms: u64,
        told: &mut Option<Vec<Step>>,
        effects: &mut Vec<Effect>,
    ) -> Result<Vec<PositionRun>, Refusal> {
        let is_relayed = matches!(transit.placing, Placing::Arrived | Placing::Passing);
        let known = self.find_duplicates(messages, transit);
        let is_new = |at: &usize| known[*at].is_none();
        let fresh: Vec<u64> = (0..messages.len())
            .filter(is_new)
            .map(|at| messages[at].len() as u64)
            .collect();
        // A relayed message may by itself exceed the queue's byte limit. Admit it anyway, or it
        // would wait forever.
        let is_oversized = |lengths: &[u64]| {
            is_relayed && matches!(lengths, [only] if (1..*only).contains(&self.settings.max_bytes))
        };
        let is_empty = || {
            self.subs
                .values()
                .all(|sub| Self::backlog(&self.messages, sub).0 == 0)
        };
        let drops_nothing = messages.len() == 1 && is_oversized(&fresh);
        let body = |at: usize| {
            message::Message::decode(messages[at].clone())
                .unwrap_or_default()
                .body
                .len() as u64
        };
        if !(is_oversized(&fresh) && (is_empty() || self.settings.on_full() == OnFull::DropOldest))
        {
            self.check_capacity(&fresh, transit.replaces_timer)?;
            self.check_ready_limit(
                &(0..messages.len())
                    .filter(is_new)
                    .map(body)
                    .collect::<Vec<_>>(),
            )?;
        }
        let mut positions = Vec::new();
        for (message, known) in messages.iter().zip(known) {
            let first_position = known.unwrap_or_else(|| self.append(message.clone(), now_ms));
            positions.push(PositionRun {
                first_position,
                count: 1,
                duplicate: known.is_some(),
            });
        }
        let first = positions.first().map_or(0, |run| run.first_position);
        let is_this =
            |step: &Step| (step.kind, step.queue, step.first) == (Kind::Joined, self.id, first);
        let is_joined = !fresh.is_empty() && take_step(told, is_this).is_some();
        self.record_batches(&positions, now_ms, is_joined);
        self.mark_unscanned(told);
        if !fresh.is_empty() && !drops_nothing {
            self.trim_after_publish(told);
            self.drop_oldest(told, effects);
        }
        if !fresh.is_empty() {
            // Apply retention by size and count only. The time 0 disables the age limit, which only
            // ticks enforce.
            self.apply_retention(0, effects);
        }
        Ok(positions)
    }

    /// Marks messages as not yet scanned by a subscription, if the real state machine reports that
    /// it postponed the scan.
    fn mark_unscanned(&mut self, told: &mut Option<Vec<Step>>) {
        let id = self.id;
        let next = self.next_position();
        let is_here =
            |step: &Step| (step.kind, step.queue) == (Kind::Unseen, id) && step.first < next;
        while let Some(step) = take_step(told, is_here) {
            let sub = self.subs.values_mut().find(|sub| sub.id == step.sub);
            let rows = sub.into_iter().flat_map(|sub| sub.rows.iter_mut());
            rows.filter(|row| row.position >= step.first)
                .for_each(|row| row.at = At::Unseen);
        }
    }

    /// Validates messages against the queue's settings.
    pub(crate) fn check_messages(
        &self,
        messages: &[Bytes],
        attributes: u32,
    ) -> Result<(), Refusal> {
        if attributes & PRIORITISED != 0 && !self.settings.priorities {
            return Err(invalid("priority"));
        }
        if self.settings.workflow() {
            fields::require(attributes & DELAYED == 0, "delay_ms")?;
            fields::require(attributes & EXPIRES == 0, "ttl_ms")?;
            for bytes in messages.iter().filter(|_| attributes & message::KEYED != 0) {
                let one = message::Message::decode(bytes.clone()).unwrap_or_default();
                let home = self
                    .partitioning
                    .and_then(|row| quorate_terms::partitions::of_message(&one.key, "", row.count));
                fields::require(
                    home.is_none() || one.partition.is_none() || one.partition == home,
                    "partition",
                )?;
            }
        }
        if self.settings.retain.latest_per_key && messages.iter().any(has_no_key) {
            return Err(invalid("key"));
        }
        Ok(())
    }

    /// A subscription's backlog, in messages and bytes.
    fn backlog(messages: &[Message], sub: &Sub) -> (u64, u64) {
        let left = || sub.open().filter(|row| row.at != At::Done);
        let bytes = |row: &Row| {
            messages[(row.position - 1 - sub.before) as usize]
                .bytes
                .len() as u64
        };
        (
            left().count() as u64,
            left().filter(|row| row.at != At::Unseen).map(bytes).sum(),
        )
    }

    /// Rejects messages that exceed the queue's limits, or that would be dropped at once.
    fn check_capacity(&self, fresh: &[u64], replaces_timer: bool) -> Result<(), Refusal> {
        let (max_length, max_bytes) = self.total_limits();
        if fresh.is_empty() {
            return Ok(());
        }
        self.pressure.clone().map_or(Ok(()), Err)?;
        let sizes = || {
            self.subs
                .values()
                .map(|sub| Self::backlog(&self.messages, sub))
        };
        let longest = sizes()
            .map(|(length, _)| length)
            .max()
            .filter(|_| !replaces_timer)
            .unwrap_or(0);
        let biggest = sizes().map(|(_, bytes)| bytes).max().unwrap_or(0);
        let count = fresh.len() as u64;
        if self.settings.on_full() == OnFull::DropOldest {
            let more = fresh.iter().copied().max().unwrap_or(0);
            if max_bytes > 0 && more > max_bytes {
                return Err(Refusal::QueueFull {
                    what: "bytes",
                    holds: biggest,
                    more,
                    limit: max_bytes,
                });
            }
        } else {
            for (what, holds, more, limit) in [
                ("messages", longest, count, max_length),
                ("bytes", biggest, fresh.iter().sum(), max_bytes),
            ] {
                if limit > 0 && holds + more > limit {
                    return Err(Refusal::QueueFull {
                        what,
                        holds,
                        more,
                        limit,
                    });
                }
            }
        }
        for (name, sub) in self.subs.iter().filter(|_| !replaces_timer) {
            let holds = Self::backlog(&self.messages, sub).0;
            let limit = sub.settings.max_lag;
            if limit > 0 && holds + count > limit && sub.settings.on_lag() != OnFull::DropOldest {
                return Err(Refusal::LagReached {
                    subscription: name.clone(),
                    holds,
                    more: count,
                    limit,
                });
            }
        }
        Ok(())
    }

    /// Drops the oldest messages of each subscription that exceeds a limit.
    fn drop_oldest(&mut self, told: &mut Option<Vec<Step>>, effects: &mut Vec<Effect>) {
        let mut dropped: BTreeMap<u32, u64> = BTreeMap::new();
        let queue = self.id;
        let tail = self.next_position();
        let is_of_this =
            |step: &Step| step.kind == Kind::Dropped && step.queue == queue && step.first == tail;
        while let Some(step) = take_step(told, is_of_this) {
            dropped.insert(step.sub, step.end);
        }
        let (max_length, max_bytes) = self.total_limits();
        let drops = self.settings.on_full() == OnFull::DropOldest;
        for sub in self.subs.values_mut() {
            let max_lag = sub.settings.max_lag;
            let drops_lag = max_lag > 0 && sub.settings.on_lag() == OnFull::DropOldest;
            for _ in 0..dropped.get(&sub.id).copied().unwrap_or(u64::MAX) {
                let (length, bytes) = Self::backlog(&self.messages, sub);
                let queue_is_full =
                    max_length > 0 && length > max_length || max_bytes > 0 && bytes > max_bytes;
                let has_too_much = drops && queue_is_full || drops_lag && length > max_lag;
                let oldest = sub
                    .open()
                    .find(|row| !matches!(row.at, At::Done | At::Unseen))
                    .map(|row| row.position);
                let Some(oldest) = oldest.filter(|_| has_too_much) else {
                    break;
                };
                sub.drop_message(oldest, effects);
            }
        }
    }

    /// Whether the message at `position` is still stored for a subscription that has not scanned it
    /// yet. Retention may delete a batch without waiting for such scans.
    pub(crate) fn keeps_unscanned(&self, position: u64) -> bool {
        let mut batches = self
            .batches
            .iter()
            .filter(|batch| (batch.first..batch.end).contains(&position));
        batches.any(|batch| self.settings.retain.until_done || self.is_within_bounds(batch))
    }

    /// The position of the last message with this id, if some subscription is not done with it.
    pub(crate) fn find_id(&self, id: &str) -> Option<u64> {
        let last = self
            .positions()
            .rev()
            .find(|at| self.message(*at).content.id == id)?;
        let stays = self.keeps_unscanned(last);
        let is_left = |at: At| at != At::Done && (at != At::Unseen || stays);
        self.subs
            .values()
            .any(|sub| is_left(sub.row(last).at))
            .then_some(last)
    }

    /// For each message, the position of an earlier one with the same id, in the queue or in this
    /// publish.
    fn find_duplicates(&self, messages: &[Bytes], transit: &Transit) -> Vec<Option<u64>> {
        let mut known: Vec<Option<u64>> = Vec::new();
        let mut new: Vec<String> = Vec::new();
        for bytes in messages {
            let message::Message {
                mut id, headers, ..
            } = message::Message::decode(bytes.clone()).unwrap_or_default();
            let is_marked = headers
                .iter()
                .any(|it| ["quorate-event", "quorate-timeout"].contains(&&*it.name));
            if transit.allows_duplicates
                || transit.is_joining && is_marked && id.starts_with("event/")
            {
                id.clear();
            }
            let with_these = new
                .iter()
                .position(|one| *one == id)
                .map(|at| self.next_given() + at as u64);
            let at = with_these
                .or_else(|| self.find_id(&id))
                .or_else(|| self.find_run(&id))
                .filter(|_| !id.is_empty());
            if at.is_none() {
                new.push(id);
            }
            known.push(at);
        }
        known
    }

    /// Groups the messages of a publish into stored batches. A duplicate message ends a batch. If
    /// `open` is set, the first messages extend the previous batch.
    fn record_batches(&mut self, positions: &[PositionRun], published_at_ms: u64, mut open: bool) {
        for run in positions {
            let first = run.first_position;
            match self.batches.last_mut() {
                Some(last) if open && !run.duplicate => last.end = first + 1,
                _ if !run.duplicate => {
                    let end = first + 1;
                    self.batches.push(Together {
                        first,
                        end,
                        published_at_ms,
                        is_past: false,
                    });
                }
                _ => {}
            }
            open = !run.duplicate;
        }
    }

    /// Adds placeholders for positions that may have been issued before a data loss.
    fn skip_lost_positions(&mut self) {
        while self.next_position() < self.next_given() {
            let published_at_ms = 0;
            let due_ms = 0;
            let ttl_ms = 0;
            let bytes = Bytes::new();
            let content = message::Message::default();
            let expiry_is_ahead = false;
            let is_lost = true;
            let lost = Message {
                published_at_ms,
                bytes,
                content,
                due_ms,
                ttl_ms,
                expiry_is_ahead,
                is_lost,
                was_forwarded: false,
                limited_bytes: 0,
                priority: 0,
            };
            self.subs.values_mut().for_each(|sub| sub.add_row(&lost));
            self.messages.push(lost);
        }
    }

    /// Appends a message to the queue, and returns its position. Subscriptions scan the message at
    /// once, except those that are still scanning older messages.
    fn append(&mut self, bytes: Bytes, now_ms: u64) -> u64 {
        let content = message::Message::decode(bytes.clone()).unwrap_or_default();
        let is_run = self.settings.workflow();
        let due_ms = match is_run {
            true => now_ms,
            false => now_ms
                .saturating_add(content.delay_ms)
                .max(content.deliver_at_ms),
        };
        let ttl_ms = if content.ttl_ms == 0 || is_run {
            self.settings.ttl_ms
        } else {
            content.ttl_ms
        };
        let expiry_is_ahead = ttl_ms > 0;
        let published_at_ms = now_ms;
        let is_lost = false;
        let is_limited = self.declared.options.ready_limit.is_some() && self.settings.max_bytes > 0;
        let message = Message {
            priority: content.priority * u32::from(self.settings.priorities),
            limited_bytes: if is_limited {
                content.body.len() as u64
            } else {
                0
            },
            published_at_ms,
            bytes,
            content,
            due_ms,
            ttl_ms,
            expiry_is_ahead,
            is_lost,
            was_forwarded: false,
        };
        self.skip_lost_positions();
        for sub in self.subs.values_mut() {
            let is_behind = sub.is_behind();
            sub.statuses.remove(&message.content.id);
            sub.add_row(&message);
            if !is_behind {
                sub.scan_message(&message, sub.before + sub.rows.len() as u64, true, now_ms);
            }
        }
        let position = self.next_position();
        if is_run {
            let id = match message.content.id.as_str() {
                "" => format!("@{}.{position}", self.partitioning.map_or(0, |row| row.own)),
                id => id.into(),
            };
            self.runs
                .insert(position, Run::new(id, &message.content, now_ms));
        }
        self.messages.push(message);
        self.trace(position, EventKind::Published);
        position
    }
}

/// Splits a publish's concatenated messages.
pub(crate) fn split_messages(lengths: &[u32], messages: &Bytes) -> Vec<Bytes> {
    let mut rest = messages.clone();
    lengths
        .iter()
        .map(|length| rest.split_to(*length as usize))
        .collect()
}

fn has_no_key(bytes: &Bytes) -> bool {
    message::Message::decode(bytes.clone())
        .unwrap_or_default()
        .key
        .is_empty()
}
