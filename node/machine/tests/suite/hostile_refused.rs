//! Commands that the populated state of `hostile.rs` must reject.

use crate::common::{attach, holder, publish};
use crate::hostile::admin;
use bytes::Bytes;
use quorate_machine::command::{
    CloseProducer, CreateQueue, Credit, DeleteQueue, Detach, Op, OpenProducer, Publish,
    PutNamespace, PutUser, Quotas, RecordAudit, Settings, Settle, User,
};

#[allow(clippy::too_many_lines)] // a table of cases
pub fn refused() -> Vec<Op> {
    let namespace = || "default".to_string();
    let settings = Settings::default();
    let create = |name: &str, settings| {
        Op::CreateQueue(CreateQueue {
            namespace: namespace(),
            name: name.into(),
            settings,
            ..CreateQueue::default()
        })
    };
    let open = |session: String, ttl_ms| {
        let holder = holder(1);
        let resume = 0;
        Op::OpenProducer(OpenProducer {
            namespace: namespace(),
            session,
            ttl_ms,
            holder,
            resume,
        })
    };
    let good = || publish("jobs", (1, 1), 13, &["x"]);
    let mut attach_badly = Vec::new();
    for twist in 0..5 {
        let Op::Attach(mut op) = attach("jobs", 9, 1) else {
            unreachable!("it is an attach")
        };
        match twist {
            0 => op.session = Bytes::from_static(b"short"),
            1 => op.credit = 70_000,
            2 => op.session_timeout_ms = 1,
            3 => op.name = "x".repeat(129),
            _ => op.subscription = "x".repeat(400),
        }
        attach_badly.push(Op::Attach(op));
    }
    let mut all = vec![
        create("", settings),
        create("..", settings),
        create(&"x".repeat(241), settings),
        create("two\nlines", settings),
        create("jobs", settings),
        create(
            "fine",
            Settings {
                order: 7,
                ..settings
            },
        ),
        create(
            "fine",
            Settings {
                lease_ms: 1,
                ..settings
            },
        ),
        create(
            "fine",
            Settings {
                backoff_first_ms: 10,
                backoff_last_ms: 5,
                ..settings
            },
        ),
        Op::CreateQueue(CreateQueue {
            namespace: "else".into(),
            name: "fine".into(),
            settings,
            ..CreateQueue::default()
        }),
        Op::DeleteQueue(DeleteQueue {
            namespace: namespace(),
            name: "x".repeat(400),
        }),
        open(String::new(), 0),
        open("x".repeat(129), 0),
        open("fine".into(), 1),
        Op::CloseProducer(CloseProducer {
            producer: 1,
            epoch: 2,
        }),
        Op::CloseProducer(CloseProducer {
            producer: 9,
            epoch: 1,
        }),
        Op::Publish(Publish {
            lengths: vec![],
            messages: Bytes::new(),
            ..good()
        }),
        Op::Publish(Publish {
            lengths: vec![1; 5000],
            messages: Bytes::from(vec![0; 5000]),
            ..good()
        }),
        Op::Publish(Publish {
            lengths: vec![u32::MAX, 4],
            ..good()
        }),
        Op::Publish(Publish {
            first_seq: 0,
            ..good()
        }),
        Op::Publish(Publish {
            first_seq: u64::MAX,
            ..good()
        }),
        Op::Publish(Publish {
            acked_seq: u64::MAX,
            ..good()
        }),
        Op::Publish(Publish { epoch: 0, ..good() }),
        Op::Publish(Publish {
            producer: 0,
            ..good()
        }),
        Op::Publish(Publish {
            queue: "x".repeat(400),
            ..good()
        }),
        Op::Credit(Credit {
            consumer: 1,
            generation: 1,
            credit: 70_000,
            away: 0,
        }),
        Op::Credit(Credit {
            consumer: 1,
            generation: 9,
            credit: 7,
            away: 0,
        }),
        Op::Detach(Detach {
            consumer: 1,
            generation: 9,
            died: false,
        }),
        Op::Settle(Settle {
            consumer: 77,
            ranges: vec![],
            ..Settle::default()
        }),
    ];
    all.append(&mut attach_badly);
    all.extend(refused_administrative_ops());
    all
}

fn refused_administrative_ops() -> Vec<Op> {
    vec![
        Op::PutUser(PutUser {
            name: "ada".into(),
            user: Some(User::default()),
            ..PutUser::default()
        }),
        Op::PutUser(PutUser {
            name: "ada".into(),
            revision: 1,
            user: Some(admin()),
        }),
        Op::PutUser(PutUser {
            name: "ada".into(),
            ..PutUser::default()
        }),
        Op::RecordAudit(RecordAudit {
            act: 20,
            subject: "n".repeat(200),
            done: true,
        }),
        Op::PutNamespace(PutNamespace {
            name: "default".into(),
            revision: 1,
            quotas: None,
        }),
        Op::PutNamespace(PutNamespace {
            name: "shop".into(),
            revision: 0,
            quotas: None,
        }),
        Op::PutNamespace(PutNamespace {
            name: "a b".into(),
            revision: 0,
            quotas: Some(Quotas::default()),
        }),
    ]
}
