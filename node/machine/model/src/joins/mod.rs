//! Fan-ins and events in the reference model. Each fan-in or event is stored as one KV record in a
//! single partition, called its home.

mod publish;
mod record;
mod removal;
mod untimed;

use prost::Message as _;
use quorate_machine::command::{Cargo, Join, JoinKind, JoinOutcome, Put, Reschedule};
use quorate_machine::limits::{DELAY_MS_MAX, JOIN_RETRY_MS, JOIN_TIMER_MARGIN_MS};
use quorate_machine::message::{Message, attributes};
use quorate_machine::reply::{Placed, Refusal, Transacted};
use quorate_terms::joins::{
    CHILDREN_MAX, EVENT_BYTES_MAX, EVENT_HEADER, KEPT_MS, NO_EVENT, TIMEOUT_HEADER,
};
use quorate_terms::partitions::bind;
use serde_json::{Value, json};

use self::publish::{decode, with_header};
use self::record::{Record, text};
use crate::fields::{self, is_queue_name, require};
use crate::naive::{Naive, invalid};
use crate::namespaces::{parts, path};
use crate::partitions::{Parcel, Placing, Way, partition, plain};

const REJECTED: &str = "$rejected-steps";

/// The partition that stores the state of a fan-in or event, with context for applying a change to
/// that state.
struct Home {
    /// The partition's name, as `namespace@partition`.
    namespace: String,
    /// Whether this change to a fan-in or event was already confirmed to the client. A confirmed
    /// change can no longer be rejected.
    is_accepted: bool,
    /// Whether the same transaction both waits for the event and signals it.
    is_paired: bool,
    published: Option<Placed>,
}

impl Home {
    fn new(namespace: &str, is_accepted: bool) -> Self {
        Self {
            namespace: bind(plain(namespace), partition(namespace)),
            is_accepted,
            is_paired: false,
            published: None,
        }
    }
}

pub(crate) fn validate(join: &Join) -> Result<(), Refusal> {
    require((0..4).contains(&join.kind), "kind")?;
    fields::check_key(&join.key)?;
    require(!join.removes, "removes")?;
    require(join.timeout_ms <= DELAY_MS_MAX, "timeout_ms")?;
    require(join.event.len() <= EVENT_BYTES_MAX, "event")?;
    let is_fan_in = matches!(join.kind(), JoinKind::Child | JoinKind::Timeout);
    require(
        join.key
            .starts_with(if is_fan_in { "fan-in/" } else { "event/" }),
        "key",
    )?;
    require(!is_fan_in || (1..=CHILDREN_MAX).contains(&join.of), "of")?;
    require(!is_fan_in || join.index < join.of, "index")?;
    if join.kind() == JoinKind::Signal {
        return require(join.queue.is_empty() && join.message.is_empty(), "message");
    }
    require(is_queue_name(&join.queue), "queue")?;
    let message = decode(join.message.clone());
    let is_timer = message.id == join.key && message.delay_ms == 0 && message.deliver_at_ms == 0;
    require(join.kind() != JoinKind::Wait || is_timer, "message")
}

/// Why a `Join` conflicts with the stored fan-in or event, if it does. `record` is `None` if the KV
/// key holds some other value.
fn find_conflict(join: &Join, record: Option<&Record>) -> Option<String> {
    let is_fan_in = matches!(join.kind(), JoinKind::Child | JoinKind::Timeout);
    let problem = match record.filter(|record| record.children().is_some() == is_fan_in) {
        None => "holds a value that is no record of this step; use another name".into(),
        Some(record)
            if record
                .children()
                .is_some_and(|children| children["of"] != join.of) =>
        {
            format!(
                "was started with another number of children than {}",
                join.of
            )
        }
        Some(record) if join.kind() == JoinKind::Wait && record.kind != "early" => {
            "has had a waiter already; use another name, or delete that key".into()
        }
        Some(_) => return None,
    };
    Some(format!("{:?} {problem}", join.key))
}

impl Naive {
    /// Applies a transaction's change to a fan-in or event. If another partition stores the fan-in
    /// or event, relays the change there instead.
    pub(crate) fn apply_or_relay_join(
        &mut self,
        namespace: &str,
        join: &Join,
        all: &[Join],
        nth: u32,
        done: &mut Transacted,
    ) -> Result<(), Refusal> {
        let mut home = Home::new(namespace, false);
        let kinds = Vec::from_iter(all.iter().filter(|it| it.key == join.key).map(Join::kind));
        home.is_paired = kinds.contains(&JoinKind::Wait) && kinds.contains(&JoinKind::Signal);
        let (outcome, version) = match self
            .read_matching_record(&home, join)
            .map_err(|_| invalid("step"))?
        {
            None if join.home != partition(namespace) => {
                (JoinOutcome::Relayed, self.relay_join(&home, join)?)
            }
            record => self.apply_step(&mut home, join, record)?,
        };
        done.published
            .extend(home.published.map(|placed| Placed { nth, ..placed }));
        done.versions.push(version);
        done.outcomes.push(outcome.into());
        Ok(())
    }

    /// Applies a change to a fan-in or event, after another partition has relayed the change here.
    pub(crate) fn receive_join(&mut self, namespace: &str, join: &Join) -> Result<(), Refusal> {
        if join.removes {
            return self.receive_removal(namespace, join);
        }
        let mut home = Home::new(namespace, true);
        let reason = match self.read_matching_record(&home, join) {
            Ok(record) => {
                return self
                    .atomically(|own| own.apply_step(&mut home, join, record))
                    .map(drop);
            }
            Err(reason) => reason,
        };
        if join.kind() == JoinKind::Wait {
            let message = Message {
                id: String::new(),
                delay_ms: join.timeout_ms,
                ..decode(join.message.clone())
            };
            self.publish_join_message(
                &mut home,
                &join.queue,
                &with_header(message, TIMEOUT_HEADER, &reason),
            )?;
        }
        let known = self.kv.get(&path(namespace, REJECTED));
        let known: Value = known
            .and_then(|kept| serde_json::from_slice(&kept.value).ok())
            .unwrap_or_default();
        let mut last = known["last"].as_array().cloned().unwrap_or_default();
        last.push(json!({ "key": join.key, "queue": join.queue, "reason": reason }));
        let count = known["count"].as_u64().unwrap_or(0) + 1;
        let value = record::render_json(
            &json!({ "count": count, "last": last[last.len().saturating_sub(16)..] }),
        );
        let put = Put {
            key: REJECTED.into(),
            value: value.into(),
            delete: false,
            ttl_ms: KEPT_MS,
        };
        self.put_key(namespace, &put, true, false).map(drop)
    }

    /// The queue's id and purge count, or null if the queue does not exist.
    fn queue_epoch(&self, home: &Home, queue: &str) -> Value {
        json!(
            self.queues
                .get(&path(&home.namespace, queue))
                .map(|queue| [queue.id, queue.purges])
        )
    }

    /// Builds the message to publish when a wait for an event ends. Use it only if the wait's
    /// timeout is not stored as a delayed message. Returns `None` if the target queue was purged or
    /// deleted.
    fn untimed_waiter_message(&self, home: &Home, then: &Value) -> Option<Message> {
        let is_current = then["epoch"].is_null()
            || then["epoch"] == self.queue_epoch(home, text(&then["queue"]));
        is_current.then(|| {
            with_header(
                decode(record::bytes(&then["message"])),
                TIMEOUT_HEADER,
                NO_EVENT,
            )
        })
    }

    /// Reads the stored state of the `Join`'s fan-in or event. Fails with a reason if the `Join`
    /// conflicts with that state.
    fn read_matching_record(&self, home: &Home, join: &Join) -> Result<Option<Record>, String> {
        let Some(kept) = self.kv.get(&path(&home.namespace, &join.key)) else {
            return Ok(None);
        };
        let record = Record::of(kept);
        if record
            .as_ref()
            .is_some_and(|record| record.kind == "relayed")
        {
            return Ok(None);
        }
        find_conflict(join, record.as_ref()).map_or(Ok(record), Err)
    }

    fn relay_join(&mut self, here: &Home, join: &Join) -> Result<u64, Refusal> {
        let own = partition(&here.namespace);
        let way = Way {
            target: join.home,
            ..Way::to_partition_zero(&here.namespace, Cargo::Joins, "")
        };
        self.check_outbox_capacity(&way)?;
        let mut join = join.clone();
        let message = decode(join.message.clone());
        let is_free =
            message.partition.is_none() && message.key.is_empty() && message.id.is_empty();
        if is_free
            && own > 0
            && self
                .queues
                .contains_key(&path(&here.namespace, &join.queue))
        {
            join.message = Message {
                partition: Some(own),
                ..message
            }
            .encode_to_vec()
            .into();
        }
        self.send_parcel(Parcel::new(way, vec![join.encode_to_vec().into()]));
        if own == 0 {
            return Ok(0);
        }
        self.write_record(
            here,
            &join.key,
            &Record::new("relayed", Value::Null),
            join.timeout_ms,
            false,
        )
    }

    fn write_record(
        &mut self,
        home: &Home,
        key: &str,
        record: &Record,
        waits_ms: u64,
        needs_quota: bool,
    ) -> Result<u64, Refusal> {
        let ttl_ms = if record.is_open_fan_in() {
            0
        } else {
            waits_ms + KEPT_MS
        };
        let put = Put {
            key: key.into(),
            value: record.encode(),
            delete: false,
            ttl_ms,
        };
        self.put_key(&home.namespace, &put, true, needs_quota)
    }

    /// Applies a `Join` to the KV record of its fan-in or event. Returns the outcome and the
    /// record's new version.
    fn apply_step(
        &mut self,
        home: &mut Home,
        join: &Join,
        record: Option<Record>,
    ) -> Result<(JoinOutcome, u64), Refusal> {
        let needs_quota = record.is_none() && !home.is_accepted;
        if join.kind() == JoinKind::Timeout && !home.is_accepted && partition(&home.namespace) == 0
        {
            let queue = self.queue_in_any_partition(&home.namespace, &join.queue)?;
            queue.check_messages(
                std::slice::from_ref(&join.message),
                attributes(&decode(join.message.clone())),
            )?;
        }
        let (record, outcome) = match join.kind() {
            JoinKind::Child | JoinKind::Timeout => self.apply_fan_in_step(home, join, record)?,
            JoinKind::Wait | JoinKind::Signal => self.apply_event_step(home, join, record)?,
        };
        let waits_ms = if record.kind.starts_with("waiting") {
            join.timeout_ms
        } else {
            0
        };
        Ok((
            outcome,
            self.write_record(home, &join.key, &record, waits_ms, needs_quota)?,
        ))
    }

    fn apply_fan_in_step(
        &mut self,
        home: &mut Home,
        join: &Join,
        record: Option<Record>,
    ) -> Result<(Record, JoinOutcome), Refusal> {
        let new = json!({ "of": join.of, "remaining": join.of, "done": "", "queue": "" });
        let mut record = record.unwrap_or_else(|| Record::new("fan_in", new));
        if record.kind == "expired_fan_in" {
            return Ok((record, JoinOutcome::Late));
        }
        if join.kind() == JoinKind::Timeout {
            if record.kind == "timed_fan_in" || !record.is_open_fan_in() {
                return Ok((record, JoinOutcome::Duplicate));
            }
            if record.body["queue"] == "" {
                record.body["queue"] = join.queue.clone().into();
            }
            let due_ms = self.now_ms + join.timeout_ms.max(1);
            let timeout = record::continuation(&join.queue, &join.message, due_ms, &home.namespace);
            let body = json!({ "children": record.body, "timeout": timeout });
            return Ok((Record::new("timed_fan_in", body), JoinOutcome::Kept));
        }
        let mut done = record
            .children()
            .map(record::done_flags)
            .unwrap_or_default();
        let was_done = std::mem::replace(&mut done[join.index as usize], true);
        let is_open = done.contains(&false);
        let children = record::children(&done, &join.queue);
        match record.kind == "timed_fan_in" && is_open {
            true => record.body["children"] = children,
            false => record = Record::new("fan_in", children),
        }
        if was_done || is_open {
            return Ok((
                record,
                if was_done {
                    JoinOutcome::Duplicate
                } else {
                    JoinOutcome::Kept
                },
            ));
        }
        self.publish_join_message(home, &join.queue, &decode(join.message.clone()))?;
        Ok((record, JoinOutcome::Delivered))
    }

    fn apply_event_step(
        &mut self,
        home: &mut Home,
        join: &Join,
        record: Option<Record>,
    ) -> Result<(Record, JoinOutcome), Refusal> {
        let Some(record) = record else {
            return self.new_event_record(home, join);
        };
        let mut queue = text(&record.body["queue"]);
        let mut event = join.event.as_str();
        let message = match record.kind.as_str() {
            "early" if join.kind() == JoinKind::Wait => {
                queue = &join.queue;
                event = text(&record.body);
                Some(decode(join.message.clone()))
            }
            "waiting" => self.cancel_timer(home, &record.body, &join.key)?,
            "waiting_without_timer" => self.untimed_waiter_message(home, &record.body),
            "late" => return Ok((record, JoinOutcome::Late)),
            _ => return Ok((record, JoinOutcome::Duplicate)),
        };
        let Some(mut message) = message else {
            return Ok((Record::new("late", event.into()), JoinOutcome::Late));
        };
        message
            .headers
            .retain(|header| header.name != TIMEOUT_HEADER);
        let placing = self.transit.placing;
        if record.kind == "waiting_without_timer" && !home.is_paired {
            home.is_accepted = true;
            self.transit.placing = Placing::Passing;
        }
        self.transit.replaces_timer = record.kind == "waiting";
        let published =
            self.publish_join_message(home, queue, &with_header(message, EVENT_HEADER, event));
        self.transit.replaces_timer = false;
        self.transit.placing = placing;
        published?;
        Ok((
            Record::new("delivered", Value::Null),
            JoinOutcome::Delivered,
        ))
    }

    fn new_event_record(
        &mut self,
        home: &mut Home,
        join: &Join,
    ) -> Result<(Record, JoinOutcome), Refusal> {
        if join.kind() == JoinKind::Signal {
            return Ok((
                Record::new("early", join.event.clone().into()),
                JoinOutcome::Kept,
            ));
        }
        let due_ms = self.now_ms + join.timeout_ms.max(1);
        let (kind, due_ms) = match self.set_timer(home, join) {
            Ok(Some(is_elsewhere)) => ("waiting", if is_elsewhere { due_ms } else { 0 }),
            Ok(None) => ("waiting_without_timer", due_ms),
            Err(_) if home.is_accepted => ("waiting_without_timer", due_ms),
            Err(refusal) => return Err(refusal),
        };
        let mut then = record::continuation(&join.queue, &join.message, due_ms, &home.namespace);
        if let Some(placed) = home.published.as_ref().filter(|_| kind == "waiting") {
            then["timer"] = placed.positions[0].first_position.into();
        }
        if kind != "waiting" && !self.queue_epoch(home, &join.queue).is_null() {
            then["epoch"] = self.queue_epoch(home, &join.queue);
        }
        Ok((Record::new(kind, then), JoinOutcome::Kept))
    }

    /// Times out the first fan-in or event whose deadline is `time_ms`.
    pub(crate) fn time_out_join(&mut self, time_ms: u64) {
        let due = self
            .kv
            .iter()
            .filter(|(_, kept)| kept.join_due_ms() == Some(time_ms));
        let order = |path: &String| {
            (
                self.space(parts(path).0).map_or(0, |space| space.id),
                parts(path).1.to_owned(),
            )
        };
        let Some((path, kept)) = due.min_by_key(|(path, _)| order(path)) else {
            return;
        };
        let Some(record) = Record::of(kept) else {
            return;
        };
        let key = parts(path).1.to_owned();
        let mut home = Home::new(parts(path).0, true);
        let placing = std::mem::replace(&mut self.transit.placing, Placing::Passing);
        let done = self
            .time_out(&mut home, &key, record)
            .and_then(|it| self.write_record(&home, &key, &it, 0, false));
        self.transit.placing = placing;
        self.wrong = self
            .wrong
            .take()
            .or_else(|| done.err().map(|refusal| format!("a timeout: {refusal}")));
    }

    fn time_out(&mut self, home: &mut Home, key: &str, record: Record) -> Result<Record, Refusal> {
        let mut then = record.stored_continuation().clone();
        let queue = text(&then["queue"]).to_owned();
        let kept = decode(record::bytes(&then["message"]));
        if let Some(children) = record.children() {
            let done = record::done_flags(children);
            let missing = Vec::from_iter(
                (0..done.len())
                    .filter(|index| !done[*index])
                    .map(|it| it.to_string()),
            );
            let listed = [
                &missing[..missing.len().min(10)],
                &["...".to_owned()][..usize::from(missing.len() > 10)],
            ];
            let count = done.len() - missing.len();
            let state = format!(
                "{count} of {} done; missing: {}",
                done.len(),
                listed.concat().join(", ")
            );
            self.publish_join_message(home, &queue, &with_header(kept, TIMEOUT_HEADER, &state))?;
            return Ok(Record::new("expired_fan_in", children.clone()));
        }
        then["due_ms"] = 0.into();
        match if record.kind == "waiting" {
            self.cancel_timer(home, &then, key)
        } else {
            Ok(self.untimed_waiter_message(home, &then))
        } {
            Ok(Some(message)) => self.publish_join_message(home, &queue, &message)?,
            Ok(None) => {}
            Err(_) => then["due_ms"] = (self.now_ms + JOIN_RETRY_MS).into(),
        }
        Ok(Record::new("waiting", then))
    }

    /// An event's timeout is stored as a delayed message. When that message is rescheduled, this
    /// updates the event's record to match. Returns the new due time.
    pub(crate) fn move_timeout(
        &mut self,
        command: &Reschedule,
        id: &str,
        position: u64,
        due_ms: u64,
    ) -> Result<u64, Refusal> {
        let kept = self
            .kv
            .get(&path(&command.namespace, id))
            .filter(|kept| kept.is_join);
        let is_its =
            |it: &Record| it.body["timer"] == position && it.body["queue"] == command.queue;
        let Some(mut record) = kept.and_then(Record::of).filter(is_its) else {
            return Ok(due_ms);
        };
        let is_foreign = record.body["due_ms"] != 0;
        if is_foreign {
            record.body["due_ms"] = due_ms.into();
        }
        self.write_record(
            &Home::new(&command.namespace, true),
            id,
            &record,
            due_ms - self.now_ms,
            false,
        )?;
        Ok(due_ms + u64::from(is_foreign) * JOIN_TIMER_MARGIN_MS)
    }
}
