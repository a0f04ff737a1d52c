//! Tests the ordered, bounded audit log of administrative actions.

use crate::common::{World, publish};
use quorate_machine::command::{
    Act, Actor, Batch, Command, CreateQueue, DeleteQueue, Op, RecordAudit,
};
use quorate_machine::limits::ACTS_MAX;
use quorate_machine::{apply, read};
use quorate_model::compare;
use quorate_model::naive::Naive;

fn as_user(user: &str, op: Op) -> Command {
    Command {
        by: Some(Actor {
            user: user.into(),
            token: "t".into(),
        }),
        ..Command::from(op)
    }
}

fn create(name: &str) -> Op {
    Op::CreateQueue(CreateQueue {
        name: name.into(),
        ..CreateQueue::default()
    })
}

fn audit_record(subject: String) -> Op {
    Op::RecordAudit(RecordAudit {
        act: Act::RemoveMember.into(),
        subject,
        done: true,
    })
}

#[test]
fn audit_log_records_only_administrative_actions() {
    let mut world = World::new();
    let mut naive = Naive::default();
    let missing = Op::DeleteQueue(DeleteQueue {
        name: "none".into(),
        ..DeleteQueue::default()
    });
    let commands = vec![
        as_user("ada", create("jobs")),
        as_user("ben", missing),
        create("unsaid").into(),
        as_user("ada", Op::Publish(publish("jobs", (0, 0), 0, &["a"]))),
        as_user("ada", audit_record("n4".into())),
    ];
    let batch = Batch::new(world.clock_ms, commands);
    let applied = apply(&mut world.store, &batch.encode()).expect("memory works");
    let expected = naive.apply(&batch);
    compare::answers(&applied, &expected, &naive).expect("the same");
    compare::reads(&world.store, &naive).expect("the same");
    let all = read::acts(&world.store, 0, "", 0, 0)
        .expect("memory works")
        .acts;
    let recorded: Vec<_> = all
        .iter()
        .map(|(at, one)| {
            (
                *at,
                one.by.user.as_str(),
                one.act(),
                one.subject.as_str(),
                one.done,
            )
        })
        .collect();
    let expected = [
        (1, "ada", Act::CreateQueue, "jobs", true),
        (2, "ben", Act::DeleteQueue, "none", false),
        (3, "ada", Act::RemoveMember, "n4", true),
    ];
    assert_eq!(recorded, expected);
    let of_ben = read::acts(&world.store, 0, "ben", 0, 0).expect("memory works");
    assert_eq!((of_ben.acts.len(), of_ben.next), (1, 0));
}

#[test]
fn audit_log_keeps_recent_actions_and_is_searchable_by_time() {
    let mut world = World::new();
    let begun = world.clock_ms;
    for hundred in 0..=ACTS_MAX / 100 {
        let commands = (0..100)
            .map(|at| as_user("ada", audit_record(format!("{}", hundred * 100 + at))))
            .collect();
        apply(
            &mut world.store,
            &Batch::new(begun + hundred, commands).encode(),
        )
        .expect("memory works");
    }
    let first = |since_ms| read::acts(&world.store, since_ms, "", 0, 1).expect("memory works");
    assert_eq!(first(0).acts[0].0, 101, "the first hundred are gone");
    let late = first(begun + 777);
    assert_eq!(
        (late.acts[0].0, late.acts[0].1.subject.as_str(), late.next),
        (77_701, "77700", 77_702)
    );
    assert_eq!(first(u64::MAX).acts, []);
    let others = read::acts(&world.store, 0, "ben", 0, 0).expect("memory works");
    assert!(
        others.acts.is_empty() && others.next > 0,
        "a look is bounded, and says where to go on"
    );
}
