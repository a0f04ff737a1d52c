//! The group coordinator, which runs on the leader of the namespace's home shard.
//!
//! Heartbeats stay in memory. Members and assignments are stored before any client learns of them,
//! so a new leader continues without a rebalance. `requests` and `heartbeats` serve the two
//! protocols.

pub(crate) mod admin;
mod expiry;
pub(crate) mod heartbeats;
pub(crate) mod lag;
pub(crate) mod matching;
pub(crate) mod offsets;
pub(crate) mod requests;
pub(crate) mod restored;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use kafka_protocol::ResponseError as Code;
use prost::Message as _;
use quorate_machine::command::{Permission, QuotaUse};
use quorate_service::Context;
use quorate_service::logs::LedgerWrite;
use tokio::time::{Instant, timeout_at};

use crate::caller::{Caller, permit_key};
use crate::fault::Fault;
use crate::ledger;
use crate::limits::ID_BYTES_MAX;
use crate::state::GatewayState;
use crate::state::group::{Group, Kind, LiveGroup};
use crate::state::loaded_groups::{Held, Slot, SlotKey};

pub(crate) use expiry::expiry_loop;

/// The name under which group states are stored in the `ledger`.
const KIND: &str = "group";
/// A group without members is evicted from memory after this long.
const IDLE_FOR: Duration = Duration::from_secs(5);
/// The memory that a group uses besides its state.
const OVERHEAD_BYTES: usize = 4096;

/// The permissions that allow using a group, and those that allow viewing it.
pub(crate) const USE_PERMISSIONS: &[Permission] = &[Permission::Consume];
const VIEW_PERMISSIONS: &[Permission] =
    &[Permission::Consume, Permission::Peek, Permission::Manage];

/// The KV key and version of a group's state. A write that is conditional on this version fails
/// once the group has changed.
pub(crate) type Fence = (String, u64);

pub(crate) fn permit(context: &Context, any_of: &[Permission], name: &str) -> Result<(), Fault> {
    if name.len() > ID_BYTES_MAX {
        return Err(Code::InvalidGroupId.into());
    }
    permit_key(
        context,
        any_of,
        &format!("kafka/group/{name}"),
        Code::GroupAuthorizationFailed,
    )
}

/// Admits a request for a group.
async fn admit(caller: &Caller, any_of: &[Permission], name: &str) -> Result<Context, Fault> {
    let context = caller.admit().await?;
    caller.service().term(&context)?;
    permit(&context, any_of, name).map(|()| context)
}

/// Runs `work` on a locked group, and stores the group if it changed.
async fn with_group<T>(
    gateway: &Arc<GatewayState>,
    context: &Context,
    name: &str,
    work: impl FnOnce(&mut LiveGroup) -> Result<T, Fault>,
) -> Result<(T, Fence), Fault> {
    let slot = group_slot(gateway, context, name)?;
    let mut guard = slot.held.lock().await;
    // Take the group out of its slot. If this request is cancelled or the write fails, the next
    // request then reloads the group from storage.
    let mut held = load(gateway, context, name, guard.take()).await?;
    let done = work(&mut held.live);
    save(gateway, context, &mut held).await?;
    let fence = guard.insert(held).place.unchanged_condition();
    slot.changed.notify_one();
    done.map(|done| (done, fence))
}

fn group_slot(
    gateway: &Arc<GatewayState>,
    context: &Context,
    name: &str,
) -> Result<Arc<Slot>, Fault> {
    let key = (
        context.namespace().to_owned(),
        name.to_owned(),
        context.shard(),
    );
    let mut slots = gateway.groups.lock();
    if let Some(slot) = slots.get(&key) {
        return Ok(Arc::clone(slot));
    }
    let slot = Arc::<Slot>::default();
    let own = gateway.service.admit_node(key.0.clone())?;
    gateway.spawn(run_timers(
        Arc::clone(gateway),
        own,
        key.clone(),
        Arc::clone(&slot),
    ));
    Ok(Arc::clone(slots.entry(key).or_insert(slot)))
}

async fn load(
    gateway: &GatewayState,
    context: &Context,
    name: &str,
    known: Option<Held>,
) -> Result<Held, Fault> {
    let service = &gateway.service;
    let share = gateway.budgets().groups.share(context.namespace());
    let term = (context.shard(), service.term(context)?);
    let mut held = match known.filter(|held| held.term == term) {
        Some(held) => held,
        None => {
            service.catch_up(context).await?;
            let (place, group, _) = ledger::load::<Group>(service, context, KIND, name).await?;
            let permit = share
                .try_acquire(OVERHEAD_BYTES + group.encoded_len())
                .ok_or(Code::CoordinatorLoadInProgress)?;
            Held {
                term,
                live: LiveGroup::new(name, group, place.version != 0, share),
                place,
                permit,
            }
        }
    };
    held.live.now = Instant::now();
    held.live.now_ms = service.time_ms(context);
    held.live.advance();
    Ok(held)
}

async fn save(gateway: &GatewayState, context: &Context, held: &mut Held) -> Result<(), Fault> {
    let live = &mut held.live;
    if std::mem::take(&mut live.has_grown) || live.is_dirty {
        held.permit = gateway
            .budgets()
            .groups
            .share(context.namespace())
            .charge(OVERHEAD_BYTES + live.group.encoded_len());
    }
    if std::mem::take(&mut live.is_dirty) {
        // Let an existing group or a share group store its state even if the namespace is at its
        // quota. An existing group's members must be able to rejoin, and a share group frees space
        // by consuming.
        let drains = held.place.version != 0 || live.group.kind() == Kind::Share;
        let quota_use = if drains {
            QuotaUse::Reserve
        } else {
            QuotaUse::Normal
        };
        let write = LedgerWrite {
            quota_use,
            ..LedgerWrite::default()
        };
        held.place
            .save(
                &gateway.service,
                context,
                &live.encode_for_storage(),
                0,
                write,
            )
            .await?;
    }
    live.answer_syncs();
    Ok(())
}

/// Drives a group's session and rebalance timers, and evicts the group once it is idle.
async fn run_timers(gateway: Arc<GatewayState>, context: Context, key: SlotKey, slot: Arc<Slot>) {
    loop {
        let deadline = {
            let mut guard = slot.held.lock().await;
            if let Some(known) = guard.take()
                && let Ok(mut held) = load(&gateway, &context, &key.1, Some(known)).await
                && save(&gateway, &context, &mut held).await.is_ok()
            {
                *guard = Some(held);
            }
            guard.as_ref().and_then(|held| held.live.deadline())
        };
        let changed = slot.changed.notified();
        if let Some(deadline) = deadline {
            let deposed = gateway.service.deposed(&context);
            let woken = timeout_at(deadline, select(Box::pin(changed), Box::pin(deposed))).await;
            if matches!(woken, Ok(Either::Right(_))) {
                *slot.held.lock().await = None;
            }
        } else if timeout_at(Instant::now() + IDLE_FOR, changed)
            .await
            .is_err()
        {
            let mut slots = gateway.groups.lock();
            // Evict the group only if no request is using it. The only two references to its slot
            // are then those of the map of loaded groups and of this task.
            if Arc::strong_count(&slot) == 2
                && slot
                    .held
                    .try_lock()
                    .is_ok_and(|it| it.as_ref().is_none_or(|it| it.live.deadline().is_none()))
            {
                slots.remove(&key);
                return;
            }
        }
    }
}
