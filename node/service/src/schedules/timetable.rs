//! Computes a schedule's next due time from its cron expression and time zone.
//!
//! When daylight saving time skips a local time, the schedule fires at the first moment after the
//! gap. When a local time occurs twice, the schedule fires once, unless its time fields contain `*`
//! or a step: then it fires both times. The time zone database is compiled in, so all nodes of one
//! release agree.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use quorate_machine::reply::Refusal;

/// Longest expression, in bytes.
const CRON_BYTES_MAX: usize = 200;

/// A parsed cron expression with its time zone.
pub(super) struct Timetable {
    cron: Cron,
    zone: TimeZone,
}

impl Timetable {
    /// Parses a cron expression and a time zone. Fails if the time zone is unknown or the
    /// expression is invalid.
    pub(super) fn parse(cron: &str, zone: &str) -> Result<Self, Refusal> {
        let invalid = |field, problem: String| Refusal::Invalid {
            field,
            problem: problem.into(),
        };
        Refusal::unless_at_most("cron", cron.len(), CRON_BYTES_MAX, "bytes")?;
        let parser = CronParser::builder()
            .seconds(Seconds::Optional)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        let cron = parser
            .parse(cron)
            .map_err(|e| invalid("cron", format!("{cron:?}: {e}")))?;
        let zone = if zone.is_empty() { "UTC" } else { zone };
        let zone = TimeZone::get(zone).map_err(|_| {
            invalid(
                "time_zone",
                format!("unknown time zone {zone:?}; use a name like Europe/Berlin"),
            )
        })?;
        Ok(Self { cron, zone })
    }

    /// The first occurrence after `ms`, in milliseconds since 1970; `None` if there is none.
    pub(super) fn after(&self, ms: u64) -> Option<u64> {
        let from = Timestamp::from_millisecond(i64::try_from(ms).ok()?).ok()?;
        let from = ZonedDateTime::new(from, self.zone.clone());
        let next = self.cron.find_next_occurrence(&from, false).ok()?;
        u64::try_from(next.timestamp().as_millisecond()).ok()
    }
}

#[cfg(test)]
#[path = "timetable_test.rs"]
mod tests;
