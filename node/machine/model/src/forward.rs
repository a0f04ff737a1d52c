//! Forward rules (dead-lettering) in the reference model.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{Forward, ForwardOn};
use quorate_machine::message::{self, Header};
use quorate_machine::reply::Refusal;
use quorate_machine::tables::{Blocked, EventKind};
use quorate_machine::work::Kind;

use crate::event::Event;
use crate::fields::{is_queue_name, require};
use crate::given_up::{GivenUp, Unsent};
use crate::naive::{Message, Naive, Queue, Sub, take_step};
use crate::namespaces::{parts, path};
use crate::partitions::{Placing, Source};

/// The most queues that a message is forwarded through.
const HOPS_MAX: usize = 8;

/// The result of one attempt to forward or dead-letter a copy of a message.
#[derive(Clone, PartialEq)]
pub(crate) enum CopyResult {
    Stored,
    /// The copy was moved to the outboxes of its target queues.
    Queued,
    Blocked(Blocked),
    /// The dead letter must wait in an outbox shared by dead letters that are routed alike. The
    /// string identifies that group.
    WaitsWithClass(Blocked, String),
    Dropped(&'static str),
}

impl CopyResult {
    pub(crate) fn failure_reason(&self) -> Option<&'static str> {
        match self {
            Self::Stored | Self::Queued => None,
            Self::Blocked(why) => Some(why.as_reason()),
            Self::WaitsWithClass(..) => Some(Blocked::Unroutable.as_reason()),
            Self::Dropped(why) => Some(why),
        }
    }
}

/// Validates the forward rules of one of this queue's subscriptions.
pub(crate) fn check(rules: &Forward, queue: &str) -> Result<(), Refusal> {
    require(
        rules.queues().all(|to| is_queue_name(to) && to != queue),
        "forward",
    )
}

impl Sub {
    /// Records that a message triggered a forward rule or dead-lettering, along with the message's
    /// current delivery state.
    pub(crate) fn trigger_forward(&mut self, position: u64, on: ForwardOn) {
        if self.forward.to(on).is_empty() && !self.dead_letters {
            return;
        }
        let row = self.row(position);
        let reason = row
            .failures
            .last()
            .map_or_else(String::new, |failure| failure.reason.clone());
        let forward_headers = [
            ("forwarded-on", on.as_word().to_owned()),
            ("forwarded-from", self.names.0.clone()),
            ("forwarded-subscription", self.names.1.clone()),
            ("forwarded-position", position.to_string()),
            ("forwarded-attempt", row.attempt.to_string()),
            ("forwarded-deaths", row.deaths.to_string()),
            ("forwarded-reason", reason),
        ];
        let header = |(name, value): (&str, String)| Header {
            name: name.into(),
            value: value.into(),
        };
        self.given_up.push(GivenUp {
            position,
            on,
            forward_headers: forward_headers.map(header).to_vec(),
        });
    }
}

/// Builds the forwarded copy of a message. `None` if it would loop, or has passed through too many
/// queues.
fn build_forwarded_copy(
    stored: &Message,
    mut forward_headers: Vec<Header>,
    from: &str,
    to: &str,
    is_first_version: bool,
) -> Option<message::Message> {
    let of = &stored.content;
    let has_history = stored.was_forwarded || is_first_version;
    let before = of
        .headers
        .iter()
        .find(|header| has_history && header.name == "forwarded-through");
    let before = before.map_or_else(String::new, |header| {
        String::from_utf8_lossy(&header.value).into()
    });
    let mut through: Vec<&str> = before.split(',').filter(|name| !name.is_empty()).collect();
    let from = &*from.replace(',', "\t");
    let to = &*to.replace(',', "\t");
    if !through.contains(&from) {
        through.push(from);
    }
    if through.contains(&to) || through.len() > HOPS_MAX {
        return None;
    }
    forward_headers.push(Header {
        name: "forwarded-id".into(),
        value: of.id.clone().into(),
    });
    forward_headers.push(Header {
        name: "forwarded-through".into(),
        value: through.join(",").into(),
    });
    let is_replaced = |header: &Header| {
        forward_headers.iter().any(|new| new.name == header.name)
            || is_first_version && header.name.starts_with("forwarded-")
    };
    let own: Vec<Header> = of
        .headers
        .iter()
        .filter(|header| !is_replaced(header))
        .cloned()
        .collect();
    let headers = own
        .into_iter()
        .chain(
            forward_headers
                .into_iter()
                .filter(|header| !header.value.is_empty()),
        )
        .collect();
    Some(message::Message {
        key: of.key.clone(),
        subject: of.subject.clone(),
        headers,
        body: of.body.clone(),
        content_type: of.content_type.clone(),
        priority: of.priority,
        ..message::Message::default()
    })
}

impl Naive {
    /// Rejects forward rules whose target queue does not exist or has a schema.
    pub(crate) fn check_forward_targets(
        &self,
        namespace: &str,
        rules: &Forward,
    ) -> Result<(), Refusal> {
        // Skip the check for a queue definition relayed from partition 0. Only partition 0 has all
        // the target queues, and it has checked them already.
        let is_checked = self.transit.placing != Placing::Arrived;
        for to in rules.queues().filter(|_| is_checked) {
            let target = self.queues.get(&path(namespace, to));
            let target = target.ok_or_else(|| Refusal::UnknownQueue(to.into()))?;
            require(target.settings.rule() == 0, "forward")?;
        }
        Ok(())
    }

    /// Whether the queue is the target of a forward rule, and so cannot get a schema.
    pub(crate) fn is_forward_target(&self, namespace: &str, name: &str) -> bool {
        let target = path(namespace, name);
        let neighbours = self
            .queues
            .iter()
            .filter(|(place, _)| parts(place).0 == parts(&target).0);
        let mut subs = neighbours.flat_map(|(_, queue)| queue.subs.values());
        self.transit.placing != Placing::Arrived
            && subs.any(|sub| sub.forward.queues().any(|to| to == name))
    }

    /// Creates pending copies of the messages that just triggered a forward rule or dead-lettering.
    pub(crate) fn collect_copies_to_forward(&mut self) {
        for (place, queue) in &mut self.queues {
            let namespace = parts(place).0;
            for sub in queue.subs.values_mut() {
                for GivenUp {
                    position,
                    on,
                    forward_headers,
                } in std::mem::take(&mut sub.given_up)
                {
                    let message = &queue.messages[(position - 1 - queue.before) as usize];
                    let to = sub.forward.to(on);
                    let dead_letter = queue
                        .declared
                        .options
                        .dead_letter
                        .clone()
                        .filter(|_| to.is_empty());
                    let first_version_copy = build_forwarded_copy(
                        message,
                        forward_headers.clone(),
                        &sub.names.0,
                        to,
                        true,
                    );
                    let (copy, owners, subscription) = match dead_letter {
                        None => (
                            build_forwarded_copy(message, forward_headers, &sub.names.0, to, false),
                            vec![sub.owner],
                            sub.names.1.clone(),
                        ),
                        Some(_) => (
                            Some(message.content_with_trusted_history()),
                            queue.declared.owners.clone(),
                            String::new(),
                        ),
                    };
                    self.given_up.push(Unsent {
                        from: (queue.id, sub.id, on),
                        position,
                        to: path(namespace, to),
                        namespace: queue.namespace,
                        owners,
                        source: sub.names.0.clone(),
                        subscription,
                        bytes: message.bytes.len() as u64,
                        routed: None,
                        only: None,
                        singly: false,
                        class: None,
                        has_waited: false,
                        is_stopped: false,
                        is_purged: false,
                        copy,
                        first_version_copy,
                        dead_letter,
                    });
                }
            }
        }
    }

    /// Forwards pending copies of messages, after a Raft entry's commands. Forwards as many as the
    /// real state machine reports, or all of them if the model runs alone.
    pub(crate) fn forward_all(&mut self) {
        self.enqueue_copies_to_forward();
        self.forwarded.clear();
        self.set_backpressure(false);
        self.retry_outboxes();
        let is_asked = self.told.is_some();
        let step = take_step(&mut self.told, |step| step.kind == Kind::Forwarded);
        let limit = step.map_or(if is_asked { 0 } else { u64::MAX }, |step| step.end);
        if limit == 0 && !self.unsent.is_empty() {
            self.record_mismatch("nothing was forwarded, and something is to be".into());
        }
        for sent in 0..limit {
            let Some(next) = self.unsent.pop_front() else {
                if is_asked {
                    self.record_mismatch(format!(
                        "{limit} messages were forwarded, and there were {sent}"
                    ));
                }
                break;
            };
            let is_behind = self.has_outboxes && self.outbox_of(&next).is_some();
            match if is_behind {
                CopyResult::Blocked(Blocked::Unspecified)
            } else {
                self.try_send_copy(&next, &next.owners)
            } {
                CopyResult::Blocked(why) if self.has_outboxes => self.move_to_outbox(next, why),
                CopyResult::WaitsWithClass(..) => self.move_to_outbox(next, Blocked::Unspecified),
                sent => self.record_result(&next, &sent),
            }
        }
        for _ in 0..step.map_or(0, |step| step.first) {
            match self.unsent.pop_front() {
                Some(next) => self.move_to_outbox(next, Blocked::Unspecified),
                None => self.record_mismatch("more copies were postponed than there were".into()),
            }
        }
        self.set_backpressure(true);
    }

    /// Sorts the dead letters and forwarded copies that this Raft entry created, and queues them
    /// for forwarding.
    fn enqueue_copies_to_forward(&mut self) {
        let mut given_up = std::mem::take(&mut self.given_up);
        given_up.sort_by_key(|one| (one.from, one.position));
        self.unsent.extend(given_up);
    }

    pub(crate) fn try_send_copy(&mut self, one: &Unsent, owners: &[u64]) -> CopyResult {
        let sent = match &one.dead_letter {
            _ if one.routed.is_some() => self.retry_routed_copy(one),
            Some(to) => self.send_dead_letter(one, to, owners),
            None => self.send_by_forward_rule(one, owners),
        };
        if sent != CopyResult::Queued && !one.is_published() {
            self.forwarded.push((one.from.2, sent.failure_reason()));
        }
        self.queues
            .values_mut()
            .for_each(Queue::remove_unneeded_batches);
        self.collect_copies_to_forward();
        self.enqueue_copies_to_forward();
        sent
    }

    fn send_by_forward_rule(&mut self, one: &Unsent, owners: &[u64]) -> CopyResult {
        let (namespace, to) = parts(&one.to);
        if !owners
            .iter()
            .any(|owner| self.may_forward(*owner, namespace, &one.source, to))
        {
            return CopyResult::Blocked(Blocked::NotPermitted);
        }
        let target = self
            .queues
            .get(&one.to)
            .filter(|queue| queue.namespace == one.namespace);
        // If this partition lacks the target queue, relay the copy to partition 0. Do so even if
        // the current Raft entry has deleted the source queue.
        let has_source = self.queues_at_start.contains(&one.from.0);
        let passes = has_source && self.must_relay_to_partition_zero(namespace, to);
        if target.is_none() && !passes {
            return CopyResult::Blocked(Blocked::NoQueue);
        }
        let copy = if self.is_first_version {
            &one.first_version_copy
        } else {
            &one.copy
        };
        let Some(mut copy) = copy.clone() else {
            return CopyResult::Dropped("it came from there");
        };
        if target.is_some_and(|queue| !queue.settings.priorities) {
            copy.priority = 0;
        }
        let bytes = [Bytes::from(copy.encode_to_vec())];
        let stored = self.with_source(Source::Rule, |own| match passes {
            true => own.relay_to_partition_zero(namespace, to, &bytes),
            false => own.publish_to(namespace, to, &bytes, 0),
        });
        match stored {
            Ok(_) => CopyResult::Stored,
            Err(Refusal::Invalid { .. }) => CopyResult::Blocked(Blocked::Unsuitable),
            Err(_) => CopyResult::Blocked(Blocked::Full),
        }
    }

    /// Counts and traces the final result of forwarding a copy.
    pub(crate) fn record_result(&mut self, one: &Unsent, sent: &CopyResult) {
        if *sent == CopyResult::Queued {
            return;
        }
        let (queue, sub, _) = one.from;
        let problem = sent.failure_reason();
        let to = one.dead_letter.as_ref().map_or_else(
            || parts(&one.to).1.to_owned(),
            |to| format!("exchange {:?}", to.exchange),
        );
        let mut subs = self
            .queues
            .values_mut()
            .flat_map(|queue| queue.subs.values_mut());
        let Some(sub) = subs.find(|row| (row.queue, row.id) == (queue, sub)) else {
            return;
        };
        let (kind, reason) = match problem {
            None => (EventKind::Forwarded, to),
            Some(problem) => (EventKind::NotForwarded, format!("{to}: {problem}")),
        };
        sub.counts.forwarded += u64::from(problem.is_none());
        sub.counts.not_forwarded += u64::from(problem.is_some());
        sub.traced.push(Event {
            reason,
            ..Event::without_lease(one.position, kind)
        });
    }
}
