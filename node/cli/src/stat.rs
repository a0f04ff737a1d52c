//! `quorate stat`: prints the message counts of a subscription.

use quorate_client::QueueStat;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Failure;
use super::frame::Frame;
use super::output::Format;
use super::table::table;
use super::units::{age, bytes_for_people, ms};
use super::watch::Watched;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Show the backlog of the default subscription:
    quorate stat orders
  Watch it, with the publish rate:
    quorate stat orders --watch
  Show another subscription, as JSON:
    quorate stat orders --sub billing -o json
")]
pub(super) struct Args {
    #[command(flatten)]
    of: Watched,
}

pub(super) async fn run(Args { of }: Args) -> Result<(), Failure> {
    let queues = of.client()?.queues();
    let mut before: Option<(Instant, u64)> = None;
    let look = async |frame: &mut Frame| {
        let stat = queues.stat(&of.queue, &of.sub).await?;
        if frame.format == Format::Json {
            return frame.json(&to_json(&stat));
        }
        let now = Instant::now();
        let rate = before.and_then(|before| published(before, (now, stat.last_position)));
        before = Some((now, stat.last_position));
        figures(frame, &stat, of.watch.is_on().then(|| rate.unwrap_or_default()))
    };
    of.show(look).await?;
    crate::queue::check::warn_about(&queues, &of.queue).await;
    Ok(())
}

/// Messages published a second between two looks: positions have no gaps. Not after the queue was made anew.
fn published(before: (Instant, u64), now: (Instant, u64)) -> Option<String> {
    let seconds = now.0.saturating_duration_since(before.0).as_secs_f64();
    let messages = now.1.checked_sub(before.1)?;
    (seconds > 0.0).then(|| format!("{:.1}", messages as f64 / seconds))
}

/// Length, ready, leased, parked, oldest and consumers, as lists have them.
pub(super) fn short(stat: Option<QueueStat>) -> [String; 6] {
    let Some(stat) = stat else { return ["-"; 6].map(str::to_owned) };
    let oldest = if stat.length == 0 { "-".into() } else { age(stat.oldest_age) };
    let [length, ready, leased, parked] =
        [stat.length, stat.ready, stat.leased, stat.parked].map(|count| count.to_string());
    [length, ready, leased, parked, oldest, stat.consumers.to_string()]
}

/// The figures as a table, in a watch with what is published a second.
pub(super) fn figures(frame: &mut Frame, stat: &QueueStat, published: Option<String>) -> Result<(), Failure> {
    let mut names = vec![
        "LENGTH",
        "READY",
        "LEASED",
        "DELAYED",
        "RETRYING",
        "PARKED",
        "BYTES",
        "FIRST",
        "LAST",
        "OLDEST",
        "CONSUMERS",
    ];
    let mut row = vec![
        stat.length.to_string(),
        stat.ready.to_string(),
        stat.leased.to_string(),
        stat.delayed.to_string(),
        stat.retrying.to_string(),
        stat.parked.to_string(),
        bytes_for_people(stat.bytes),
        stat.first_position.to_string(),
        stat.last_position.to_string(),
        age(stat.oldest_age),
        stat.consumers.to_string(),
    ];
    if let Some(published) = published {
        names.push("PUBLISHED/S");
        row.push(published);
    }
    let mut out = table(&names).sparing(&["FIRST", "LAST", "BYTES", "DELAYED", "RETRYING"]);
    out.add_row(row);
    frame.table(&out)
}

pub(super) fn to_json(stat: &QueueStat) -> Value {
    json!({
        "length": stat.length,
        "ready": stat.ready,
        "leased": stat.leased,
        "delayed": stat.delayed,
        "retrying": stat.retrying,
        "parked": stat.parked,
        "bytes": stat.bytes,
        "first_position": stat.first_position,
        "last_position": stat.last_position,
        "oldest_age_ms": ms(stat.oldest_age),
        "consumers": stat.consumers,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn publish_rate_is_the_growth_of_the_last_position_per_second() {
        let first = Instant::now();
        let rate = |ms, last| published((first, 10), (first + Duration::from_millis(ms), last));
        assert_eq!(rate(500, 35), Some("50.0".into()));
        assert_eq!(rate(500, 10), Some("0.0".into()));
        assert_eq!(rate(500, 9), None, "another queue of that name");
        assert_eq!(rate(0, 11), None);
    }
}
