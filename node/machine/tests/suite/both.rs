//! A test fixture that applies each command to the state machine and to the reference model, and
//! checks that they agree.

use prost::Message as _;
use quorate_machine::MemoryStore;
use quorate_machine::command::{
    Batch, Caller, Command, Grant, Op, Permission, PutUser, Tick, User,
};
use quorate_machine::limits::OUTBOX_RETRY_MS_MAX;
use quorate_machine::message::Message;
use quorate_machine::read::{self, Warning};
use quorate_machine::reply::Outcome;
use quorate_machine::store::Read as _;
use quorate_machine::tables::Table;
use quorate_model::naive::Naive;

use crate::lockstep::lockstep;

#[derive(Default)]
pub struct Both {
    pub store: MemoryStore,
    pub naive: Naive,
    pub time_ms: u64,
}

impl Both {
    pub fn with(ops: impl IntoIterator<Item = Op>) -> Self {
        let mut both = Self::default();
        ops.into_iter().for_each(|op| both.run(op));
        both
    }

    pub fn try_run(&mut self, command: impl Into<Command>) -> Outcome {
        lockstep(
            &mut self.store,
            &mut self.naive,
            &Batch::new(self.time_ms, vec![command.into()]),
        )
    }

    pub fn run(&mut self, command: impl Into<Command>) {
        self.try_run(command).expect("it is valid");
    }

    pub fn run_as(&mut self, name: &str, op: Op) {
        let known = &self.naive.users[name];
        self.run(Command {
            caller: Some(Caller {
                user: known.id,
                revision: known.revision,
            }),
            ..op.into()
        });
    }

    /// Creates a user who may do everything, or deletes it.
    pub fn set_user(&mut self, name: &str, exists: bool) {
        let permissions = vec![Permission::Admin.into()];
        let grants = vec![Grant {
            namespace: "*".into(),
            resource: 0,
            pattern: "*".into(),
            permissions,
        }];
        self.run(self.put_user(name, exists.then_some(grants)));
    }

    /// The command that gives a user these grants, or deletes it.
    pub fn put_user(&self, name: &str, grants: Option<Vec<Grant>>) -> Op {
        let user = grants.map(|grants| User {
            password: "$".into(),
            grants,
            ..User::default()
        });
        let revision = self.naive.users.get(name).map_or(0, |known| known.revision);
        Op::PutUser(PutUser {
            name: name.into(),
            revision,
            user,
        })
    }

    /// Advances time until every waiting forwarded copy has been retried. It takes two rounds,
    /// because a retry through an exchange can create further copies.
    pub fn wait(&mut self) {
        for _ in 0..2 {
            self.time_ms += OUTBOX_RETRY_MS_MAX;
            self.run(Op::Tick(Tick {}));
        }
    }

    pub fn bodies(&self, queue: &str) -> String {
        let (found, _) =
            read::peek(&self.store, "default", queue, "", 0, 0, None).expect("it exists");
        let bodies = found
            .into_iter()
            .flat_map(|one| Message::decode(one.message).expect("a message").body);
        bodies.map(char::from).collect()
    }

    pub fn warnings(&self, queue: &str) -> Vec<Warning> {
        read::warnings(&self.store, "default", queue).expect("it exists")
    }

    pub fn is_empty(&self, table: Table) -> bool {
        self.store
            .first(&[table as u8], &[table as u8 + 1])
            .expect("memory works")
            .is_none()
    }
}
