//! Sets a subscription's rate and concurrency limits, and how long it keeps the status of finished
//! messages.

use super::update_sub::find;
use crate::command::{SetSubOptions, SubOptions};
use crate::error::Done;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::subs::status;
use crate::tables::key;
use crate::tables::row::{self, Limits};
use crate::tx::Tx;

pub(crate) fn set_sub_options<S: Store>(tx: &mut Tx<'_, S>, command: SetSubOptions) -> Done {
    let id = find(tx, &command.namespace, &command.queue, &command.name)?;
    let new = command.options.resolved();
    let old: SubOptions = row::get(&tx.rows, &key::sub_options(id))?.unwrap_or_default();
    if tx.sub(id)?.has_total_order() && !new.limit_per.is_empty() {
        let problem =
            "cannot be combined with total order, in which one tenant would hold up the others";
        return Err(Refusal::Invalid {
            field: "limit_per",
            problem: problem.into(),
        }
        .into());
    }
    status::set_retention(tx, id, new.keep_status_ms)?;
    let sub = tx.sub(id)?;
    if (SubOptions {
        keep_status_ms: new.keep_status_ms,
        ..old
    }) != new
    {
        sub.limits = (new.rate != 0 || new.max_concurrency != 0).then(|| Limits {
            // Rounded up, so that the rate is never exceeded.
            interval_ns: (new.rate_period_ms * 1_000_000).div_ceil(new.rate.max(1).into()),
            burst: new.burst,
            concurrency: new.max_concurrency,
        });
        sub.limits_revision += 1;
        sub.is_rethrottling = sub.throttled > 0;
    }
    match sub.has_options() {
        true => tx.put_message(&key::sub_options(id), &new)?,
        false => tx.rows.delete(&key::sub_options(id))?,
    }
    tx.mark_for_assignment(id);
    Ok(Reply::Done)
}
