//! Tests that the linearizability check detects errors. The tests take a valid record of client
//! calls and log entries, and alter one response, entry or event.

use std::time::Duration;

use prost::Message as _;
use quorate_client::{
    CreatedQueue, DeliveryOrder as ClientOrder, MessageState, Meta, Peeked, PeekedMessage,
    QueueInfo, QueueStat, SubscriptionSettings,
};
use quorate_machine::command::{
    Attach, CloseProducer, CreateQueue, DeleteQueue, Op, OpenProducer, Order, Outcome as Settling,
    Publish, Settings, Settle, SettleRange,
};
use quorate_machine::read;
use quorate_machine::reply::{Outcome, Reply};

use crate::check::fixtures::{BYTES, HistoryBuilder, LogBuilder, message};
use crate::check::history_index::HistoryIndex;
use crate::check::replay::Replay;
use crate::check::report::Report;
use crate::history::{Answer, Call, How, OpId, What};

const DEFAULT: &str = "default";
const BACKOFF_MS: (u64, u64) = (40, 150);

#[derive(Default)]
struct Scenario {
    story: HistoryBuilder,
    written: LogBuilder,
}

impl Scenario {
    fn now(&self) -> Duration {
        Duration::from_millis(self.story.events.len() as u64)
    }

    /// Records a call, commits its entry, and records the response.
    fn commit_call(
        &mut self,
        actor: u32,
        call: Call,
        command: Op,
        answer: impl Fn(&Outcome) -> Answer,
    ) {
        let op = self.story.invoke(actor, call);
        let at = self.now();
        let answers = self.written.entry(at, vec![command]);
        self.story.answer(actor, op, answer(&answers[0]));
    }

    fn publish(&mut self, body: u64, first_seq: u64) {
        let (lengths, messages) = Publish::pack(&[message(body).encode_to_vec()]);
        let publish = Publish {
            namespace: DEFAULT.into(),
            queue: "q".into(),
            producer: 1,
            epoch: 1,
            first_seq,
            acked_seq: 0,
            rule: 0,
            lengths,
            messages,
            attributes: 0,
        };
        let call = Call::Publish {
            session: "s".into(),
            queue: "q".into(),
            body,
            bytes: BYTES,
        };
        self.commit_call(1, call, Op::Publish(publish), |outcome| match outcome {
            Ok(Reply::Published { positions }) => Answer::Receipt {
                position: positions[0].first_position,
                duplicate: positions[0].duplicate,
            },
            other => panic!("{other:?}"),
        });
    }

    fn settle(&mut self, position: u64, token: u64, how: How, outcome: Settling) {
        let range = SettleRange {
            first_position: position,
            count: 1,
            first_token: token,
            outcome: outcome.into(),
            delay_ms: 0,
            reason: 0,
        };
        let call = Call::Settle {
            queue: "q".into(),
            position,
            token,
            how,
        };
        let op = Op::Settle(Settle {
            consumer: 1,
            ranges: vec![range],
            reasons: Vec::new(),
        });
        self.commit_call(5, call, op, |outcome| match outcome {
            Ok(Reply::Settled(settled)) if settled.refused.is_empty() => Answer::Done,
            Ok(Reply::Settled(_)) => Answer::Refused("STALE_LEASE".into()),
            other => panic!("{other:?}"),
        });
    }

    fn index(&self) -> u64 {
        self.written.log.end() - 1
    }

    fn stat(&self) -> QueueStat {
        let stat = read::stat(&self.written.store, DEFAULT, "q", "").expect("it exists");
        QueueStat {
            length: stat.length,
            ready: stat.ready,
            leased: stat.leased,
            retrying: stat.retrying,
            bytes: stat.bytes,
            first_position: stat.first_position,
            last_position: stat.last_position,
            oldest_age: Duration::from_millis(stat.oldest_age_ms),
            consumers: stat.consumers,
            acknowledged: stat.counts.acknowledged,
            applied_index: self.index(),
            ..Default::default()
        }
    }

    fn peek(&self) -> Peeked {
        let (rows, next_position) =
            read::peek(&self.written.store, DEFAULT, "q", "", 0, 1, None).expect("it exists");
        let messages = rows.into_iter().map(|row| PeekedMessage {
            position: row.position,
            state: match row.state {
                read::State::Ready => MessageState::Ready,
                other => panic!("{other:?}"),
            },
            with_key: row.with_key,
            attempt: row.attempt,
            published_at_ms: row.published_at_ms,
            token: (row.token > 0).then_some(row.token),
            consumer: row.consumer,
            due_at_ms: (row.due_at_ms > 0).then_some(row.due_at_ms),
            meta: Meta::default(),
            content_type: String::new(),
            body: message(2).body,
            failures: Vec::new(),
        });
        Peeked {
            messages: messages.collect(),
            next_position,
            applied_index: self.index(),
        }
    }

    fn queue(&self, created_at_ms: u64) -> QueueInfo {
        let ms = Duration::from_millis;
        let settings = SubscriptionSettings {
            order: ClientOrder::Total,
            lease: Some(ms(300)),
            backoff: Some((ms(BACKOFF_MS.0), ms(BACKOFF_MS.1))),
            jitter_percent: Some(20),
            max_deaths: Some(5),
            ..Default::default()
        };
        QueueInfo {
            name: "q".into(),
            default_subscription: Some(settings),
            created_at_ms,
            ..Default::default()
        }
    }

    fn create(&mut self) {
        let lease_ms = 300;
        let backoff_ms = BACKOFF_MS;
        let call = Call::CreateQueue {
            queue: "q".into(),
            total: true,
            lease_ms,
            backoff_ms,
        };
        let settings = Settings {
            order: Order::Total.into(),
            lease_ms,
            backoff_first_ms: backoff_ms.0,
            backoff_last_ms: backoff_ms.1,
            ..Default::default()
        };
        let op = CreateQueue {
            namespace: DEFAULT.into(),
            name: "q".into(),
            settings,
            ..Default::default()
        };
        let queue = self.queue(1_000_001);
        self.commit_call(0, call, Op::CreateQueue(op), |_| {
            let answer = CreatedQueue {
                queue: queue.clone(),
                created: true,
            };
            Answer::Created(Box::new(answer))
        });
    }

    fn deliver(&mut self, position: u64, token: u64, body: u64) {
        self.story.delivered(5, position, token, 1, body);
    }

    fn violations(&mut self) -> Vec<String> {
        let mut report = Report::default();
        let mut replay = Replay::default();
        replay.advance(&self.written.log, &mut report);
        assert_eq!(report.violations(), [], "the log itself is good");
        let past = HistoryIndex::of(&self.story.events);
        let (asked, _) = super::check(
            &past,
            &self.written.log,
            &replay.facts["default"],
            &mut report,
        );
        super::compare_reads(&self.written.log, &replay, asked, &mut report);
        report
            .violations()
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    fn answer_of(&mut self, op: u64) -> &mut Answer {
        let returns = self
            .story
            .events
            .iter_mut()
            .find_map(|event| match &mut event.what {
                What::Return(id, answer) if *id == OpId(op) => Some(answer),
                _ => None,
            });
        returns.expect("it returned")
    }
}

/// Operations: 0 create, 1 open, 2 publish 1, 3 publish 2, 4 attach, 5 ack, 6 release, 7 stat, 8
/// peek, 9 show, 10 list, 11 close, 12 delete.
fn scenario() -> Scenario {
    let mut scenario = Scenario::default();
    scenario.create();
    let open = OpenProducer {
        namespace: DEFAULT.into(),
        session: "s".into(),
        holder: bytes::Bytes::from_static(&[1; 16]),
        ..OpenProducer::default()
    };
    let call = Call::OpenProducer {
        session: "s".into(),
        ttl_ms: 0,
    };
    scenario.commit_call(1, call, Op::OpenProducer(open), |_| Answer::Opened {
        last_seq: 0,
    });
    scenario.publish(1, 1);
    scenario.publish(2, 2);
    let attach = Attach {
        executes_runs: false,
        namespace: DEFAULT.into(),
        queue: "q".into(),
        subscription: String::new(),
        session: vec![5; 16].into(),
        credit: 2,
        session_timeout_ms: 0,
        name: String::new(),
        role: 0,
        priority: 0,
        discards: false,
        once: false,
        credit_bytes: 0,
    };
    let call = Call::Attach {
        queue: "q".into(),
        credit: 2,
        session_timeout_ms: 0,
    };
    scenario.commit_call(5, call, Op::Attach(attach), |_| Answer::Done);
    scenario.deliver(1, 1, 1);
    scenario.deliver(2, 2, 2);
    scenario.settle(1, 1, How::Ack, Settling::Ack);
    let credit = quorate_machine::command::Credit {
        consumer: 1,
        generation: 1,
        credit: 0,
        away: 0,
    };
    let at = scenario.now();
    scenario.written.entry(at, vec![Op::Credit(credit)]);
    scenario.settle(2, 2, How::Release(None), Settling::Release);
    let stat = scenario.stat();
    let peek = scenario.peek();
    let shown = scenario.queue(1_000_001);
    scenario.story.stat(stat);
    scenario.story.record_completed_call(
        9,
        Call::Peek {
            queue: "q".into(),
            from: 0,
            count: 1,
            state: None,
        },
        Answer::Peeked(peek),
    );
    let show = QueueInfo {
        stat: Some(stat),
        ..shown.clone()
    };
    scenario.story.record_completed_call(
        9,
        Call::ShowQueue { queue: "q".into() },
        Answer::Shown(Box::new(show)),
    );
    scenario
        .story
        .record_completed_call(9, Call::ListQueues, Answer::Listed(vec![shown]));
    let close = Op::CloseProducer(CloseProducer {
        producer: 1,
        epoch: 1,
    });
    scenario.commit_call(
        1,
        Call::CloseProducer {
            session: "s".into(),
        },
        close,
        |_| Answer::Done,
    );
    let delete = DeleteQueue {
        namespace: DEFAULT.into(),
        name: "q".into(),
    };
    let call = Call::DeleteQueue { queue: "q".into() };
    scenario.commit_call(0, call, Op::DeleteQueue(delete), |_| Answer::Done);
    scenario
}

#[test]
fn accepts_a_valid_history() {
    assert_eq!(scenario().violations(), Vec::<String>::new());
}

#[test]
fn detects_a_response_that_contradicts_the_log() {
    type Change = fn(&mut Answer);
    let cases: [(u64, Change); 13] = [
        (0, |answer| *answer = Answer::Created(Box::default())),
        (0, |answer| *answer = Answer::Refused("QUEUE_EXISTS".into())),
        (1, |answer| *answer = Answer::Opened { last_seq: 4 }),
        (2, |answer| {
            *answer = Answer::Receipt {
                position: 2,
                duplicate: false,
            }
        }),
        (2, |answer| *answer = Answer::NotDone("…".into())),
        (2, |answer| *answer = Answer::Refused("NO_SPACE".into())),
        (5, |answer| *answer = Answer::Refused("STALE_LEASE".into())),
        (6, |answer| *answer = Answer::NotDone("…".into())),
        (7, |answer| {
            if let Answer::Stat(stat) = answer {
                stat.bytes += 1;
            }
        }),
        (7, |answer| {
            if let Answer::Stat(stat) = answer {
                stat.applied_index += 100;
            }
        }),
        (8, |answer| {
            if let Answer::Peeked(peeked) = answer {
                peeked.messages[0].attempt += 1;
            }
        }),
        (9, |answer| {
            if let Answer::Shown(shown) = answer {
                shown.created_at_ms += 1;
            }
        }),
        (10, |answer| *answer = Answer::Listed(Vec::new())),
    ];
    for (op, change) in cases {
        let mut scenario = scenario();
        change(scenario.answer_of(op));
        let found = scenario.violations();
        assert!(
            !found.is_empty() && found[0].contains(&format!("#{op}")),
            "#{op}: {found:?}"
        );
    }
}

#[test]
fn unknown_outcomes_are_not_violations() {
    for op in [0, 1, 2, 5, 6, 11, 12] {
        let mut scenario = scenario();
        *scenario.answer_of(op) = Answer::Unknown("…".into());
        assert_eq!(scenario.violations(), Vec::<String>::new(), "#{op}");
    }
}

#[test]
fn detects_a_stale_read() {
    let mut scenario = scenario();
    if let Answer::Stat(stat) = scenario.answer_of(7) {
        stat.applied_index -= 1; // the state before the completed release
    }
    let found = scenario.violations();
    assert!(
        found.iter().any(|found| found.contains("[read-order]")),
        "{found:?}"
    );
}

#[test]
fn detects_a_read_that_misses_a_committed_write_whose_response_was_lost() {
    let mut scenario = scenario();
    *scenario.answer_of(6) = Answer::Unknown("…".into());
    if let Answer::Stat(stat) = scenario.answer_of(7) {
        stat.applied_index -= 1;
    }
    let found = scenario.violations();
    assert!(
        found.iter().any(|found| found.contains("[read-barrier]")),
        "{found:?}"
    );
    assert!(
        !found.iter().any(|found| found.contains("[read-order]")),
        "{found:?}"
    );
}

#[test]
fn detects_a_write_that_no_client_requested() {
    let mut scenario = scenario();
    scenario.story.events.retain(|event| {
        !matches!(
            event.what,
            What::Invoke(OpId(2), _) | What::Return(OpId(2), _)
        )
    });
    assert!(scenario.violations()[0].contains("no client sent body 1"));
}

#[test]
fn detects_an_entry_committed_before_its_request() {
    let mut scenario = scenario();
    for event in &mut scenario.story.events {
        if matches!(
            event.what,
            What::Invoke(OpId(3), _) | What::Return(OpId(3), _)
        ) {
            event.at += Duration::from_secs(1);
        }
    }
    assert!(scenario.violations()[0].contains("but not during the call"));
}

#[test]
fn detects_a_message_stored_twice() {
    let mut scenario = scenario();
    scenario.create();
    scenario.publish_again();
    let found = scenario.violations();
    assert!(
        found.iter().any(|found| found.contains("[once]")),
        "{found:?}"
    );
}

impl Scenario {
    /// Publishes the same message in another session, so that the state machine cannot deduplicate
    /// it.
    fn publish_again(&mut self) {
        let (lengths, messages) = Publish::pack(&[message(1).encode_to_vec()]);
        let publish = Publish {
            queue: "q".into(),
            lengths,
            messages,
            ..Publish::default()
        };
        let at = self.now();
        self.written.entry(at, vec![Op::Publish(publish)]);
    }
}

#[test]
fn detects_a_delivery_missing_from_the_log() {
    type Change = fn(&mut Scenario);
    let cases: [(Change, &str); 4] = [
        (|scenario| scenario.deliver(2, 9, 2), "the log has []"),
        (|scenario| scenario.deliver(1, 2, 1), "the log has [Leased"),
        (|scenario| scenario.deliver(2, 2, 1), "the log has [Leased"),
        (
            |scenario| scenario.story.delivered(6, 2, 2, 1, 2),
            "was delivered to",
        ),
    ];
    for (change, expected) in cases {
        let mut scenario = scenario();
        change(&mut scenario);
        let found = scenario.violations();
        assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
    }
}

#[test]
fn enforces_real_time_order() {
    // Give an operation an earlier log entry than one that completed before it began. The
    // timestamps stay consistent, so only the order is wrong.
    let mut scenario = Scenario::default();
    scenario.create();
    let late = scenario.story.invoke(
        2,
        Call::CreateQueue {
            queue: "r".into(),
            total: false,
            lease_ms: 300,
            backoff_ms: BACKOFF_MS,
        },
    );
    let settings = Settings {
        order: Order::None.into(),
        lease_ms: 300,
        backoff_first_ms: BACKOFF_MS.0,
        backoff_last_ms: BACKOFF_MS.1,
        ..Default::default()
    };
    let at = scenario.now();
    let op = CreateQueue {
        namespace: DEFAULT.into(),
        name: "r".into(),
        settings,
        ..Default::default()
    };
    scenario.written.entry(at, vec![Op::CreateQueue(op)]);
    let stat = QueueStat {
        applied_index: scenario.index() + 1,
        ..scenario.stat()
    };
    scenario
        .written
        .entry(at, vec![Op::Tick(quorate_machine::command::Tick {})]);
    let mut queue = scenario.queue(1_000_000 + at.as_millis() as u64);
    queue.name = "r".into();
    if let Some(settings) = &mut queue.default_subscription {
        settings.order = ClientOrder::None;
    }
    let created = CreatedQueue {
        queue,
        created: true,
    };
    scenario
        .story
        .answer(2, late, Answer::Created(Box::new(created)));
    assert_eq!(scenario.violations(), Vec::<String>::new());

    // Insert a read that completed before the call began, yet saw a later state than the call did.
    let call = Call::Stat { queue: "q".into() };
    let read = [
        crate::history::Event {
            at,
            who: Some(crate::check::fixtures::who(9)),
            what: What::Invoke(OpId(50), call),
        },
        crate::history::Event {
            at,
            who: Some(crate::check::fixtures::who(9)),
            what: What::Return(OpId(50), Answer::Stat(stat)),
        },
    ];
    let events = &mut scenario.story.events;
    let place = events
        .iter()
        .position(|event| matches!(event.what, What::Invoke(id, _) if id == late));
    events.splice(place.unwrap_or(0)..place.unwrap_or(0), read);
    let found = scenario.violations();
    assert!(
        found
            .iter()
            .any(|found| found.contains("[real-time-order]")),
        "{found:?}"
    );
}
