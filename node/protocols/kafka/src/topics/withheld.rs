//! Tracks topics that temporarily must not be auto-created. A refused creation is stored in the
//! namespace, or in memory if that fails.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::command::{Put, REFUSED_TOPIC_PREFIX};
use quorate_service::Context;
use quorate_service::logs::LedgerWrite;
use tokio::time::Instant;

use crate::caller::Caller;
use crate::fault::Fault;
use crate::ledger;

const DELETED_MS: u64 = 3000;
const REFUSED_MS: u64 = 600_000;
/// Maximum withheld topics in memory per namespace.
const TOPICS_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum WithholdReason {
    /// The topic was deleted, and clients that still use it would immediately recreate it.
    Deleted,
    /// Its creation was refused. Its creator would otherwise continue with a topic that has
    /// different settings and may delete its records.
    Refused,
}

impl WithholdReason {
    fn until(self) -> Instant {
        Instant::now()
            + Duration::from_millis(if self == Self::Deleted {
                DELETED_MS
            } else {
                REFUSED_MS
            })
    }
}

/// Expiry time and reason, by the hash of the topic's name.
type Topics = BTreeMap<u64, (Instant, WithholdReason)>;

/// The withheld topics in memory, by namespace.
#[derive(Default)]
pub(crate) struct Withheld(Mutex<BTreeMap<String, Topics>>);

impl Withheld {
    pub(super) fn add(&self, namespace: &str, topic: &str, why: WithholdReason) {
        let mut all = self.0.lock();
        let own = all.entry(namespace.into()).or_default();
        if own.len() >= TOPICS_MAX {
            let mut ends = Vec::from_iter(own.values().map(|it| it.0));
            let (_, median, _) = ends.select_nth_unstable(TOPICS_MAX / 2);
            own.retain(|_, (until, _)| until > median);
        }
        own.insert(super::hash(topic), (why.until(), why));
    }

    /// A refused topic stays withheld for as long as clients keep asking for it.
    fn contains(&self, namespace: &str, topic: &str) -> bool {
        let mut all = self.0.lock();
        let found = all
            .get_mut(namespace)
            .and_then(|own| own.get_mut(&super::hash(topic)));
        let Some((until, why)) = found.filter(|it| it.0 > Instant::now()) else {
            return false;
        };
        if *why == WithholdReason::Refused {
            *until = why.until();
        }
        true
    }
}

fn key(topic: &str) -> String {
    REFUSED_TOPIC_PREFIX.to_owned() + &ledger::hashed(topic)
}

async fn write(caller: &Caller, context: &Context, put: Put) -> bool {
    let write = LedgerWrite {
        needs_space: !put.delete,
        puts: vec![put],
        ..LedgerWrite::default()
    };
    caller.service().write_ledger(context, write).await.is_ok()
}

pub(super) async fn refuse(caller: &Caller, topic: &str) {
    if let Ok(context) = caller.admit_caught_up().await
        && caller.service().deletes_refused_topics(&context)
        && write(
            caller,
            &context,
            Put {
                key: key(topic),
                ttl_ms: REFUSED_MS,
                ..Put::default()
            },
        )
        .await
    {
        return;
    }
    caller
        .gateway
        .withheld
        .add(&caller.login.namespace, topic, WithholdReason::Refused);
}

/// Clears a stored refusal once the topic has been created.
pub(super) async fn forget_refusal(caller: &Caller, context: &Context, topic: &str) {
    if let Ok(Some(entry)) = caller.service().ledger_entry(context, &key(topic)) {
        write(
            caller,
            context,
            Put {
                key: entry.key,
                delete: true,
                ..Put::default()
            },
        )
        .await;
    }
}

pub(super) async fn is_withheld(caller: &Caller, topic: &str) -> Result<bool, Fault> {
    let context = caller.admit_caught_up().await?;
    let stored = caller.service().ledger_entry(&context, &key(topic))?;
    let renew_before_ms = caller.service().time_ms(&context) + REFUSED_MS * 9 / 10;
    if stored
        .as_ref()
        .is_some_and(|entry| entry.expires_ms < renew_before_ms)
    {
        refuse(caller, topic).await;
    }
    Ok(caller
        .gateway
        .withheld
        .contains(&caller.login.namespace, topic)
        || stored.is_some())
}
