//! Creates and deletes exchanges and bindings.

use bytes::Bytes;
use prost::Message as _;

use crate::command::{Bind, Binding, DeclareExchange, Exchange, RemoveExchange};
use crate::error::{Done, Stop};
use crate::exchanges::{self, counts, matching, remove, rows_under};
use crate::limits::{
    BINDINGS_MAX, EXCHANGES_MAX, FAN_OUT_MAX, TARGET_BINDINGS_MAX, TOPOLOGY_OVERHEAD_BYTES,
};
use crate::names::Name;
use crate::reply::{Refusal, Reply};
use crate::store::{Read, Store};
use crate::tables::row::{self, OwnedBinding, OwnedExchange};
use crate::tables::{Key, key};
use crate::tx::Tx;
use crate::versions::OUTBOXES;
use crate::{lookup, owner, quotas};

pub(crate) fn declare_exchange<S: Store>(tx: &mut Tx<'_, S>, command: &DeclareExchange) -> Done {
    let namespace = lookup::namespace(&tx.rows, &command.namespace)?;
    if command.replace {
        update_exchange(tx, namespace, command)?;
    } else if let Some(mut row) = exchanges::find(&tx.rows, namespace, &command.name)? {
        // If the caller declares the same alternate exchange again, add the caller to the
        // exchange's owners. Messages are routed to the alternate exchange with an owner's
        // permissions.
        let is_same = !row.exchange.alternate.is_empty()
            && row.exchange.alternate == command.exchange.alternate;
        if tx.version >= OUTBOXES && is_same && row.owner.is_some() {
            row.owner = owner::with_earlier_owners(tx, &command.namespace, row.owner.as_ref())?;
            tx.put_message(
                &key::exchange(namespace, Name::queue("name", &command.name)?),
                &row,
            )?;
        }
    } else {
        check_below_limit(
            "exchanges in a namespace",
            tx.namespace(namespace)?.exchanges,
            EXCHANGES_MAX,
        )?;
        let row = OwnedExchange {
            charged_bytes: charge_topology_bytes(
                tx,
                namespace,
                command.name.len() + command.exchange.encoded_len(),
            )?,
            exchange: command.exchange.clone(),
            owner: owner::current_owner(tx, &command.namespace),
        };
        tx.put_message(
            &key::exchange(namespace, Name::queue("name", &command.name)?),
            &row,
        )?;
        tx.namespace(namespace)?.exchanges += 1;
    }
    Ok(Reply::Done)
}

/// Changes an exchange's alternate exchange and labels. The other settings cannot change, because
/// they determine where the exchange's bindings are stored.
fn update_exchange<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &DeclareExchange,
) -> Result<(), Stop> {
    let mut row = exchanges::get(&tx.rows, namespace, &command.name)?;
    refuse_built_in(&command.name, "changed")?;
    row.owner = match row.exchange.alternate == command.exchange.alternate {
        true if row.owner.is_none() => None,
        true => owner::with_earlier_owners(tx, &command.namespace, row.owner.as_ref())?,
        false => owner::current_owner(tx, &command.namespace),
    };
    row.exchange.alternate = command.exchange.alternate.clone();
    row.exchange.labels = command.exchange.labels.clone();
    let bytes = TOPOLOGY_OVERHEAD_BYTES + (command.name.len() + row.exchange.encoded_len()) as u64;
    let counts = tx.namespace(namespace)?;
    let total = (counts.topology_bytes + bytes).saturating_sub(row.charged_bytes);
    if bytes > row.charged_bytes {
        quotas::check("bytes", total, counts.quotas().bytes)?;
    }
    counts.topology_bytes = total;
    row.charged_bytes = bytes;
    Ok(tx.put_message(
        &key::exchange(namespace, Name::queue("name", &command.name)?),
        &row,
    )?)
}

fn refuse_built_in(name: &str, verb: &str) -> Result<(), Refusal> {
    match exchanges::BUILT_IN
        .iter()
        .any(|(built_in, _)| *built_in == name)
    {
        true => Err(Refusal::Invalid {
            field: "name",
            problem: format!("a built-in exchange cannot be {verb}").into(),
        }),
        false => Ok(()),
    }
}

pub(crate) fn remove_exchange<S: Store>(tx: &mut Tx<'_, S>, command: &RemoveExchange) -> Done {
    let namespace = lookup::namespace(&tx.rows, &command.namespace)?;
    let name = &command.name;
    exchanges::get(&tx.rows, namespace, name)?;
    refuse_built_in(name, "deleted")?;
    let own = rows_under(&tx.rows, &key::bindings_from(namespace, name), BINDINGS_MAX)?;
    if command.if_unused && !own.is_empty() {
        return Err(Refusal::InUse {
            name: name.clone(),
            what: "bindings",
        }
        .into());
    }
    for (row, _) in &own {
        remove::remove_binding(tx, namespace, &Key::read(row)?)?;
    }
    let is_gone = (own.len() as u64) < BINDINGS_MAX;
    if is_gone {
        remove::remove_exchange(tx, namespace, name)?;
        remove::remove_bindings_to(tx, namespace, true, name)?;
    }
    Ok(Reply::ExchangeRemoved { is_gone })
}

pub(crate) fn bind<S: Store>(tx: &mut Tx<'_, S>, command: &Bind) -> Done {
    let namespace = lookup::namespace(&tx.rows, &command.namespace)?;
    let binding = &command.binding;
    let index = key::binding_by_target(namespace, binding);
    let known = tx.rows.get(&index)?;
    if command.remove {
        let twin = if binding.labels.is_empty() {
            None
        } else {
            find_unlabelled_binding(tx, namespace, binding)?
        };
        remove::remove_bindings(tx, namespace, known.into_iter().chain(twin).collect())?;
        return Ok(Reply::Done);
    }
    let kind = exchanges::get(&tx.rows, namespace, &binding.source)?
        .exchange
        .kind();
    let cascades = match binding.to_exchange {
        true => match exchanges::get(&tx.rows, namespace, &binding.target)?.exchange {
            Exchange { delays: true, .. } => {
                let problem =
                    "an exchange that delays messages cannot be the target of a binding".into();
                return Err(Refusal::Invalid {
                    field: "target",
                    problem,
                }
                .into());
            }
            target => target.auto_delete,
        },
        false => {
            lookup::whole_queue(&tx.rows, &command.namespace, &binding.target).map(|_| false)?
        }
    };
    let lookup = matching::lookup_key(kind, &binding.key);
    let row = key::binding(namespace, binding, lookup);
    let before: Option<OwnedBinding> = if tx.version >= OUTBOXES {
        row::get(&tx.rows, &row)?
    } else {
        None
    };
    let mut charged_bytes = before.as_ref().map_or(0, |before| before.charged_bytes);
    if known.is_none() {
        let to_target = key::bindings_to(namespace, binding.to_exchange, &binding.target);
        let with_key = key::bindings_under(namespace, &binding.source, lookup);
        let mut counted = Vec::new();
        for (what, prefix, limit) in [
            ("bindings to one target", to_target, TARGET_BINDINGS_MAX),
            (
                "bindings of an exchange with the same key or prefix",
                with_key,
                FAN_OUT_MAX,
            ),
        ] {
            let count = counts::count_bindings(tx, &prefix)?;
            check_below_limit(what, count, exchanges::binding_limit(tx.version, limit))?;
            counted.push((prefix, count));
        }
        if cascades {
            check_below_limit(
                "bindings to auto-delete exchanges",
                tx.namespace(namespace)?.cascading,
                BINDINGS_MAX,
            )?;
        }
        charged_bytes = charge_topology_bytes(tx, namespace, binding.encoded_len())?;
        if cascades {
            tx.namespace(namespace)?.cascading += 1;
        }
        tx.rows.insert(&index, Bytes::copy_from_slice(&row))?;
        counted
            .iter()
            .try_for_each(|(prefix, count)| counts::increment(tx, prefix, *count))?;
    }
    // Repeating a binding adds the caller to the binding's owners. Any owner's permissions keep the
    // binding working, so an application can switch to another user. Before version 6, the caller
    // replaces the owner.
    let owner = owner::with_earlier_owners(
        tx,
        &command.namespace,
        before.and_then(|before| before.owner).as_ref(),
    )?;
    tx.put_message(
        &row,
        &OwnedBinding {
            binding: binding.clone(),
            owner,
            cascades,
            charged_bytes,
        },
    )?;
    Ok(Reply::Done)
}

/// Finds the binding `of` as it was stored before version 6, which did not keep labels. Returns the
/// key of its row.
fn find_unlabelled_binding<S: Store>(
    tx: &Tx<'_, S>,
    namespace: u32,
    of: &Binding,
) -> Result<Option<Bytes>, Stop> {
    let twin = Binding {
        labels: Vec::new(),
        ..of.clone()
    };
    let Some(place) = tx.rows.get(&key::binding_by_target(namespace, &twin))? else {
        return Ok(None);
    };
    let row: Option<OwnedBinding> = row::get(&tx.rows, &Key::read(&place)?)?;
    Ok(row
        .is_some_and(|row| row.charged_bytes == 0)
        .then_some(place))
}

/// Counts a new exchange or binding of this encoded size against the byte quota. Returns the bytes
/// charged.
fn charge_topology_bytes<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    encoded: usize,
) -> Result<u64, Stop> {
    if tx.version < OUTBOXES {
        return Ok(0);
    }
    let bytes = TOPOLOGY_OVERHEAD_BYTES + encoded as u64;
    let counts = tx.namespace(namespace)?;
    // Check only the bytes of exchanges and bindings against the quota. Messages that cannot be
    // routed until this binding exists may have filled the quota, and must not prevent its
    // creation.
    quotas::check(
        "bytes",
        counts.topology_bytes + bytes,
        counts.quotas().bytes,
    )?;
    counts.topology_bytes += bytes;
    Ok(bytes)
}

fn check_below_limit(what: &'static str, count: u64, limit: u64) -> Result<(), Stop> {
    if count < limit {
        Ok(())
    } else {
        Err(Refusal::LimitReached { what, limit }.into())
    }
}
