//! Tracks topics that temporarily must not be auto-created. When a topic's creation is refused,
//! that fact is stored in the namespace's KV store, or kept in memory if the write fails.

use quorate_machine::command::{Put, REFUSED_TOPIC_PREFIX};
use quorate_service::Context;
use quorate_service::logs::LedgerWrite;

use crate::caller::Caller;
use crate::fault::Fault;
use crate::ledger;
use crate::state::topics::{REFUSED_MS, WithholdReason};

fn refusal_key(topic: &str) -> String {
    REFUSED_TOPIC_PREFIX.to_owned() + &ledger::hash_name(topic)
}

async fn try_write_key(caller: &Caller, context: &Context, put: Put) -> bool {
    let write = LedgerWrite {
        needs_space: !put.delete,
        puts: vec![put],
        ..LedgerWrite::default()
    };
    caller.service().write_ledger(context, write).await.is_ok()
}

pub(super) async fn record_refusal(caller: &Caller, topic: &str) {
    if let Ok(context) = caller.admit_caught_up().await
        && caller.service().deletes_refused_topics(&context)
        && try_write_key(
            caller,
            &context,
            Put {
                key: refusal_key(topic),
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
    if let Ok(Some(entry)) = caller.service().ledger_entry(context, &refusal_key(topic)) {
        try_write_key(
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
    let stored = caller
        .service()
        .ledger_entry(&context, &refusal_key(topic))?;
    let renew_before_ms = caller.service().time_ms(&context) + REFUSED_MS * 9 / 10;
    if stored
        .as_ref()
        .is_some_and(|entry| entry.expires_ms < renew_before_ms)
    {
        record_refusal(caller, topic).await;
    }
    Ok(caller
        .gateway
        .withheld
        .contains(&caller.login.namespace, topic)
        || stored.is_some())
}
