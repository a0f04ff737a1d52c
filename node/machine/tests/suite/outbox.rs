//! Tests that dead letters and forwarded copies wait at their source until their target accepts them. The
//! reference model follows every entry.

use prost::Message as _;
use quorate_machine::MemoryStore;
use quorate_machine::command::{
    Batch, Caller, Command, CreateQueue, DeadLetter, DeclareExchange, DeclareQueue, DeleteQueue, Forward,
    Grant, Label, OnFull, Op, Permission, Publish, Purge, PutUser, QueueOptions, QueueSettings, Tick,
    UpdateQueue, UpdateSub, User,
};
use quorate_machine::limits::OUTBOX_RETRY_MS_MAX;
use quorate_machine::message::{Header, Message};
use quorate_machine::read::{self, Stat, Warning};
use quorate_machine::store::Read as _;
use quorate_machine::tables::{Blocked, Table};
use quorate_model::naive::Naive;

use crate::common::publish;
use crate::exchanges::{bind, via};
use crate::lockstep::lockstep;

#[derive(Default)]
struct Both {
    store: MemoryStore,
    naive: Naive,
    time_ms: u64,
}

impl Both {
    fn with(ops: impl IntoIterator<Item = Op>) -> Self {
        let mut both = Self::default();
        ops.into_iter().for_each(|op| both.run(op));
        both
    }

    fn run(&mut self, command: impl Into<Command>) {
        let batch = Batch::new(self.time_ms, vec![command.into()]);
        lockstep(&mut self.store, &mut self.naive, &batch).expect("it is valid");
    }

    fn run_as(&mut self, name: &str, op: Op) {
        let known = &self.naive.users[name];
        self.run(Command { caller: Some(Caller { user: known.id, revision: known.revision }), ..op.into() });
    }

    /// Creates a user who may do everything, or deletes it.
    fn set_user(&mut self, name: &str, exists: bool) {
        let permissions = vec![Permission::Admin.into()];
        let grants = vec![Grant { namespace: "*".into(), resource: 0, pattern: "*".into(), permissions }];
        let user = exists.then(|| User { password: "$".into(), grants, ..User::default() });
        let revision = self.naive.users.get(name).map_or(0, |known| known.revision);
        self.run(Op::PutUser(PutUser { name: name.into(), revision, user }));
    }

    /// `jobs` holds one message, so each publish dead-letters the one before.
    fn publish(&mut self, bodies: &str) {
        bodies
            .chars()
            .for_each(|body| self.run(Op::Publish(publish("jobs", (0, 0), 0, &[&body.to_string()]))));
    }

    /// Lets every outbox become due, also those that an exchange then fills.
    fn wait(&mut self) {
        for _ in 0..2 {
            self.time_ms += OUTBOX_RETRY_MS_MAX;
            self.run(Op::Tick(Tick {}));
        }
    }

    fn bodies(&self, queue: &str) -> String {
        let (found, _) = read::peek(&self.store, "default", queue, "", 0, 0, None).expect("it exists");
        let bodies = found.into_iter().flat_map(|one| Message::decode(one.message).expect("a message").body);
        bodies.map(char::from).collect()
    }

    /// Pending, forwarded and dropped copies of `jobs`.
    fn counts(&self) -> [u64; 3] {
        let Stat { pending_copies, counts, .. } =
            read::stat(&self.store, "default", "jobs", "").expect("it exists");
        [pending_copies, counts.forwarded, counts.not_forwarded]
    }

    fn warnings(&self) -> Vec<Warning> {
        read::warnings(&self.store, "default", "jobs").expect("it exists")
    }

    fn is_empty(&self, table: Table) -> bool {
        self.store.first(&[table as u8], &[table as u8 + 1]).expect("memory works").is_none()
    }
}

fn limited(name: &str, max_length: u64, on_full: OnFull) -> CreateQueue {
    let queue = QueueSettings { max_length, on_full: on_full.into(), ..QueueSettings::default() };
    CreateQueue { name: name.into(), queue, ..CreateQueue::default() }
}

fn target(name: &str, max_length: u64) -> Op {
    Op::CreateQueue(limited(name, max_length, OnFull::Reject))
}

fn set_limit(name: &str, max_length: u64) -> Op {
    let queue = limited(name, max_length, OnFull::Reject).queue;
    Op::UpdateQueue(UpdateQueue { name: name.into(), queue, ..UpdateQueue::default() })
}

fn delete(name: &str) -> Op {
    Op::DeleteQueue(DeleteQueue { namespace: String::new(), name: name.into() })
}

fn to_dead() -> Forward {
    Forward { dropped: "dead".into(), ..Forward::default() }
}

fn with_rule() -> Op {
    Op::CreateQueue(CreateQueue { forward: to_dead(), ..limited("jobs", 1, OnFull::DropOldest) })
}

fn declare(name: &str, exchange: &str, labels: &[(&str, &str)]) -> Op {
    let dead_letter = Some(DeadLetter { exchange: exchange.into(), routing_key: Some("dead".into()) });
    let labels = labels.iter().map(|(name, value)| Label { name: (*name).into(), value: (*value).into() });
    let options = QueueOptions { dead_letter, labels: labels.collect(), ..QueueOptions::default() };
    Op::DeclareQueue(DeclareQueue { create: limited(name, 1, OnFull::DropOldest), options })
}

const AMQP: (&str, &str) = ("amqp.durable", "true");

/// For the golden files: leaves a row in each table of version 6.
pub fn everything_new() -> Vec<Op> {
    vec![declare("blocked", "missing", &[]), via("", ["blocked"]), via("", ["blocked"])]
}

#[test]
fn copies_for_a_full_target_arrive_in_order_when_it_has_space() {
    for source in [with_rule(), declare("jobs", "", &[]), declare("jobs", "", &[AMQP])] {
        let mut both = Both::with([target("dead", 1), source]);
        both.publish("abcde");
        both.wait();
        assert_eq!((both.bodies("dead").as_str(), both.counts()), ("a", [3, 1, 0]));
        assert_eq!(both.warnings(), [Warning::CopiesBlocked("queue dead".into(), 3, Blocked::Full)]);
        both.run(set_limit("dead", 2));
        both.publish("f"); // the new copy must not take the free place
        both.wait();
        assert_eq!((both.bodies("dead").as_str(), both.counts()), ("ab", [3, 2, 0]));
        both.run(set_limit("dead", 9));
        both.wait();
        assert_eq!((both.bodies("dead").as_str(), both.counts()), ("abcde", [0, 5, 0]));
        assert!([Table::Outbox, Table::Pending, Table::Pin].iter().all(|table| both.is_empty(*table)));
    }
}

#[test]
fn copies_for_a_deleted_target_arrive_when_it_is_recreated() {
    let mut both = Both::with([target("dead", 9), with_rule(), delete("dead")]);
    both.publish("abc");
    both.wait();
    both.run(target("dead", 9));
    both.wait();
    assert_eq!(both.bodies("dead"), "ab");
}

#[test]
fn dead_letters_wait_for_a_missing_exchange_and_binding() {
    let (strategy, policy) = ("x-dead-letter-strategy", "amqp.policy.x-dead-letter-strategy");
    for labels in [&[][..], &[AMQP, (strategy, "at-least-once")], &[AMQP, (policy, "at-least-once")]] {
        let mut both = Both::with([target("dead", 9), declare("jobs", "late", labels)]);
        both.publish("ab");
        both.run(Op::DeclareExchange(DeclareExchange { name: "late".into(), ..DeclareExchange::default() }));
        both.publish("c");
        both.wait();
        assert_eq!(
            both.warnings(),
            [Warning::CopiesBlocked("exchange \"late\"".into(), 2, Blocked::Unroutable)]
        );
        both.run(bind("late", "dead", "dead"));
        both.wait();
        assert_eq!(both.bodies("dead"), "ab");
    }
}

#[test]
fn at_most_once_amqp_queue_drops_a_dead_letter_that_matches_no_binding() {
    let mut both = Both::with([declare("jobs", "amq.direct", &[AMQP])]);
    both.publish("ab");
    assert_eq!((both.counts(), both.warnings()), ([0, 0, 1], vec![Warning::CopiesDropped(1)]));
}

#[test]
fn at_most_once_dead_letters_for_a_missing_exchange_wait_until_its_first_binding() {
    for (key, expected) in [("dead", [0, 1, 0]), ("other", [0, 0, 1])] {
        let mut both = Both::with([target("dead", 9), declare("jobs", "late", &[AMQP])]);
        both.publish("ab");
        both.run(Op::DeclareExchange(DeclareExchange { name: "late".into(), ..DeclareExchange::default() }));
        both.wait();
        assert_eq!(both.counts(), [1, 0, 0]);
        both.run(bind("late", "dead", key));
        both.wait();
        assert_eq!(both.counts(), expected);
    }
}

#[test]
fn full_queue_of_a_fan_out_neither_delays_nor_duplicates_the_other_copies() {
    let binds = ["full", "free"].map(|queue| bind("amq.fanout", queue, ""));
    let mut both = Both::with(
        [target("full", 1), target("free", 9), declare("jobs", "amq.fanout", &[])].into_iter().chain(binds),
    );
    both.publish("abcd");
    assert_eq!([both.bodies("full"), both.bodies("free")], ["a", "abc"]);
    both.run(set_limit("full", 9));
    both.wait();
    assert_eq!([both.bodies("full"), both.bodies("free")], ["abc", "abc"]);
}

#[test]
fn copies_of_a_deleted_user_arrive_when_another_takes_over() {
    let update = |forward| Op::UpdateSub(UpdateSub { queue: "jobs".into(), forward, ..UpdateSub::default() });
    let (exchange, binding) = (declare("jobs", "amq.fanout", &[AMQP]), bind("amq.fanout", "dead", ""));
    for (first, again) in [
        (with_rule(), vec![update(Forward::default()), update(to_dead())]),
        (exchange.clone(), vec![exchange]),
        (binding.clone(), vec![binding]),
    ] {
        let mut both = Both::with([target("dead", 9), bind("amq.fanout", "dead", "")]);
        ["old", "new"].into_iter().for_each(|name| both.set_user(name, true));
        both.run_as("old", first);
        both.run(declare("jobs", "amq.fanout", &[AMQP])); // no effect if it exists
        both.set_user("old", false);
        both.publish("abc");
        both.wait();
        assert_eq!(both.counts(), [2, 0, 0]);
        again.into_iter().for_each(|op| both.run_as("new", op));
        both.wait();
        assert_eq!(both.bodies("dead"), "ab");
    }
}

#[test]
fn topology_works_while_any_user_who_declared_it_exists() {
    for deleted in ["first", "second"] {
        let mut both = Both::with([target("dead", 9)]);
        for name in ["first", "second"] {
            both.set_user(name, true);
            both.run_as(name, declare("jobs", "amq.fanout", &[]));
            both.run_as(name, bind("amq.fanout", "dead", ""));
        }
        both.set_user(deleted, false);
        both.publish("ab");
        assert_eq!(both.bodies("dead"), "a");
    }
}

#[test]
fn purging_the_source_discards_only_the_copies_that_were_blocked_before() {
    let mut both = Both::with([declare("jobs", "", &[])]);
    both.publish("abc");
    both.run(Op::Purge(Purge { namespace: String::new(), name: "jobs".into() }));
    both.publish("de");
    both.wait();
    both.run(target("dead", 9));
    both.wait();
    assert_eq!(both.bodies("dead"), "d");
}

#[test]
fn deleting_the_source_delivers_what_fits_and_frees_the_rest() {
    let mut both = Both::with([declare("jobs", "", &[])]);
    both.publish("abcd");
    both.run(target("dead", 2));
    both.run(delete("jobs"));
    both.wait();
    assert_eq!(both.bodies("dead"), "ab");
    both.run(delete("dead"));
    both.wait();
    assert!([Table::Outbox, Table::Pin, Table::Body].iter().all(|table| both.is_empty(*table)));
}

#[test]
fn owner_of_a_rule_with_another_target_does_not_release_blocked_copies() {
    let mut both = Both::with([target("dead", 9), target("other", 9)]);
    ["new", "old"].into_iter().for_each(|name| both.set_user(name, true));
    both.run_as("old", with_rule());
    both.set_user("old", false);
    both.publish("ab");
    let forward = Forward { dropped: "other".into(), ..Forward::default() };
    both.run_as("new", Op::UpdateSub(UpdateSub { queue: "jobs".into(), forward, ..UpdateSub::default() }));
    both.publish("c");
    both.wait();
    assert_eq!([both.bodies("dead"), both.bodies("other")], ["", "b"]);
    assert_eq!(both.counts(), [1, 1, 0]);
}

#[test]
fn redeclaring_with_at_least_once_keeps_unroutable_dead_letters_from_then_on() {
    let strategies: [&[_]; 3] = [&[AMQP], &[AMQP, ("x-dead-letter-strategy", "at-least-once")], &[AMQP]];
    let mut both = Both::with(strategies.map(|labels| declare("jobs", "amq.direct", labels)));
    both.publish("ab");
    assert_eq!(both.counts(), [1, 0, 0]);
}

#[test]
fn dead_letter_with_an_oversized_routing_key_does_not_block_later_ones() {
    let dead_letter = Some(DeadLetter { exchange: "amq.fanout".into(), routing_key: None });
    let options = QueueOptions { dead_letter, ..QueueOptions::default() };
    let jobs = Op::DeclareQueue(DeclareQueue { create: limited("jobs", 1, OnFull::DropOldest), options });
    let mut both = Both::with([target("dead", 9), bind("amq.fanout", "dead", ""), jobs]);
    let headers = vec![Header { name: "quorate-routing-key".into(), value: "é".repeat(200).into() }];
    let (lengths, messages) =
        Publish::pack(&[Message { headers, body: "a".into(), ..Message::default() }.encode_to_vec()]);
    both.run(Op::Publish(Publish { queue: "jobs".into(), lengths, messages, ..Publish::default() }));
    both.publish("bc");
    assert_eq!(both.bodies("dead"), "ab");
}
