//! Tests that permission changes take effect exactly at their log entry.

use crate::common::{World, publish};
use quorate_machine::command::{
    ApiToken, Batch, Caller, Command, CreateQueue, Grant, Op, Permission, PutUser, User,
};
use quorate_machine::reply::{Refusal, Reply};
use quorate_machine::{apply, check, read};

fn admin() -> User {
    let permissions = vec![Permission::Admin.into()];
    let grant = Grant {
        namespace: "*".into(),
        pattern: "*".into(),
        permissions,
        ..Grant::default()
    };
    User {
        password: "$argon2id$secret".into(),
        grants: vec![grant],
        ..User::default()
    }
}

fn put_user(name: &str, revision: u64, user: Option<User>) -> Op {
    Op::PutUser(PutUser {
        name: name.into(),
        revision,
        user,
    })
}

fn as_caller(user: u64, revision: u64, op: Op) -> Command {
    Command {
        caller: Some(Caller { user, revision }),
        ..Command::from(op)
    }
}

fn apply_and_list_refusals(world: &mut World, commands: Vec<Command>) -> Vec<Option<Refusal>> {
    let applied = apply(
        &mut world.store,
        &Batch::new(world.clock_ms, commands).encode(),
    )
    .expect("memory works");
    check::check(&world.store).expect("sound");
    applied.replies.into_iter().map(Result::err).collect()
}

#[test]
fn command_is_rejected_if_its_user_was_modified_after_the_command_was_authorized() {
    let mut world = World::new();
    let create = |name: &str| {
        Op::CreateQueue(CreateQueue {
            name: name.into(),
            ..CreateQueue::default()
        })
    };
    let gone = Some(Refusal::AccessChanged);
    // Anonymous commands are allowed until the first user exists, even within one entry.
    let entry = vec![
        as_caller(0, 0, create("a")),
        as_caller(0, 0, put_user("ada", 0, Some(admin()))),
        as_caller(0, 0, create("b")),
        as_caller(1, 1, create("c")),
    ];
    assert_eq!(
        apply_and_list_refusals(&mut world, entry),
        [None, None, gone.clone(), None]
    );
    // Each change to a user invalidates that user's earlier authorizations, and no other user's.
    let entry = vec![
        as_caller(1, 1, put_user("ben", 0, Some(User::default()))),
        as_caller(2, 1, Op::Publish(publish("a", (0, 0), 0, &["x"]))),
        as_caller(1, 1, put_user("ben", 1, Some(User::default()))),
        as_caller(2, 1, Op::Publish(publish("a", (0, 0), 0, &["x"]))),
        as_caller(2, 2, Op::Publish(publish("a", (0, 0), 0, &["x"]))),
        as_caller(1, 1, put_user("ben", 2, None)),
        as_caller(2, 2, Op::Publish(publish("a", (0, 0), 0, &["x"]))),
        as_caller(2, 0, Op::Publish(publish("a", (0, 0), 0, &["x"]))),
    ];
    let refused = apply_and_list_refusals(&mut world, entry);
    assert_eq!(refused[..6], [None, None, None, gone.clone(), None, None]);
    assert_eq!(
        refused[6..],
        [gone.clone(), gone.clone()],
        "who is gone has no revision, not even 0"
    );
    // A user that is recreated under the same name gets a new id.
    let entry = vec![
        put_user("ben", 0, Some(User::default())).into(),
        as_caller(2, 1, create("d")),
        as_caller(3, 1, create("d")),
    ];
    assert_eq!(
        apply_and_list_refusals(&mut world, entry),
        [None, gone, None]
    );
}

#[test]
fn last_administrator_cannot_be_locked_out() {
    let mut world = World::new();
    let token = |expires_ms| ApiToken {
        name: "t".into(),
        hash: vec![0; 32].into(),
        expires_ms,
    };
    let without = User {
        password: String::new(),
        ..admin()
    };
    let late = User {
        tokens: vec![token(9)],
        ..without.clone()
    };
    for user in [User::default(), without.clone(), late.clone()] {
        assert_eq!(
            world.run(put_user("ada", 0, Some(user))),
            Err(Refusal::LastAdmin)
        );
    }
    let always = User {
        tokens: vec![token(0)],
        ..without.clone()
    };
    assert_eq!(
        world.run(put_user("ada", 0, Some(always))),
        Ok(Reply::Updated { revision: 1 })
    );
    for user in [None, Some(without), Some(late)] {
        assert_eq!(world.run(put_user("ada", 1, user)), Err(Refusal::LastAdmin));
    }
    world
        .run(put_user("ben", 0, Some(admin())))
        .expect("another");
    world.run(put_user("ada", 1, None)).expect("ben is left");
    assert_eq!(
        read::users(&world.store, "", 0)
            .expect("memory works")
            .0
            .len(),
        1
    );
}

#[test]
fn debug_output_omits_credential_hashes() {
    let user = User {
        tokens: vec![ApiToken {
            name: "t".into(),
            hash: vec![77; 32].into(),
            expires_ms: 0,
        }],
        ..admin()
    };
    let printed = format!("{:?}", put_user("ada", 0, Some(user)));
    assert!(
        printed.contains("ada") && !printed.contains("secret") && !printed.contains("77"),
        "{printed}"
    );
}
