//! Generates random forwarding rules and tracks their outcomes.

use quorate_machine::command::{Forward, ForwardOn};
use quorate_model::naive::{Naive, Sub};

use crate::Tally;
use crate::ops::QUEUES;
use crate::settings::Defect;
use crate::tally::add;

/// The forward rules that a generated subscription starts with. They target only initial queues
/// that exist before the subscription does. The queue in the other namespace has no rules.
pub fn default_rules(queue: usize, sub: usize) -> Forward {
    match (queue, sub) {
        (1 | 2, 0) => forward_rules_to(&QUEUES[..queue], queue + 1),
        (0..=2, 1..) => forward_rules_to(
            &[QUEUES[(queue + 1) % 3], QUEUES[(queue + 2) % 3]],
            queue + sub,
        ),
        _ => Forward::default(),
    }
}

/// Builds forward rules that target `queues`. Three of the four triggers (exhausted, parked,
/// expired, dropped) get a rule, and `share` selects which.
fn forward_rules_to(queues: &[&str], share: usize) -> Forward {
    let to = |event: usize| match (share + event) % 4 {
        3 => String::new(),
        other => queues[other % queues.len()].into(),
    };
    Forward {
        exhausted: to(0),
        parked: to(1),
        expired: to(2),
        dropped: to(3),
    }
}

/// Picks the forward rules for an update: either unchanged, or targeting any other existing queue.
/// Arbitrary targets create cycles, which exercise loop detection.
pub fn updated(
    naive: &Naive,
    queue: usize,
    share: usize,
    defect: Defect,
    known: Option<&Sub>,
) -> Forward {
    let there = |other: &&str| *other != QUEUES[queue] && naive.queues.contains_key(*other);
    let others: Vec<&str> = QUEUES[..5].iter().rev().copied().filter(there).collect();
    let good = match (share % 5, known) {
        (0 | 1, Some(sub)) => sub.forward.clone(),
        _ if queue > 4 || others.is_empty() => Forward::default(),
        _ => forward_rules_to(&others, share),
    };
    defect.forward(good, QUEUES[queue])
}

/// Counts the coverage cases for the messages that the last Raft entry forwarded.
pub fn count(naive: &Naive, tally: &mut Tally) {
    for (on, problem) in &naive.forwarded {
        let case = match (on, *problem) {
            (ForwardOn::Exhausted, None) => "forwarded when exhausted",
            (ForwardOn::Parked, None) => "forwarded when parked",
            (ForwardOn::Expired, None) => "forwarded when expired",
            (ForwardOn::Dropped, None) => "forwarded when dropped",
            (_, Some("there is no such queue")) => "not forwarded to a deleted queue",
            (_, Some("it came from there")) => "not forwarded in a circle",
            (_, Some("it has no room")) => "not forwarded to a full queue",
            (_, Some(_)) => "not forwarded without a key",
            (ForwardOn::Unspecified, None) => "forwarded for nothing",
        };
        add(tally, case, 1);
    }
}
