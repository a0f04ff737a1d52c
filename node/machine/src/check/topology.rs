//! Invariant checks for queue options, exchanges and bindings.

use std::collections::BTreeMap;

use super::view::{View, ensure, failed, scan};
use crate::exchanges::{self, matching};
use crate::names::Name;
use crate::store::Read;
use crate::tables::key::Fields;
use crate::tables::row::{self, Namespace, Options, OwnedBinding, OwnedExchange};
use crate::tables::{Key, Table, key};

pub(super) fn check(store: &impl Read, view: &mut View) -> Result<(), String> {
    let mut with_options = Vec::new();
    for (key, value) in scan(store, &key::all(Table::Options))? {
        let id = Fields::of(&key).queue().map_err(failed)?;
        let Options { expires_at_ms, .. } = row::decode(&key, value).map_err(failed)?;
        view.expected
            .extend((expires_at_ms != 0).then(|| key::deadline_unused(expires_at_ms, id).to_vec()));
        with_options.push(id);
    }
    let expected = view
        .queues
        .iter()
        .filter(|(_, queue)| queue.has_options)
        .map(|(id, _)| id);
    ensure(expected.eq(&with_options), || {
        "queue options do not match the queues".into()
    })?;

    let namespace_of = |key: &[u8]| {
        Fields::of(key.get(..5).unwrap_or_default())
            .u32()
            .map_err(failed)
    };
    let mut counts: BTreeMap<u32, (u64, u64, u64)> = BTreeMap::new();
    for (key, value) in scan(store, &key::all(Table::Exchange))? {
        let counted = counts.entry(namespace_of(&key)?).or_default();
        counted.0 += 1;
        counted.2 += row::decode::<OwnedExchange>(&key, value)
            .map_err(failed)?
            .charged_bytes;
    }
    let bindings = scan(store, &key::all(Table::Binding))?;
    ensure(
        scan(store, &key::all(Table::Bound))?.len() == bindings.len(),
        || "the binding index has stray records".into(),
    )?;
    for (key, value) in bindings {
        let namespace = namespace_of(&key)?;
        let OwnedBinding {
            binding,
            cascades,
            charged_bytes,
            ..
        } = row::decode(&key, value).map_err(failed)?;
        counts.entry(namespace).or_default().1 += u64::from(cascades);
        counts.entry(namespace).or_default().2 += charged_bytes;
        let find = |name| exchanges::find(store, namespace, name).map_err(failed);
        let source = find(&binding.source)?.ok_or_else(|| format!("{binding:?} has no source"))?;
        let queue = key::queue_name(namespace, Name::stored(&binding.target).map_err(failed)?);
        let has_target = if binding.to_exchange {
            find(&binding.target)?.is_some()
        } else {
            store.get(&queue).map_err(failed)?.is_some()
        };
        ensure(has_target, || format!("{binding:?} has no target"))?;
        let expected = key::binding(
            namespace,
            &binding,
            matching::lookup_key(source.exchange.kind(), &binding.key),
        );
        let indexed = store
            .get(&key::binding_by_target(namespace, &binding))
            .map_err(failed)?
            .unwrap_or_default();
        ensure(key[..] == *expected && *indexed == *expected, || {
            format!("{binding:?} is indexed wrongly")
        })?;
    }
    for (key, value) in scan(store, &key::all(Table::BindingCount))? {
        let rows = scan(store, &Key::read(&key[1..]).map_err(failed)?)?.len() as u64;
        ensure(rows > 0 && value == row::of_u64(rows), || {
            format!("{rows} bindings are counted as {value:?}")
        })?;
    }
    for (key, value) in scan(store, &key::all(Table::Namespace))? {
        let row: Namespace = row::decode(&key, value).map_err(failed)?;
        let counted = counts.remove(&namespace_of(&key)?).unwrap_or_default();
        ensure(
            (row.exchanges, row.cascading, row.topology_bytes) == counted,
            || format!("wrong exchange counters in {row:?}"),
        )?;
    }
    ensure(counts.values().all(|left| *left == (0, 0, 0)), || {
        "exchanges of a missing namespace remain".into()
    })
}
