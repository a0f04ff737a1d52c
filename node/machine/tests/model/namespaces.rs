//! Random namespaces, and commands that are for another one than `default`.

use proptest::prelude::*;
use quorate_machine::command::{PutNamespace, Quotas, Verb};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_model::naive::Naive;
use quorate_model::namespaces::parts;

const NAMES: [&str; 3] = ["shop", "bank", "default"];

#[derive(Clone, Copy, Debug)]
pub struct Putting {
    name: &'static str,
    /// None: the namespace is deleted.
    most: Option<u64>,
    /// Not the revision that it has.
    stale: bool,
}

impl Putting {
    pub fn new(name: &'static str) -> Self {
        Self { name, most: Some(0), stale: false }
    }

    pub fn resolve(self, naive: &Naive) -> Verb {
        let revision = naive.space(self.name).map_or(0, |space| space.revision) + u64::from(self.stale);
        // What everybody works in has room.
        let more = if self.name == "default" { 1000 } else { 0 };
        let some = |most: u64| if most == 0 { 0 } else { most + more };
        let quotas = self.most.map(|most| Quotas {
            queues: some(most),
            subscriptions: some(most.min(1)),
            consumers: some(most.min(2)),
            ..Quotas::default()
        });
        Verb::PutNamespace(PutNamespace { name: self.name.into(), revision, quotas })
    }
}

pub fn putting() -> impl Strategy<Value = Putting> {
    let most = prop_oneof![2 => Just(None), 5 => (0u64..4).prop_map(Some)];
    (prop::sample::select(&NAMES[..]), most, prop::bool::weighted(0.1))
        .prop_map(|(name, most, stale)| Putting { name, most, stale })
}

/// A command whose queue is named by a path, in the namespace of that.
pub fn placed(mut verb: Verb) -> Verb {
    let (namespace, queues): (&mut String, Vec<&mut String>) = match &mut verb {
        Verb::CreateQueue(one) => (&mut one.namespace, vec![&mut one.name]),
        Verb::UpdateQueue(one) => (&mut one.namespace, vec![&mut one.name]),
        Verb::DeleteQueue(one) => (&mut one.namespace, vec![&mut one.name]),
        Verb::Purge(one) => (&mut one.namespace, vec![&mut one.name]),
        Verb::CreateSub(one) => (&mut one.namespace, vec![&mut one.queue]),
        Verb::UpdateSub(one) => (&mut one.namespace, vec![&mut one.queue]),
        Verb::DeleteSub(one) => (&mut one.namespace, vec![&mut one.queue]),
        Verb::Pause(one) => (&mut one.namespace, vec![&mut one.queue]),
        Verb::Seek(one) => (&mut one.namespace, vec![&mut one.queue]),
        Verb::Attach(one) => (&mut one.namespace, vec![&mut one.queue]),
        Verb::Publish(one) => (&mut one.namespace, vec![&mut one.queue]),
        Verb::Reschedule(one) => (&mut one.namespace, vec![&mut one.queue]),
        Verb::Unpark(one) => (&mut one.namespace, vec![&mut one.queue]),
        Verb::Transact(one) => {
            let settles = one.settle.iter_mut().map(|settle| &mut settle.queue);
            let publishes = one.publish.iter_mut().map(|publish| &mut publish.queue);
            (&mut one.namespace, settles.chain(publishes).collect())
        }
        Verb::OpenProducer(_)
        | Verb::CloseProducer(_)
        | Verb::Credit(_)
        | Verb::Detach(_)
        | Verb::Settle(_)
        | Verb::Tick(_)
        | Verb::GiveNodeIds(_)
        | Verb::RaiseVersion(_)
        | Verb::BeginEpoch(_)
        | Verb::PutUser(_)
        | Verb::PutNamespace(_)
        | Verb::Note(_) => return verb,
    };
    for queue in queues {
        if let (other @ ("shop" | "bank"), name) = parts(queue) {
            (*namespace, *queue) = (other.into(), name.to_owned());
        }
    }
    verb
}

/// What came of a change of a namespace, for the tally; and of whatever reached a quota.
pub fn case(verb: &Verb, answer: &Outcome) -> Option<&'static str> {
    match (verb, answer) {
        (_, Err(Refusal::QuotaReached { .. })) => Some("quota reached"),
        (_, Err(Refusal::UnknownNamespace(_))) => Some("unknown namespace"),
        (Verb::PutNamespace(_), Err(Refusal::NamespaceInUse { .. })) => Some("namespace in use"),
        (Verb::PutNamespace(PutNamespace { quotas: None, .. }), Ok(_)) => Some("namespace deleted"),
        (Verb::PutNamespace(_), Ok(Reply::Updated { revision: 1 })) => Some("namespace created"),
        (Verb::PutNamespace(_), Ok(_)) => Some("quotas changed"),
        (Verb::Publish(one), Ok(_)) if one.namespace == "shop" => Some("published elsewhere"),
        (Verb::Transact(one), Ok(_)) if one.namespace == "shop" => Some("transaction elsewhere"),
        _ => None,
    }
}
