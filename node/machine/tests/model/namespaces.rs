//! Generates random namespaces and commands for non-default namespaces.

use proptest::prelude::*;
use quorate_machine::command::{Op, PutNamespace, Quotas};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_model::naive::Naive;
use quorate_model::namespaces::parts;

const NAMES: [&str; 3] = ["shop", "bank", "default"];

#[derive(Clone, Copy, Debug)]
pub struct NamespaceChange {
    name: &'static str,
    /// The value from which the namespace's quotas are derived, or `None` to delete the namespace.
    most: Option<u64>,
    /// Whether to send the wrong revision.
    stale: bool,
}

impl NamespaceChange {
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            most: Some(0),
            stale: false,
        }
    }

    pub fn resolve(self, naive: &Naive) -> Op {
        let revision =
            naive.space(self.name).map_or(0, |space| space.revision) + u64::from(self.stale);
        // Most commands use the default namespace, so its quotas are generous.
        let more = if self.name == "default" { 1000 } else { 0 };
        let some = |most: u64| if most == 0 { 0 } else { most + more };
        let quotas = self.most.map(|most| Quotas {
            queues: some(most),
            subscriptions: some(most.min(1)),
            consumers: some(most.min(2)),
            keys: u64::from(self.most == Some(3)),
            idempotency_keys: u64::from(self.most == Some(2)),
            ..Quotas::default()
        });
        Op::PutNamespace(PutNamespace {
            name: self.name.into(),
            revision,
            quotas,
        })
    }
}

pub fn namespace_change() -> impl Strategy<Value = NamespaceChange> {
    let most = prop_oneof![2 => Just(None), 5 => (0u64..4).prop_map(Some)];
    (
        prop::sample::select(&NAMES[..]),
        most,
        prop::bool::weighted(0.1),
    )
        .prop_map(|(name, most, stale)| NamespaceChange { name, most, stale })
}

/// If the command's queue name includes a namespace, as `shop\0free` does, moves that namespace
/// into the command's `namespace` field.
pub fn into_namespace(mut op: Op) -> Op {
    let (namespace, queues): (&mut String, Vec<&mut String>) = match &mut op {
        Op::CreateQueue(one) => (&mut one.namespace, vec![&mut one.name]),
        Op::DeclareQueue(one) => (&mut one.create.namespace, vec![&mut one.create.name]),
        Op::RenewQueue(one) => (&mut one.namespace, vec![&mut one.name]),
        Op::RemoveQueue(one) => (&mut one.namespace, vec![&mut one.name]),
        Op::UpdateQueue(one) => (&mut one.namespace, vec![&mut one.name]),
        Op::DeleteQueue(one) => (&mut one.namespace, vec![&mut one.name]),
        Op::Purge(one) => (&mut one.namespace, vec![&mut one.name]),
        Op::CreateSub(one) => (&mut one.namespace, vec![&mut one.queue]),
        Op::UpdateSub(one) => (&mut one.namespace, vec![&mut one.queue]),
        Op::DeleteSub(one) => (&mut one.namespace, vec![&mut one.queue]),
        Op::SetSubOptions(one) => (&mut one.namespace, vec![&mut one.queue]),
        Op::Pause(one) => (&mut one.namespace, vec![&mut one.queue]),
        Op::Seek(one) => (&mut one.namespace, vec![&mut one.queue]),
        Op::Attach(one) => (&mut one.namespace, vec![&mut one.queue]),
        Op::Publish(one) => (&mut one.namespace, vec![&mut one.queue]),
        Op::Reschedule(one) => (&mut one.namespace, vec![&mut one.queue]),
        Op::Unpark(one) => (&mut one.namespace, vec![&mut one.queue]),
        Op::Transact(one) => {
            // Drop the transaction's preconditions, settles, fan-ins and events. They name the
            // default namespace's queues, and would make nearly all transactions in `shop` fail.
            if let [only] = &one.publish[..]
                && parts(&only.queue).0 == "shop"
            {
                one.require.clear();
                one.settle.clear();
                one.joins.clear();
            }
            let settles = one.settle.iter_mut().map(|settle| &mut settle.queue);
            let publishes = one.publish.iter_mut().map(|publish| &mut publish.queue);
            (&mut one.namespace, settles.chain(publishes).collect())
        }
        Op::OpenProducer(_)
        | Op::CloseProducer(_)
        | Op::DeclareExchange(_)
        | Op::RemoveExchange(_)
        | Op::Bind(_)
        | Op::Credit(_)
        | Op::Detach(_)
        | Op::Settle(_)
        | Op::Tick(_)
        | Op::PartitionQueue(_)
        | Op::Relay(_)
        | Op::TrimRelayed(_)
        | Op::AvoidPartitions(_)
        | Op::Import(_)
        | Op::EndSplit(_)
        | Op::CreateLog(_)
        | Op::UpdateLog(_)
        | Op::Append(_)
        | Op::Mark(_)
        | Op::TrimLog(_)
        | Op::GiveNodeIds(_)
        | Op::RaiseVersion(_)
        | Op::PutLayout(_)
        | Op::PlaceNamespace(_)
        | Op::ClosePlacement(_)
        | Op::SyncCatalogue(_)
        | Op::BeginEpoch(_)
        | Op::PutUser(_)
        | Op::PutNamespace(_)
        | Op::RecordAudit(_) => return op,
    };
    for queue in queues {
        if let (other @ ("shop" | "bank"), name) = parts(queue) {
            *namespace = other.into();
            *queue = name.to_owned();
        }
    }
    op
}

/// The coverage case for a namespace change, a quota rejection or a write to another namespace.
pub fn coverage_case(op: &Op, answer: &Outcome) -> Option<&'static str> {
    match (op, answer) {
        (_, Err(Refusal::QuotaReached { .. })) => Some("quota reached"),
        (_, Err(Refusal::UnknownNamespace(_))) => Some("unknown namespace"),
        (Op::PutNamespace(_), Err(Refusal::NamespaceInUse { .. })) => Some("namespace in use"),
        (Op::PutNamespace(PutNamespace { quotas: None, .. }), Ok(_)) => Some("namespace deleted"),
        (Op::PutNamespace(_), Ok(Reply::Updated { revision: 1 })) => Some("namespace created"),
        (Op::PutNamespace(_), Ok(_)) => Some("quotas changed"),
        (Op::Publish(one), Ok(_)) if one.namespace == "shop" => Some("published elsewhere"),
        (Op::Transact(one), Ok(_)) if one.namespace == "shop" => Some("transaction elsewhere"),
        _ => None,
    }
}
