//! Random limits on subscriptions, and commands that change the status of a message.

use proptest::prelude::*;
use proptest::sample::select;
use prost::Message as _;
use quorate_machine::command::{
    Cancel, Op, Outcome, Publish, Report, SetSubOptions, SubOptions, Transact,
};
use quorate_machine::message::{Header, Message, attributes};
use quorate_model::naive::Naive;
use quorate_terms::failure;

use crate::ops::{Input, Place, pick_by_share, place};
use crate::{publish, settle, transact};

/// A modification applied to the command that another input generates.
#[derive(Clone, Debug)]
pub enum Change {
    /// Replaces a generated pause command with one that sets these options on the same
    /// subscription.
    Options(SubOptions),
    /// Gives each message an id, and one of three tenants.
    Identified(u8),
    /// Adds results, progress reports and stack traces to a generated settle.
    Reported,
    /// Cancels an unfinished message, by its id if it has one.
    Cancelled(u8),
}

fn with_change(
    input: impl Strategy<Value = Input> + 'static,
    change: impl Strategy<Value = Change> + 'static,
) -> BoxedStrategy<Input> {
    (input, change)
        .prop_map(|both| Input::Changed(both.into()))
        .boxed()
}

pub fn set_options(place: impl Strategy<Value = Place> + 'static) -> BoxedStrategy<Input> {
    let rate = select(
        &[
            (0, 0, 0),
            (0, 0, 0),
            (20, 0, 0),
            (3, 100, 2),
            (1000, 0, 5),
            (1, 1500, 0),
        ][..],
    );
    let all = (
        select(&[0, 150, 5000, 5000][..]),
        rate,
        select(&[0, 0, 1, 3][..]),
        select(&["", "kind", "size"][..]),
    );
    let options = all.prop_map(
        |(keep_status_ms, (rate, rate_period_ms, burst), max_concurrency, per)| {
            let limit_per = if rate + max_concurrency == 0 { "" } else { per }.into();
            Change::Options(SubOptions {
                keep_status_ms,
                rate,
                rate_period_ms,
                burst,
                max_concurrency,
                limit_per,
            })
        },
    );
    with_change(
        place.prop_map(|place| Input::Pause {
            place,
            paused: false,
        }),
        options,
    )
}

pub fn op() -> impl Strategy<Value = Input> {
    let settling = (0usize..256, prop::collection::vec(settle::pick(), 1..5))
        .prop_map(|(consumer, picks)| Input::Settle { consumer, picks });
    prop_oneof![
        2 => set_options(place()),
        6 => with_change(publish::publish_input().prop_map(Input::Publish), any::<u8>().prop_map(Change::Identified)),
        6 => with_change(transact::transact_input().prop_map(Input::Transact), Just(Change::Reported)),
        2 => with_change(settling, Just(Change::Reported)),
        3 => with_change(Just(Input::Tick), any::<u8>().prop_map(Change::Cancelled)),
    ]
}

impl Change {
    pub fn apply(&self, op: Op, naive: &Naive) -> Op {
        let with_stacks = |reasons: &mut Vec<String>| {
            reasons
                .iter_mut()
                .for_each(|reason| *reason = failure::join(reason, &"at main\n".repeat(40)));
        };
        match (self, op) {
            (Self::Options(options), Op::Pause(on)) => Op::SetSubOptions(SetSubOptions {
                namespace: on.namespace,
                queue: on.queue,
                name: on.name,
                options: options.clone(),
            }),
            (Self::Identified(first), Op::Publish(publish)) => {
                Op::Publish(with_ids(publish, *first))
            }
            (Self::Reported, Op::Settle(mut settle)) => {
                with_stacks(&mut settle.reasons);
                Op::Settle(settle)
            }
            (Self::Reported, Op::Transact(mut transact)) => {
                with_stacks(&mut transact.reasons);
                for (nth, lease) in (0..).zip(&mut transact.settle) {
                    if matches!(lease.range.outcome(), Outcome::Ack | Outcome::Extend) {
                        lease.range.count = 1;
                        transact.reports.push(Report {
                            nth,
                            value: lease.range.first_token.to_string().into(),
                        });
                    }
                }
                Op::Transact(transact)
            }
            (Self::Cancelled(share), op) => cancel_unfinished_message(naive, *share).unwrap_or(op),
            (_, op) => op,
        }
    }
}

fn with_ids(publish: Publish, first: u8) -> Publish {
    let mut rest = publish.messages.clone();
    let mut all = Vec::new();
    let mut found = 0;
    for (nth, length) in (usize::from(first)..).zip(&publish.lengths) {
        let Ok(mut message) = Message::decode(rest.split_to(rest.len().min(*length as usize)))
        else {
            return publish;
        };
        message.id = format!("id-{}", nth % 40);
        message.headers.insert(
            0,
            Header {
                name: "kind".into(),
                value: ["a", "b", "b", "c"][nth % 4].into(),
            },
        );
        found |= attributes(&message);
        all.push(message.encode_to_vec());
    }
    let (lengths, messages) = Publish::pack(&all);
    Publish {
        lengths,
        messages,
        attributes: found,
        ..publish
    }
}

fn cancel_unfinished_message(naive: &Naive, share: u8) -> Option<Op> {
    let all = naive.queues.iter().filter(|(name, _)| !name.contains('/'));
    let open = all.flat_map(|(name, queue)| {
        queue
            .subs
            .values()
            .flat_map(|sub| sub.open())
            .map(move |row| (name, row.position, &row.id))
    });
    let (queue, position, id) = *pick_by_share(&Vec::from_iter(open), share.into())?;
    let queue = queue.clone();
    let position = if id.is_empty() { position } else { 0 };
    let cancel = Cancel {
        queue,
        position,
        id: id.clone(),
        if_delayed: share.is_multiple_of(2),
        in_any_state: true,
    };
    Some(Op::Transact(Transact {
        cancel: vec![cancel],
        ..Transact::default()
    }))
}
