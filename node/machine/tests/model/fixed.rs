//! Fixed command sequences for cases that the random search reaches too rarely.

use quorate_machine::command::{
    CreateQueue, Forward, OnFull, Publish, PublishTo, QueueSettings, Transact,
};
use quorate_machine::message::{Header, Message, attributes};

use super::{Entry, Input, Machine, Op, Tally, Tick, Upgrade, run};

fn assert_matches_model(ops: &[Op], machine: Machine) {
    let entry = |op: &Op| Entry {
        advance_ms: 0,
        rebuild: false,
        ops: vec![Input::Fixed(op.clone().into())],
    };
    run(
        ops.iter().map(entry).collect(),
        Some(machine),
        &mut Tally::new(),
    )
    .expect("they agree");
}

#[test]
fn dead_letter_pending_during_an_upgrade_gets_the_headers_of_the_new_format_version() {
    let queue = QueueSettings {
        max_length: 1,
        on_full: OnFull::DropOldest.into(),
        ..QueueSettings::default()
    };
    let plain = CreateQueue::default;
    let forward = Forward {
        dropped: "dead".into(),
        ..Forward::default()
    };
    let headers = vec![Header {
        name: "forwarded-through".into(),
        value: "elsewhere".into(),
    }];
    let (lengths, messages) = Publish::pack(&vec![
        prost::Message::encode_to_vec(&Message {
            headers,
            ..Message::default()
        });
        8
    ]);
    let ops: [Op; 5] = [
        CreateQueue {
            name: "dead".into(),
            ..plain()
        }
        .into(),
        CreateQueue {
            name: "work".into(),
            queue,
            forward,
            ..plain()
        }
        .into(),
        Publish {
            queue: "work".into(),
            lengths,
            messages,
            ..Publish::default()
        }
        .into(),
        Tick {}.into(),
        Tick {}.into(),
    ];
    let upgrade = Upgrade {
        old_version: 1,
        entries_left: 3,
    };
    assert_matches_model(&ops, Machine::with(1, upgrade));
}

#[test]
fn refusal_does_not_count_the_unscanned_messages_of_its_own_transaction() {
    let queue = QueueSettings {
        max_bytes: 100,
        on_full: OnFull::Reject.into(),
        ..QueueSettings::default()
    };
    let part = |bytes| {
        let message = Message {
            delay_ms: 100,
            body: vec![0; bytes].into(),
            ..Message::default()
        };
        let (lengths, messages) = Publish::pack(&[prost::Message::encode_to_vec(&message)]);
        PublishTo {
            queue: "work".into(),
            lengths,
            messages,
            attributes: attributes(&message),
        }
    };
    let ops = [
        CreateQueue {
            name: "work".into(),
            queue,
            ..CreateQueue::default()
        }
        .into(),
        Transact {
            publish: vec![part(10), part(200)],
            ..Transact::default()
        }
        .into(),
    ];
    assert_matches_model(&ops, Machine::with(1, Upgrade::NONE));
}
