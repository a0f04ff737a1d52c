//! Dead-letter exchanges.

use std::collections::BTreeSet;

use quorate_machine::command::DeadLetter;
use quorate_machine::limits::{CLASS_HEADERS_MAX, DEATH_RECORDS_MAX, ROUTING_KEY_BYTES_MAX};
use quorate_machine::message::{Header, Message};
use quorate_machine::tables::Blocked;

use crate::exchanges::matchable_headers;
use crate::forward::CopyResult;
use crate::given_up::Unsent;
use crate::naive::{self, Naive};
use crate::namespaces::parts;

const DEATH: &str = "quorate-death";
const KEY: &str = "quorate-routing-key";
const EXCHANGE: &str = "quorate-exchange";

impl naive::Message {
    /// The message's content, without any dead-letter history headers that a client supplied.
    pub(crate) fn content_with_trusted_history(&self) -> Message {
        let mut content = self.content.clone();
        content
            .headers
            .retain(|header| self.was_forwarded || header.name != DEATH);
        content
    }
}

/// Removes the headers with this name, and returns their values.
fn take_headers(message: &mut Message, name: &str) -> Vec<String> {
    let taken = message.headers.extract_if(.., |header| header.name == name);
    taken
        .map(|header| String::from_utf8_lossy(&header.value).into())
        .collect()
}

/// The queues in which the message was dead-lettered since its last rejection.
fn queues_since_rejection(deaths: &[String]) -> Vec<&str> {
    let recent = deaths
        .iter()
        .take_while(|death| death.lines().nth(1) != Some("parked"));
    recent.filter_map(|death| death.lines().next()).collect()
}

/// A dead letter's routing class: its routing keys, and its values for the headers in `names`. Dead
/// letters of one class are routed alike.
pub(crate) fn routing_class(copy: &Message, names: &[String]) -> String {
    let values = |name: &String| {
        let own = Vec::from_iter(
            matchable_headers(copy, true)
                .into_iter()
                .filter(|(one, _)| *one == name.as_bytes()),
        );
        (
            own.is_empty(),
            BTreeSet::from_iter(own.into_iter().flat_map(|(_, value)| value)),
        )
    };
    format!(
        "{:?} {:?}",
        copy.routing_keys(),
        Vec::from_iter(names.iter().map(values))
    )
}

impl Naive {
    /// Builds the dead letter, with its updated history headers. Also returns the queues that the
    /// dead letter must skip to avoid a cycle.
    fn build_dead_letter(
        &self,
        one: &Unsent,
        to: &DeadLetter,
    ) -> Result<(Message, Vec<String>), &'static str> {
        let from = &one.source;
        let mut copy = Message {
            id: String::new(),
            delay_ms: 0,
            deliver_at_ms: 0,
            ttl_ms: 0,
            ..one.copy.clone().unwrap_or_default()
        };
        let exchange = take_headers(&mut copy, EXCHANGE)
            .into_iter()
            .next()
            .unwrap_or_default();
        let mut keys = take_headers(&mut copy, KEY);
        let mut deaths = take_headers(&mut copy, DEATH);
        if keys.is_empty() {
            keys.push(
                if exchange.is_empty() {
                    from
                } else {
                    &copy.subject
                }
                .clone(),
            );
        }
        let was_rejected = copy.headers.contains(&Header {
            name: "forwarded-on".into(),
            value: "parked".into(),
        });
        if one.from.2.as_word() != "parked"
            && !was_rejected
            && queues_since_rejection(&deaths).contains(&from.as_str())
        {
            return Err("it came from there");
        }
        let head = format!("{from}\n{}\n", one.from.2.as_word());
        let first = format!(
            "{head}0\n{}\n{}\n{exchange}\n{}",
            deaths.len(),
            self.now_ms,
            keys[0]
        );
        let before = deaths
            .extract_if(.., |death| death.starts_with(&head))
            .next()
            .unwrap_or(first);
        let (count, rest) = before[head.len()..].split_once('\n').expect("a count");
        deaths.insert(
            0,
            format!(
                "{head}{}\n{rest}",
                count.parse::<u64>().expect("a count") + 1
            ),
        );
        let visited: Vec<String> = queues_since_rejection(&deaths)
            .into_iter()
            .map(str::to_owned)
            .collect();
        if self.has_outboxes && visited.len() <= DEATH_RECORDS_MAX {
            deaths.truncate(DEATH_RECORDS_MAX);
        }
        if deaths.len() > DEATH_RECORDS_MAX {
            return Err("it came through too many queues");
        }
        let mut keys = to.routing_key.clone().map_or(keys, |key| vec![key]);
        for key in keys.iter_mut().filter(|_| self.has_outboxes) {
            key.truncate(key.floor_char_boundary(ROUTING_KEY_BYTES_MAX));
        }
        for (name, values) in [
            (EXCHANGE, vec![to.exchange.clone()]),
            (KEY, keys),
            (DEATH, deaths),
        ] {
            copy.headers.extend(values.into_iter().map(|value| Header {
                name: name.into(),
                value: value.into(),
            }));
        }
        Ok((copy, visited))
    }

    pub(crate) fn send_dead_letter(
        &mut self,
        one: &Unsent,
        to: &DeadLetter,
        owners: &[u64],
    ) -> CopyResult {
        let (copy, visited) = match self.build_dead_letter(one, to) {
            Ok(prepared) => prepared,
            Err(why) => return CopyResult::Dropped(why),
        };
        let namespace = parts(&one.to).0;
        let is_here = self
            .space(namespace)
            .is_ok_and(|space| space.id == one.namespace);
        let exists = to.exchange.is_empty()
            || self
                .topology(namespace)
                .is_ok_and(|all| all.exchanges.contains_key(&to.exchange));
        let reached = self.reached_queues(namespace, &copy, true);
        if !is_here || !exists || reached.is_empty() && !self.has_outboxes {
            return CopyResult::Blocked(Blocked::Unroutable);
        }
        let mut stopped = self.reached_queues(namespace, &copy, false);
        stopped.retain(|queue| self.has_outboxes && !reached.contains(queue));
        let source = self.queues.values().find(|queue| queue.id == one.from.0);
        let is_lossy =
            source.is_some_and(|queue| queue.declared.is_at_most_once()) && !one.has_waited;
        if reached.is_empty() && stopped.is_empty() && is_lossy {
            return CopyResult::Dropped("it cannot be routed");
        }
        let is_permitted = |model: &Self, queue: &String| {
            let entry = if to.exchange.is_empty() {
                queue
            } else {
                &to.exchange
            };
            owners.iter().any(|owner| {
                model.exchange_owner_may_forward(*owner, namespace, &one.source, entry)
            })
        };
        let why = match reached.iter().all(|queue| is_permitted(self, queue)) {
            _ if reached.is_empty() => Blocked::Unroutable,
            true => Blocked::Unspecified,
            false => Blocked::NotPermitted,
        };
        if let Some(sent) = self
            .has_outboxes
            .then(|| self.wait_result_if_blocked(one, &copy, why))
            .flatten()
        {
            return sent;
        }
        let copy = [self.with_exchange_delay(namespace, copy)];
        let mut result = CopyResult::Queued;
        for (is_stopped, queues) in [(false, reached), (true, stopped)] {
            let is_behind = self
                .outbox_of(&one.copy_for_routed_queue("", &[]))
                .is_some();
            let mut copies_left = if is_behind {
                0
            } else {
                self.copies_per_entry_max()
            };
            for queue in queues {
                let routed = Unsent {
                    is_stopped,
                    ..one.copy_for_routed_queue(&queue, &copy)
                };
                let sent = if !is_stopped && !is_permitted(self, &queue) {
                    CopyResult::Blocked(Blocked::NotPermitted)
                } else if visited.contains(&queue) {
                    CopyResult::Dropped("it came from there")
                } else if !self.has_outboxes {
                    self.store_or_drop(one, &queue, &copy[0])
                } else if copies_left == 0 {
                    self.move_to_outbox(routed, Blocked::Unspecified);
                    CopyResult::Queued
                } else {
                    copies_left -= 1;
                    self.retry_routed_copy(&routed)
                };
                if sent != CopyResult::Queued {
                    result = sent
                        .failure_reason()
                        .or_else(|| result.failure_reason())
                        .map_or(CopyResult::Stored, CopyResult::Dropped);
                }
            }
        }
        result
    }

    /// Finds an existing outbox for a dead letter, and returns its routing class. A routing class
    /// is a group of dead letters with the same routing keys and the same values for some headers.
    /// Only classes that compare more headers than the dead letter's current class are considered.
    /// If several have an outbox, the class that compares the fewest headers is chosen.
    pub(crate) fn existing_outbox_class(&self, one: &Unsent, copy: &Message) -> Option<String> {
        let names = &self
            .queues
            .values()
            .find(|queue| queue.id == one.from.0)?
            .class_headers;
        let all = (0..=names.len()).map(|count| routing_class(copy, &names[..count]));
        let mut finer = Vec::from_iter(
            all.rev()
                .take_while(|class| one.class.as_ref() != Some(class)),
        );
        finer.retain(|class| {
            self.outbox_of(&Unsent {
                class: Some(class.clone()),
                ..one.clone()
            })
            .is_some()
        });
        finer.pop()
    }

    /// Decides whether a dead letter must wait, and in which outbox. Returns `None` if it need not
    /// wait. `why` is the reason that it cannot be delivered. Unless that reason blocks all dead
    /// letters, it waits in a separate outbox for dead letters that are routed alike.
    fn wait_result_if_blocked(
        &mut self,
        one: &Unsent,
        copy: &Message,
        why: Blocked,
    ) -> Option<CopyResult> {
        let namespace = parts(&one.to).0;
        let name = copy.exchange().to_string();
        let leads_on = self.topology(namespace).is_ok_and(|all| {
            all.bindings
                .iter()
                .any(|(binding, _)| binding.source == name)
                || all
                    .exchanges
                    .get(&name)
                    .is_some_and(|(exchange, _)| !exchange.alternate.is_empty())
        });
        let is_own = match why {
            Blocked::Unspecified => false,
            _ => name.is_empty() || why == Blocked::Unroutable && leads_on,
        };
        let mut class = self.existing_outbox_class(one, copy);
        let named = self.routing_header_names(namespace, copy);
        if let Some(queue) = self
            .queues
            .values_mut()
            .find(|queue| queue.id == one.from.0)
            && is_own
            && class.is_none()
        {
            let new = Vec::from_iter(
                named
                    .into_iter()
                    .filter(|name| !queue.class_headers.contains(name)),
            );
            queue.class_headers.extend(new);
            queue.class_headers.truncate(CLASS_HEADERS_MAX);
            class = Some(routing_class(copy, &queue.class_headers));
        }
        if let Some(class) = class.filter(|class| one.class.as_ref() != Some(class)) {
            return Some(CopyResult::WaitsWithClass(why, class));
        }
        (why != Blocked::Unspecified).then_some(CopyResult::Blocked(why))
    }
}
