//! Checks that copying one queue to another never skips, reorders or duplicates a message, however
//! often the copying is interrupted. In the committed log, the copy must be a prefix of its source.

use std::time::Duration;

use bytes::Bytes;
use quorate_machine::command::Transact;
use quorate_machine::reply::{Outcome, Reply};

use super::report::Report;
use super::scheduled::decode_messages;
use crate::workload::{COPIED, COPIES};

const CHECK: &str = "copied-once";

/// The message bodies in the source queue and in its copy, in log order.
#[derive(Debug, Default)]
pub(super) struct Copied {
    originals: Vec<Bytes>,
    copies: Vec<Bytes>,
}

impl Copied {
    /// Records a transaction and its result.
    pub(super) fn add(&mut self, command: &Transact, outcome: &Outcome) {
        if !matches!(outcome, Ok(Reply::Transacted(done)) if !done.duplicate) {
            return;
        }
        for publish in &command.publish {
            let bodies = decode_messages(publish).map(|message| message.body);
            match publish.queue.as_str() {
                COPIED => self.originals.extend(bodies),
                COPIES => self.copies.extend(bodies),
                _ => {}
            }
        }
    }

    /// Checks that the copy is a prefix of the source queue. Returns how many messages were copied.
    pub(super) fn check(&self, at: Duration, report: &mut Report) -> u64 {
        let pairs = self.copies.iter().enumerate();
        let wrong = pairs.map(|(nth, copy)| (nth, copy, self.originals.get(nth)));
        if let Some((nth, copy, original)) =
            wrong.into_iter().find(|(_, copy, is)| *is != Some(*copy))
        {
            let what = format!("copy {nth} is {copy:?}, but source message {nth} is {original:?}");
            report.safety("P6", CHECK, at, what);
        }
        self.copies.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use quorate_machine::command::PublishTo;
    use quorate_machine::message::Message;
    use quorate_machine::reply::{Refusal, Transacted};

    use super::*;

    fn publish_transaction(queue: &str, body: &'static str) -> Transact {
        let message = Message {
            body: body.into(),
            ..Message::default()
        }
        .encode_to_vec();
        let lengths = vec![message.len() as u32];
        let publish = PublishTo {
            queue: queue.into(),
            lengths,
            messages: message.into(),
            ..PublishTo::default()
        };
        Transact {
            publish: vec![publish],
            ..Transact::default()
        }
    }

    fn count_violations(copies: &[&'static str]) -> u64 {
        let done = Ok(Reply::Transacted(Transacted::default()));
        let mut report = Report::default();
        let mut copied = Copied::default();
        ["1", "2", "3"]
            .iter()
            .for_each(|body| copied.add(&publish_transaction(COPIED, body), &done));
        copies
            .iter()
            .for_each(|body| copied.add(&publish_transaction(COPIES, body), &done));
        copied.add(&publish_transaction(COPIES, "1"), &Err(Refusal::StaleLease));
        assert_eq!(
            copied.check(Duration::ZERO, &mut report),
            copies.len() as u64
        );
        report.violation_count()
    }

    #[test]
    fn detects_skipped_or_duplicated_messages_in_a_queue_copy() {
        assert_eq!(
            [
                count_violations(&[]),
                count_violations(&["1", "2"]),
                count_violations(&["1", "2", "3"])
            ],
            [0; 3]
        );
        assert_eq!(
            [
                count_violations(&["1", "1"]),
                count_violations(&["2"]),
                count_violations(&["1", "3"])
            ],
            [1; 3]
        );
        assert_eq!(count_violations(&["1", "2", "3", "3"]), 1);
    }
}
