//! Generates changes to fan-ins and events.

use proptest::prelude::*;
use proptest::sample::select;
use prost::Message as _;
use quorate_machine::command::{Join, JoinKind};
use quorate_machine::message::Message;

use crate::ops::QUEUES;

/// Generates a few changes to fan-ins and events, for the queues of the default namespace. Names
/// come from a small set, so that several changes hit the same fan-in or event.
pub fn joins() -> impl Strategy<Value = Vec<Join>> {
    use JoinKind::{Child, Signal, Timeout, Wait};
    let kind = select(&[Child, Child, Child, Timeout, Wait, Wait, Signal, Signal][..]);
    let one = (
        kind,
        0..3u8,
        0..2u32,
        0..3usize,
        1..900u64,
        select(&["", "a", "b"][..]),
    );
    let one = one.prop_map(|(kind, name, index, queue, timeout_ms, key)| {
        let is_event = matches!(kind, Wait | Signal);
        let name = format!("{}/{name}", if is_event { "event" } else { "fan-in" });
        let id = if is_event {
            name.clone()
        } else {
            String::new()
        };
        let join = Join {
            key: name,
            kind: kind.into(),
            ..Join::default()
        };
        if kind == Signal {
            return Join {
                event: index.to_string(),
                ..join
            };
        }
        let message = Message {
            id,
            key: key.into(),
            ..Message::default()
        }
        .encode_to_vec()
        .into();
        let timeout_ms = if kind == Child { 0 } else { timeout_ms };
        Join {
            index,
            of: 2,
            timeout_ms,
            queue: QUEUES[queue].into(),
            message,
            ..join
        }
    });
    prop::collection::vec(one, 1..3)
}
