//! Validates the options of a subscription.

use super::field::{at_most, check_sub_path, invalid};
use crate::command::{SetSubOptions, SubOptions};
use crate::limits::{NAME_BYTES_MAX, RATE_MAX, RATE_PERIOD_MS_MAX, TTL_MS_MAX};
use crate::reply::Refusal;

pub(crate) fn check_set_sub_options(command: &SetSubOptions) -> Result<(), Refusal> {
    check_sub_path(&command.namespace, &command.queue, "name", &command.name)?;
    let SubOptions {
        keep_status_ms,
        rate,
        rate_period_ms,
        burst,
        max_concurrency,
        ref limit_per,
    } = command.options;
    at_most("keep_status_ms", keep_status_ms, TTL_MS_MAX, "ms")?;
    at_most("rate", rate.into(), RATE_MAX.into(), "messages")?;
    at_most("rate_period_ms", rate_period_ms, RATE_PERIOD_MS_MAX, "ms")?;
    at_most("burst", burst.into(), RATE_MAX.into(), "messages")?;
    at_most(
        "limit_per",
        limit_per.len() as u64,
        NAME_BYTES_MAX as u64,
        "bytes",
    )?;
    match rate {
        0 if rate_period_ms != 0 => invalid("rate_period_ms", "requires a rate limit"),
        0 if burst != 0 => invalid("burst", "requires a rate limit"),
        0 if max_concurrency == 0 && !limit_per.is_empty() => {
            invalid("limit_per", "requires a rate or concurrency limit")
        }
        _ => Ok(()),
    }
}
