//! Dead-letter exchanges.

use quorate_machine::command::DeadLetter;
use quorate_machine::limits::DEATH_RECORDS_MAX;
use quorate_machine::message::{Header, Message};

use crate::given_up::Unsent;
use crate::naive::{self, Naive};
use crate::namespaces::{parts, path};

const DEATH: &str = "quorate-death";
const KEY: &str = "quorate-routing-key";
const EXCHANGE: &str = "quorate-exchange";

impl naive::Message {
    /// Only a history that the cluster wrote counts.
    pub(crate) fn with_history(&self) -> Message {
        let mut content = self.content.clone();
        content.headers.retain(|header| self.was_forwarded || header.name != DEATH);
        content
    }
}

/// Removes the headers of a name, and returns their values.
fn take(message: &mut Message, name: &str) -> Vec<String> {
    let taken = message.headers.extract_if(.., |header| header.name == name);
    taken.map(|header| String::from_utf8_lossy(&header.value).into()).collect()
}

/// The queues of the deaths since the last rejection.
fn unrejected(deaths: &[String]) -> Vec<&str> {
    let recent = deaths.iter().take_while(|death| death.lines().nth(1) != Some("parked"));
    recent.filter_map(|death| death.lines().next()).collect()
}

impl Naive {
    pub(crate) fn dead_letter(&mut self, one: &Unsent, to: &DeadLetter) -> Option<&'static str> {
        let (namespace, (owner, from)) = (parts(&one.to).0, &one.owner);
        let mut copy =
            Message { id: String::new(), delay_ms: 0, deliver_at_ms: 0, ttl_ms: 0, ..one.copy.clone()? };
        let exchange = take(&mut copy, EXCHANGE).into_iter().next().unwrap_or_default();
        let (mut keys, mut deaths) = (take(&mut copy, KEY), take(&mut copy, DEATH));
        if keys.is_empty() {
            keys.push(if exchange.is_empty() { from } else { &copy.subject }.clone());
        }
        let was_rejected =
            copy.headers.contains(&Header { name: "forwarded-on".into(), value: "parked".into() });
        if one.from.2.as_word() != "parked" && !was_rejected && unrejected(&deaths).contains(&from.as_str()) {
            return Some("it came from there");
        }
        let head = format!("{from}\n{}\n", one.from.2.as_word());
        let first = format!("{head}0\n{}\n{}\n{exchange}\n{}", deaths.len(), self.now_ms, keys[0]);
        let before = deaths.extract_if(.., |death| death.starts_with(&head)).next().unwrap_or(first);
        let (count, rest) = before[head.len()..].split_once('\n').expect("a count");
        deaths.insert(0, format!("{head}{}\n{rest}", count.parse::<u64>().expect("a count") + 1));
        if deaths.len() > DEATH_RECORDS_MAX {
            return Some("it came through too many queues");
        }
        let keys = to.routing_key.clone().map_or(keys, |key| vec![key]);
        for (name, values) in [(EXCHANGE, vec![to.exchange.clone()]), (KEY, keys), (DEATH, deaths.clone())] {
            copy.headers
                .extend(values.into_iter().map(|value| Header { name: name.into(), value: value.into() }));
        }

        let reached = self.reached(namespace, &copy);
        let mut problem = reached.is_empty().then_some("it cannot be routed");
        for queue in reached {
            if !self.may_pass(
                *owner,
                namespace,
                from,
                if to.exchange.is_empty() { &queue } else { &to.exchange },
            ) {
                problem = Some("the rule's owner lacks permission");
            } else if unrejected(&deaths).contains(&queue.as_str()) {
                problem = Some("it came from there");
            } else if let Ok(placed) = self.deliver((namespace, &queue), std::slice::from_ref(&copy)) {
                self.queues.get_mut(&path(namespace, &queue))?.messages.last_mut()?.was_forwarded |=
                    !placed[0].duplicate;
            } else {
                problem = Some("a queue rejected it");
            }
        }
        problem
    }
}
