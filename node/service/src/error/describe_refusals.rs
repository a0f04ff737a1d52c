//! The client-facing form of the state machine's refusals.

use quorate_machine::reply::{Found, Part, Problem, Refusal};

use super::describe::{Describe, Description, Details, facts};
use super::reason::Reason;

impl Describe for Refusal {
    fn describe(&self) -> Description {
        let description = Description::new(reason(self), self.to_string());
        let description = match self {
            Self::LagReached { .. } => description
                .action("start a consumer, seek or delete the subscription, or raise its max_lag"),
            Self::StepsHeldUp { .. } => {
                description.action("retry when the shard is back; see `quorate shard list`")
            }
            Self::SchemaViolation { .. } => {
                description.action("correct the body; `quorate schema show` prints the schema")
            }
            Self::BehindStep => {
                description.action("retry later; `quorate queue show` says what is blocked")
            }
            Self::PreconditionFailed {
                part: Part::Settle, ..
            } => description.action(Reason::StaleLease.action()),
            _ => description,
        };
        Description {
            details: details(self),
            ..description
        }
    }
}

fn reason(refusal: &Refusal) -> Reason {
    match refusal {
        // Report a schema violation as `Invalid`: released clients isolate a bad message from its
        // batch only for that reason code.
        Refusal::Invalid { .. } | Refusal::SchemaViolation { .. } => Reason::Invalid,
        Refusal::UnknownNamespace(_) => Reason::UnknownNamespace,
        Refusal::NamespaceExists(_) => Reason::NamespaceExists,
        Refusal::NamespaceInUse { .. } => Reason::NamespaceInUse,
        Refusal::UnknownExchange(_) => Reason::UnknownExchange,
        Refusal::InUse { .. } | Refusal::AwaitsQueue(_) => Reason::InUse,
        Refusal::QuotaReached { .. } => Reason::QuotaReached,
        Refusal::UnknownQueue(_) => Reason::UnknownQueue,
        Refusal::UnknownSubscription(_) => Reason::UnknownSubscription,
        Refusal::QueueExists(_) | Refusal::SettingsDiffer { is_queue: true, .. } => {
            Reason::QueueExists
        }
        Refusal::SubscriptionExists(_) | Refusal::SettingsDiffer { .. } => {
            Reason::SubscriptionExists
        }
        Refusal::UnknownUser(_) | Refusal::UnknownToken(_) => Reason::UnknownUser,
        Refusal::UserExists(_) => Reason::UserExists,
        Refusal::LastAdmin => Reason::LastAdmin,
        Refusal::AccessChanged => Reason::AccessChanged,
        Refusal::Moved | Refusal::Unvalidated(_) => Reason::NoQuorum,
        Refusal::RevisionChanged { .. } => Reason::RevisionChanged,
        Refusal::LastSubscription => Reason::LastSubscription,
        Refusal::OutOfRange { .. } => Reason::OutOfRange,
        Refusal::UnknownMessage(_) | Refusal::UnknownId(_) => Reason::UnknownMessage,
        Refusal::NotDelayed(_) => Reason::NotDelayed,
        Refusal::UnknownRun { .. } => Reason::UnknownRun,
        Refusal::RunFinished { .. } => Reason::RunFinished,
        Refusal::JournalFull { .. } => Reason::JournalFull,
        Refusal::QueueFull { .. } | Refusal::LagReached { .. } | Refusal::CopiesPending { .. } => {
            Reason::QueueFull
        }
        Refusal::TransitFull { .. }
        | Refusal::Stopped(_)
        | Refusal::StepsHeldUp { .. }
        | Refusal::BehindStep => Reason::QueueFull,
        Refusal::PartitionRequired { .. } => Reason::PartitionRequired,
        Refusal::TooFewPartitions(_) => Reason::TooFewPartitions,
        Refusal::CrossPartition { .. } => Reason::CrossPartition,
        Refusal::Postponed => Reason::Overloaded,
        Refusal::Unroutable(_) => Reason::Unroutable,
        Refusal::PreconditionFailed { .. } => Reason::PreconditionFailed,
        Refusal::LimitReached { .. } => Reason::LimitReached,
        Refusal::UnknownProducer => Reason::UnknownProducer,
        Refusal::ProducerFenced { .. } | Refusal::ProducerTaken { .. } => Reason::ProducerFenced,
        Refusal::SequenceGap { .. } => Reason::SequenceGap,
        Refusal::ReceiptForgotten { .. } => Reason::ReceiptForgotten,
        Refusal::UnknownConsumer => Reason::UnknownConsumer,
        Refusal::ConsumerFenced { .. } => Reason::ConsumerFenced,
        Refusal::StaleLease => Reason::StaleLease,
        Refusal::NeverLeased => Reason::NeverLeased,
    }
}

fn details(refusal: &Refusal) -> Details {
    match refusal {
        Refusal::Invalid { field, problem } => invalid_details(field, problem),
        Refusal::UnknownNamespace(name) | Refusal::NamespaceExists(name) => {
            facts([("namespace", name)])
        }
        Refusal::NamespaceInUse { queues, keys } => facts([("queues", queues), ("keys", keys)]),
        Refusal::QuotaReached { what, limit } | Refusal::LimitReached { what, limit } => {
            facts([("what", what), ("limit", limit)])
        }
        Refusal::SchemaViolation {
            queue,
            index,
            pointer,
            ..
        } => violation_details(queue, *index, pointer),
        Refusal::UnknownQueue(name) | Refusal::QueueExists(name) | Refusal::Unvalidated(name) => {
            facts([("queue", name)])
        }
        Refusal::SettingsDiffer { is_queue, name, .. } => {
            facts([(if *is_queue { "queue" } else { "subscription" }, name)])
        }
        Refusal::UnknownSubscription(name) | Refusal::SubscriptionExists(name) => {
            facts([("subscription", name)])
        }
        Refusal::RevisionChanged { given, current }
        | Refusal::ProducerFenced { given, current }
        | Refusal::ConsumerFenced { given, current } => {
            facts([("given", given), ("current", current)])
        }
        Refusal::OutOfRange {
            position,
            first,
            next,
        } => facts([("position", position), ("first", first), ("next", next)]),
        Refusal::UnknownMessage(position) | Refusal::NotDelayed(position) => {
            facts([("position", position)])
        }
        Refusal::UnknownExchange(name) => facts([("exchange", name)]),
        Refusal::AwaitsQueue(queue) => facts([("what", &"messages in transit"), ("queue", queue)]),
        Refusal::Stopped(queue) => facts([("what", &"stopped binding or route"), ("queue", queue)]),
        Refusal::BehindStep => facts([("what", &"steps in transit")]),
        Refusal::StepsHeldUp { name, shard } => facts([
            ("what", &"steps in transit"),
            ("name", name),
            ("shard", shard),
        ]),
        Refusal::InUse { name, what } => facts([("name", name), ("what", what)]),
        Refusal::UnknownId(id) => facts([("id", id)]),
        Refusal::UnknownRun { workflow, id } => facts([("workflow", workflow), ("id", id)]),
        Refusal::RunFinished { id, state } => facts([("id", id), ("state", state)]),
        Refusal::JournalFull { id, what, limit } => {
            facts([("id", id), ("what", what), ("limit", limit)])
        }
        Refusal::UnknownUser(name) | Refusal::UserExists(name) => facts([("user", name)]),
        Refusal::UnknownToken(name) => facts([("token", name)]),
        Refusal::QueueFull {
            what,
            holds,
            more,
            limit,
        } => capacity_details(what, *holds, *more, *limit),
        Refusal::CopiesPending { messages, bytes } => copies_details(*messages, *bytes),
        Refusal::LagReached {
            subscription,
            holds,
            more,
            limit,
        } => lag_details(subscription, *holds, *more, *limit),
        Refusal::TransitFull {
            partition,
            messages,
            bytes,
        } => transit_details(*partition, *messages, *bytes),
        Refusal::PartitionRequired { queue, partitions }
        | Refusal::CrossPartition {
            queue, partitions, ..
        } => facts([("queue", queue), ("partitions", partitions)]),
        Refusal::TooFewPartitions(partitions) => facts([("partitions", partitions)]),
        Refusal::Unroutable(subject) => facts([("subject", subject)]),
        Refusal::PreconditionFailed { part, nth, found } => {
            precondition_details(*part, *nth, *found)
        }

        Refusal::ProducerTaken { epoch } => facts([("current", epoch)]),
        Refusal::SequenceGap { given, last } => facts([("given", given), ("last", last)]),
        Refusal::ReceiptForgotten { given, acked } => facts([("given", given), ("acked", acked)]),
        Refusal::LastSubscription
        | Refusal::Postponed
        | Refusal::LastAdmin
        | Refusal::AccessChanged
        | Refusal::Moved
        | Refusal::UnknownProducer
        | Refusal::UnknownConsumer
        | Refusal::StaleLease
        | Refusal::NeverLeased => Vec::new(),
    }
}

fn copies_details(messages: u64, bytes: u64) -> Details {
    facts([
        ("what", &"pending copies"),
        ("holds", &messages),
        ("bytes", &bytes),
    ])
}

fn transit_details(partition: u32, messages: u64, bytes: u64) -> Details {
    facts([
        ("what", &"messages in transit"),
        ("partition", &partition),
        ("holds", &messages),
        ("bytes", &bytes),
    ])
}

fn violation_details(queue: &str, index: Option<u32>, pointer: &str) -> Details {
    let mut all = facts([("field", &"body"), ("queue", &queue), ("pointer", &pointer)]);
    all.extend(index.into_iter().flat_map(|it| facts([("index", &it)])));
    all
}

fn capacity_details(what: &str, holds: u64, more: u64, limit: u64) -> Details {
    facts([
        ("what", &what),
        ("holds", &holds),
        ("more", &more),
        ("limit", &limit),
    ])
}

fn lag_details(subscription: &str, holds: u64, more: u64, limit: u64) -> Details {
    facts([
        ("subscription", &subscription),
        ("what", &"messages"),
        ("holds", &holds),
        ("more", &more),
        ("limit", &limit),
    ])
}

fn invalid_details(field: &'static str, problem: &Problem) -> Details {
    match problem {
        Problem::Over {
            found,
            limit,
            unit: _,
        } => facts([("field", &field), ("found", found), ("limit", limit)]),
        Problem::NotWithin { found, min, max } => facts([
            ("field", &field),
            ("found", found),
            ("least", min),
            ("limit", max),
        ]),
        Problem::Other(_) => facts([("field", &field)]),
    }
}

fn precondition_details(part: Part, nth: u32, found: Found) -> Details {
    let part = match part {
        Part::Require => "require",
        Part::Settle => "settle",
        Part::TakeParked => "take_parked",
    };
    let (Found::Version(value)
    | Found::Tail(value)
    | Found::Length(value)
    | Found::NotHeld(value)
    | Found::NotParked(value)) = found;
    facts([("part", &part), ("nth", &nth), ("found", &value)])
}
