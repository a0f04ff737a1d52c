//! Tests dead letters and forwarded copies that are blocked by their own route or content. Such a
//! message must not hold up the others.

use prost::Message as _;
use quorate_machine::command::{
    Bind, Binding, CreateQueue, DeclareExchange, Exchange, ExchangeKind, Forward, HeaderRule,
    OnFull, Op, Publish, Retain,
};
use quorate_machine::message::{Header, Message};
use quorate_machine::read::Warning;
use quorate_machine::tables::{Blocked, Table};

use crate::both::Both;
use crate::exchanges::bind;
use crate::outbox::{AMQP, declare, limited, target};

/// Declares the queue `jobs`, which holds one message. Each new message displaces the previous one,
/// which is dead-lettered with its original routing key.
pub fn jobs(exchange: &str, labels: &[(&str, &str)]) -> Op {
    let Op::DeclareQueue(mut jobs) = declare("jobs", exchange, labels) else {
        unreachable!()
    };
    jobs.options
        .dead_letter
        .as_mut()
        .expect("it has one")
        .routing_key = None;
    Op::DeclareQueue(jobs)
}

pub fn publish(messages: impl IntoIterator<Item = Message>) -> Op {
    let (lengths, messages) = Publish::pack(
        &messages
            .into_iter()
            .map(|one| one.encode_to_vec())
            .collect::<Vec<_>>(),
    );
    Op::Publish(Publish {
        queue: "jobs".into(),
        lengths,
        messages,
        ..Publish::default()
    })
}

pub fn with_header(name: &str, value: &str, body: char) -> Message {
    let headers = vec![Header {
        name: name.into(),
        value: value.to_owned().into(),
    }];
    Message {
        headers,
        body: body.to_string().into(),
        ..Message::default()
    }
}

/// Publishes each letter with a header that says whether it is `upper` or `lower` case.
fn publish_letters(both: &mut Both, header: &str, bodies: &str) {
    for body in bodies.chars() {
        both.run(publish([with_header(
            header,
            if body.is_uppercase() {
                "upper"
            } else {
                "lower"
            },
            body,
        )]));
    }
}

pub const KEY: &str = "quorate-routing-key";

fn bind_by_header(case: &str) -> Op {
    let headers = vec![HeaderRule {
        name: "case".into(),
        value: Some(case.into()),
    }];
    let binding = Binding {
        source: "amq.headers".into(),
        target: case.into(),
        headers,
        ..Binding::default()
    };
    Op::Bind(Bind {
        binding,
        ..Bind::default()
    })
}

fn exchange(name: &str, kind: ExchangeKind, alternate: &str) -> Op {
    let exchange = Exchange {
        kind: kind.into(),
        alternate: alternate.into(),
        ..Exchange::default()
    };
    Op::DeclareExchange(DeclareExchange {
        name: name.into(),
        exchange,
        ..DeclareExchange::default()
    })
}

#[test]
fn unroutable_dead_letters_keep_their_order_and_do_not_delay_routable_ones() {
    let route = |name: &str, case: &str| match name {
        "" => vec![target(case, 9)],
        "amq.headers" => vec![target(case, 9), bind_by_header(case)],
        _ => vec![target(case, 9), bind("amq.direct", case, case)],
    };
    for (name, header) in [
        ("amq.direct", KEY),
        ("", KEY),
        ("front", KEY),
        ("amq.headers", "case"),
    ] {
        let mut both = Both::with([
            exchange("front", ExchangeKind::Direct, "amq.direct"),
            jobs(name, &[]),
        ]);
        route(name, "lower").into_iter().for_each(|op| both.run(op));
        publish_letters(&mut both, header, "AaBbC");
        both.wait();
        assert_eq!(
            (both.bodies("lower").as_str(), both.counts()),
            ("ab", [2, 2, 0]),
            "{name}"
        );
        let key = if header == KEY { "upper" } else { "jobs" };
        let to = format!("exchange {name:?} with the routing key {key:?}");
        assert_eq!(
            both.warnings("jobs"),
            [Warning::CopiesBlocked(to, 2, Blocked::Unroutable)]
        );
        route(name, "upper").into_iter().for_each(|op| both.run(op));
        // The dead letter C is routable at once, but must wait behind A and B.
        publish_letters(&mut both, header, "cd");
        both.wait();
        assert_eq!(
            [both.bodies("upper"), both.bodies("lower")],
            ["ABC", "abc"],
            "{name}"
        );
        assert!(
            [Table::Outbox, Table::Pending, Table::Pin]
                .iter()
                .all(|table| both.is_empty(*table))
        );
    }
}

#[test]
fn new_header_binding_receives_matching_pending_dead_letters_in_order() {
    let mut both = Both::with([
        target("lower", 9),
        target("pay", 9),
        jobs("amq.headers", &[]),
    ]);
    both.run(bind_by_header("lower"));
    let send = |both: &mut Both, case, kind, body| {
        let mut message = with_header("case", case, body);
        message
            .headers
            .extend(with_header("kind", kind, body).headers);
        both.run(publish([message]));
    };
    for (case, kind, body) in [
        ("x", "ship", '-'),
        ("x", "pay", 'A'),
        ("y", "ship", '-'),
        ("x", "pay", 'B'),
    ] {
        send(&mut both, case, kind, body);
    }
    both.wait();
    let to = r#"exchange "amq.headers" with the routing key "jobs""#;
    assert_eq!(
        both.warnings("jobs"),
        [Warning::CopiesBlocked(to.into(), 3, Blocked::Unroutable)]
    );
    let Op::Bind(mut pay) = bind_by_header("pay") else {
        unreachable!()
    };
    pay.binding.headers[0].name = "kind".into();
    both.run(Op::Bind(pay));
    "CD".chars()
        .for_each(|body| send(&mut both, "x", "pay", body));
    both.wait();
    assert_eq!((both.bodies("pay").as_str(), both.counts()[0]), ("ABC", 2));
}

#[test]
fn unauthorized_binding_does_not_delay_an_authorized_binding_to_the_same_queue() {
    let mut both = Both::with([target("all", 9), target("dead", 9), jobs("amq.topic", &[])]);
    both.run(bind("amq.topic", "all", "#"));
    both.run(bind("amq.topic", "dead", "lower"));
    ["root", "app"]
        .into_iter()
        .for_each(|name| both.set_user(name, true));
    both.run_as("app", bind("amq.topic", "dead", "upper"));
    both.run(both.put_user("app", Some(Vec::new())));
    publish_letters(&mut both, KEY, "AaBbC");
    both.wait();
    assert_eq!(both.bodies("dead"), "ab");
    both.set_user("app", true);
    publish_letters(&mut both, KEY, "D");
    both.wait();
    assert_eq!(
        [both.bodies("all"), both.bodies("dead")],
        ["AaBbC", "abABC"]
    );
}

#[test]
fn dead_letters_with_different_keys_keep_their_order_while_the_exchange_has_no_binding() {
    let mut both = Both::with([target("dead", 9), jobs("amq.fanout", &[])]);
    publish_letters(&mut both, KEY, "AaBbC");
    both.wait();
    both.run(bind("amq.fanout", "dead", ""));
    both.wait();
    assert_eq!(both.bodies("dead"), "AaBb");
}

#[test]
fn at_most_once_dead_letters_older_than_their_exchange_are_kept_until_a_binding_matches() {
    let mut both = Both::with([
        target("lower", 9),
        target("upper", 9),
        jobs("late", &[AMQP]),
    ]);
    publish_letters(&mut both, KEY, "AaBC");
    both.run(exchange("late", ExchangeKind::Direct, ""));
    both.run(bind("late", "lower", "lower"));
    both.wait();
    publish_letters(&mut both, KEY, "x"); // C never waited, so it is dropped as in RabbitMQ
    assert_eq!(both.counts(), [2, 1, 1]);
    both.run(bind("late", "upper", "upper"));
    both.wait();
    assert_eq!([both.bodies("upper"), both.bodies("lower")], ["AB", "a"]);
}

/// A state in which the owner of the binding to `stopped` has lost its grants, and the messages `a`
/// and `b` were dead-lettered afterwards.
fn with_stopped_binding(source: &str) -> Both {
    let mut both = Both::with([
        target("works", 9),
        target("stopped", 9),
        jobs("amq.fanout", &[AMQP]),
    ]);
    both.run(bind("amq.fanout", "works", ""));
    both.run(exchange("inner", ExchangeKind::Fanout, ""));
    let binding = Binding {
        source: "amq.fanout".into(),
        target: "inner".into(),
        to_exchange: true,
        ..Binding::default()
    };
    both.run(Op::Bind(Bind {
        binding,
        ..Bind::default()
    }));
    ["root", "app"]
        .into_iter()
        .for_each(|name| both.set_user(name, true));
    both.run_as("app", bind(source, "stopped", ""));
    both.run(both.put_user("app", Some(Vec::new())));
    both.publish("abc");
    both.wait();
    assert_eq!([both.bodies("works"), both.bodies("stopped")], ["ab", ""]);
    assert_eq!(
        both.warnings("jobs"),
        [Warning::CopiesBlocked(
            "queue stopped".into(),
            2,
            Blocked::NotPermitted
        )]
    );
    both
}

#[test]
fn binding_delivers_pending_dead_letters_in_order_once_its_owner_regains_permission() {
    for source in ["amq.fanout", "inner"] {
        let mut both = with_stopped_binding(source);
        both.set_user("app", true);
        both.publish("d");
        both.wait();
        assert_eq!(
            [both.bodies("works"), both.bodies("stopped")],
            ["abc", "abc"]
        );
    }
}

#[test]
fn removing_an_unauthorized_binding_drops_its_pending_dead_letters() {
    let mut both = with_stopped_binding("amq.fanout");
    let Op::Bind(stopped) = bind("amq.fanout", "stopped", "") else {
        unreachable!()
    };
    both.run(Op::Bind(Bind {
        remove: true,
        ..stopped
    }));
    both.wait();
    assert_eq!(
        (both.bodies("stopped").as_str(), both.counts()),
        ("", [0, 2, 2])
    );
}

#[test]
fn keyless_dead_letter_for_a_compacted_queue_does_not_delay_keyed_ones() {
    let forward = Forward {
        dropped: "dead".into(),
        ..Forward::default()
    };
    let with_rule = Op::CreateQueue(CreateQueue {
        forward,
        ..limited("jobs", 1, OnFull::DropOldest)
    });
    for source in [with_rule, declare("jobs", "", &[])] {
        let mut dead = CreateQueue {
            name: "dead".into(),
            ..CreateQueue::default()
        };
        dead.queue.retain = Retain {
            latest_per_key: true,
            ..Retain::default()
        };
        let mut both = Both::with([Op::CreateQueue(dead), source]);
        for (key, body) in [("", "a"), ("1", "b"), ("", "c"), ("2", "d"), ("", "e")] {
            both.run(publish([Message {
                key: key.into(),
                body: body.into(),
                ..Message::default()
            }]));
        }
        both.wait();
        assert_eq!(
            (both.bodies("dead").as_str(), both.counts()),
            ("bd", [2, 2, 0])
        );
    }
}
