//! Checks that a cron schedule never publishes twice for the same due time, despite leader changes
//! and edits to the schedule. The check reads the committed log.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{PublishTo, Transact};
use quorate_machine::message::Message;
use quorate_machine::reply::{Outcome, Reply};

use super::report::Report;

const CHECK: &str = "scheduled-once";

/// The entries that published scheduled messages, by schedule name and due time.
#[derive(Debug, Default)]
pub(super) struct Scheduled(BTreeMap<(String, String), Vec<u64>>);

impl Scheduled {
    /// Records a transaction and its result.
    pub(super) fn add(&mut self, index: u64, command: &Transact, outcome: &Outcome) {
        if !matches!(outcome, Ok(Reply::Transacted(done)) if !done.duplicate) {
            return;
        }
        for time in command
            .publish
            .iter()
            .flat_map(decode_messages)
            .filter_map(|message| schedule_and_due_time(&message))
        {
            self.0.entry(time).or_default().push(index);
        }
    }

    /// Reports duplicates, and returns the number of distinct due times.
    pub(super) fn check(&self, at: Duration, report: &mut Report) -> u64 {
        for ((name, due_ms), entries) in self.0.iter().filter(|(_, entries)| entries.len() > 1) {
            let what = format!(
                "schedule {name} fired more than once for time {due_ms}, in entries \
                     {entries:?}"
            );
            report.safety("P6", CHECK, at, what);
        }
        self.0.len() as u64
    }
}

/// The messages that a transaction publishes to one queue.
pub(super) fn decode_messages(publish: &PublishTo) -> impl Iterator<Item = Message> {
    let mut begin = 0;
    publish.lengths.iter().filter_map(move |length| {
        let end = (begin + *length as usize).min(publish.messages.len());
        let bytes: Bytes = publish.messages.slice(begin..end);
        begin = end;
        Message::decode(bytes).ok()
    })
}

/// The schedule name and due time in a message's headers.
fn schedule_and_due_time(message: &Message) -> Option<(String, String)> {
    let header = |name: &str| {
        let found = message.headers.iter().find(|header| header.name == name)?;
        Some(String::from_utf8_lossy(&found.value).into_owned())
    };
    Some((
        header("quorate-schedule")?,
        header("quorate-schedule-due-ms")?,
    ))
}

#[cfg(test)]
mod tests {
    use quorate_machine::message::Header;
    use quorate_machine::reply::{Refusal, Transacted};

    use super::*;

    fn scheduled_transaction(due_ms: u64) -> Transact {
        let header = |name: &str, value: String| Header {
            name: name.into(),
            value: value.into(),
        };
        let headers = vec![
            header("quorate-schedule", "s".into()),
            header("quorate-schedule-due-ms", due_ms.to_string()),
        ];
        let messages = Message {
            headers,
            ..Message::default()
        }
        .encode_to_vec();
        let publish = PublishTo {
            lengths: vec![messages.len() as u32],
            messages: messages.into(),
            ..PublishTo::default()
        };
        Transact {
            publish: vec![publish],
            ..Transact::default()
        }
    }

    #[test]
    fn detects_a_schedule_firing_twice_for_one_due_time() {
        let done = Ok(Reply::Transacted(Transacted::default()));
        let mut report = Report::default();
        let mut scheduled = Scheduled::default();
        scheduled.add(1, &scheduled_transaction(1000), &done);
        scheduled.add(2, &scheduled_transaction(2000), &done);
        scheduled.add(3, &scheduled_transaction(1000), &Err(Refusal::StaleLease));
        assert_eq!(
            (
                scheduled.check(Duration::ZERO, &mut report),
                report.violation_count()
            ),
            (2, 0)
        );
        scheduled.add(4, &scheduled_transaction(1000), &done);
        assert_eq!(
            (
                scheduled.check(Duration::ZERO, &mut report),
                report.violation_count()
            ),
            (2, 1)
        );
    }
}
