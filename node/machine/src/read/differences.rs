//! Names the settings in which an existing queue or subscription differs from a request to create
//! it.

use super::error::ReadError;
use super::rows::find;
use crate::command::{Filter, Forward, QueueSettings, Settings};
use crate::settings;
use crate::store::Read;
use crate::subs::{filter, forward};
use crate::tables::{key, row};
use crate::workflows::settings::resolve_sub;

macro_rules! differing {
    ($one:expr, $other:expr; $($field:ident),* $(,)?) => {
        [$((stringify!($field), $one.$field != $other.$field)),*]
    };
}

/// The names of the settings in which an existing queue or subscription differs from the requested
/// ones. The settings of the queue itself are compared only if `own` is given.
pub fn differences(
    store: &impl Read,
    namespace: &str,
    (queue, sub): (&str, &str),
    own: Option<&QueueSettings>,
    (delivery, wanted, rules): (&Settings, Option<&Filter>, &Forward),
) -> Result<Vec<&'static str>, ReadError> {
    let (id, queue, sub) = find(store, namespace, queue, sub)?;
    let delivery = resolve_sub(own.unwrap_or(&queue.settings), delivery, None)?;
    let mut all = Vec::from(
        differing!(sub.settings, delivery; order, lease_ms, backoff_first_ms,
        backoff_last_ms, jitter_percent, max_attempts, on_exhausted, per_key_inflight, auto_ack, max_lag,
        on_lag, max_deaths),
    );
    all.push((
        "filter",
        row::get::<Filter>(store, &key::filter(id))?.as_ref() != filter::check(wanted)?,
    ));
    all.push(("forward", forward::read_rules(store, id)? != *rules));
    if let Some(own) = own.map(settings::resolve_queue).transpose()? {
        let own = own.with_omitted_from(&queue.settings);
        all.extend(differing!(queue.settings, own;
            // generated: wire-names queue ..on_full
            ttl_ms,
            priorities,
            max_length,
            max_bytes,
            on_full,
            // end generated
            retain,
            // generated: wire-names queue trace_bytes..
            trace_bytes,
            compression,
            workflow,
            keep_runs_ms,
            journal_entries,
            journal_bytes,
            schema_id,
            schema_prefix,
            // end generated
        ));
    }
    Ok(all
        .into_iter()
        .filter_map(|(name, differs)| differs.then_some(name))
        .collect())
}
