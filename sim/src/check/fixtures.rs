//! Builds short client histories and logs for unit tests of the checks. The default queue is `q`,
//! and events are one millisecond apart.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{CreatedQueue, MessageState, Meta, Peeked, PeekedMessage, QueueStat};
use quorate_machine::command::{Batch, Command, Op};
use quorate_machine::message::Message;
use quorate_machine::reply::Outcome;
use quorate_machine::{MemoryStore, apply, read};
use quorate_simpoint::Applied;

use super::log::{CommittedLog, Node};

use super::history_index::HistoryIndex;
use super::report::Report;
use crate::history::{Answer, Call, Event, How, OpId, What, Who};

/// Builds a client history.
pub(super) struct HistoryBuilder {
    pub(super) events: Vec<Event>,
    /// The queue that the calls refer to.
    pub(super) queue: &'static str,
    ops: u64,
}

impl Default for HistoryBuilder {
    fn default() -> Self {
        HistoryBuilder {
            events: Vec::new(),
            queue: "q",
            ops: 0,
        }
    }
}

pub(super) const BYTES: usize = 16;

pub(super) fn who(actor: u32) -> Who {
    Who {
        client: 0,
        life: 1,
        actor,
    }
}

impl HistoryBuilder {
    /// Starts a history for the given queue.
    pub(super) fn of(queue: &'static str) -> Self {
        HistoryBuilder {
            queue,
            ..HistoryBuilder::default()
        }
    }

    fn push(&mut self, actor: u32, what: What) {
        let at = Duration::from_millis(self.events.len() as u64);
        self.events.push(Event {
            at,
            who: Some(who(actor)),
            what,
        });
    }

    pub(super) fn invoke(&mut self, actor: u32, call: Call) -> OpId {
        let id = OpId(self.ops);
        self.ops += 1;
        self.push(actor, What::Invoke(id, call));
        id
    }

    pub(super) fn answer(&mut self, actor: u32, id: OpId, answer: Answer) {
        self.push(actor, What::Return(id, answer));
    }

    pub(super) fn record_completed_call(&mut self, actor: u32, call: Call, answer: Answer) {
        let id = self.invoke(actor, call);
        self.answer(actor, id, answer);
    }

    pub(super) fn create(&mut self, total: bool) {
        let call = Call::CreateQueue {
            queue: self.queue.into(),
            total,
            lease_ms: 300,
            backoff_ms: (40, 150),
        };
        let answer = CreatedQueue {
            created: true,
            ..CreatedQueue::default()
        };
        self.record_completed_call(0, call, Answer::Created(Box::new(answer)));
    }

    pub(super) fn delete(&mut self) {
        self.record_completed_call(
            0,
            Call::DeleteQueue {
                queue: self.queue.into(),
            },
            Answer::Done,
        );
    }

    pub(super) fn send(&mut self, actor: u32, body: u64) -> OpId {
        let session = format!("s{actor}");
        let queue = self.queue.into();
        self.invoke(
            actor,
            Call::Publish {
                session,
                queue,
                body,
                bytes: BYTES,
            },
        )
    }

    pub(super) fn record_receipt(&mut self, actor: u32, id: OpId, position: u64) {
        self.answer(
            actor,
            id,
            Answer::Receipt {
                position,
                duplicate: false,
            },
        );
    }

    /// Records a confirmed publish.
    pub(super) fn published(&mut self, actor: u32, body: u64, position: u64) {
        let id = self.send(actor, body);
        self.record_receipt(actor, id, position);
    }

    pub(super) fn delivered(
        &mut self,
        actor: u32,
        position: u64,
        token: u64,
        attempt: u32,
        body: u64,
    ) {
        let queue = self.queue.into();
        self.push(
            actor,
            What::Delivered {
                queue,
                position,
                token,
                attempt,
                body,
                bytes: BYTES,
            },
        );
    }

    pub(super) fn settled(
        &mut self,
        actor: u32,
        position: u64,
        token: u64,
        how: How,
        answer: Answer,
    ) {
        self.record_completed_call(
            actor,
            Call::Settle {
                queue: self.queue.into(),
                position,
                token,
                how,
            },
            answer,
        );
    }

    pub(super) fn acked(&mut self, actor: u32, position: u64, token: u64) {
        self.settled(actor, position, token, How::Ack, Answer::Done);
    }

    /// Records a peek that shows the message as parked.
    pub(super) fn parked(&mut self, position: u64) {
        let message = PeekedMessage {
            position,
            state: MessageState::Parked,
            with_key: false,
            attempt: 1,
            published_at_ms: 0,
            token: None,
            consumer: String::new(),
            due_at_ms: None,
            meta: Meta::default(),
            content_type: String::new(),
            body: Bytes::new(),
            failures: Vec::new(),
        };
        let call = Call::Peek {
            queue: self.queue.into(),
            from: 0,
            count: 0,
            state: None,
        };
        self.record_completed_call(
            9,
            call,
            Answer::Peeked(Peeked {
                messages: vec![message],
                ..Peeked::default()
            }),
        );
    }

    /// Records a completed redrive of the queue's parked messages.
    pub(super) fn redriven(&mut self) {
        self.record_completed_call(
            9,
            Call::Manage {
                queue: self.queue.into(),
                verb: "unpark",
            },
            Answer::Done,
        );
    }

    pub(super) fn stat(&mut self, stat: QueueStat) {
        self.record_completed_call(
            9,
            Call::Stat {
                queue: self.queue.into(),
            },
            Answer::Stat(stat),
        );
    }

    /// Records a statistics response that shows the queue empty.
    pub(super) fn record_empty_queue(&mut self, last_position: u64) {
        self.stat(QueueStat {
            last_position,
            ..Default::default()
        });
    }

    /// Runs a check on the history and returns its violations.
    pub(super) fn run_check(
        &self,
        check: impl FnOnce(&HistoryIndex<'_>, &mut Report),
    ) -> Vec<String> {
        let mut report = Report::default();
        check(&HistoryIndex::of(&self.events), &mut report);
        report
            .violations()
            .iter()
            .map(|violation| violation.to_string())
            .collect()
    }
}

/// Builds a committed log, along with the state of the node that applies it.
#[derive(Default)]
pub(super) struct LogBuilder {
    pub(super) store: MemoryStore,
    pub(super) log: CommittedLog,
    pub(super) report: Report,
}

impl LogBuilder {
    /// Applies an entry at the given history time and returns its results.
    pub(super) fn entry(&mut self, at: Duration, verbs: Vec<Op>) -> Vec<Outcome> {
        let time_ms = 1_000_000 + at.as_millis() as u64;
        let bytes = Batch::new(time_ms, verbs.into_iter().map(Command::from).collect()).encode();
        let answers = apply(&mut self.store, &bytes)
            .expect("the in-memory store cannot fail")
            .replies;
        let digest = read::digest(&self.store).expect("the in-memory store cannot fail");
        self.apply(
            at,
            1 + self.log.end().saturating_sub(1),
            Some(&bytes),
            digest,
        );
        answers
    }

    /// Records that the node applied an entry.
    pub(super) fn apply(
        &mut self,
        at: Duration,
        index: u64,
        entry: Option<&[u8]>,
        digest: [u8; 16],
    ) {
        let digest = || Some(digest);
        let applied = Applied {
            data_dir: Path::new(""),
            shard: 0,
            term: 1,
            index,
            rows: 0,
            entry,
            digest: &digest,
        };
        self.log
            .on_applied(Node { id: 0, life: 1 }, at, &applied, &mut self.report);
    }
}

/// Builds a message in the format that the workload publishes.
pub(super) fn message(body: u64) -> Message {
    let mut bytes = body.to_le_bytes().to_vec();
    bytes.resize(BYTES, 7);
    Message {
        body: Bytes::from(bytes),
        ..Message::default()
    }
}
