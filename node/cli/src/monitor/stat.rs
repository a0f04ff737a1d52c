//! `quorate stat`: prints the message counts of a subscription.

use quorate_client::{Client, QueueStat, StatDetails};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::watch::Watched;
use crate::Failure;
use crate::output::Format;
use crate::output::frame::Frame;
use crate::output::table::table;
use crate::partition::{Part, call_each, with_partition};
use crate::units::{format_age, human_size, ms};

const COLUMNS: [&str; 11] = [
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

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Show the backlog of the default subscription:
    quorate stat orders
  Watch it, with the publish rate:
    quorate stat orders --watch
  Show another subscription, as JSON:
    quorate stat orders --sub billing -o json

A partitioned queue has a row for each partition, and their total. IN TRANSIT
counts messages that entered there and have not reached their own partition.
STORED appears if compression makes the backlog smaller than BYTES. It is an
estimate if messages finish out of order.
")]
pub(crate) struct Args {
    #[command(flatten)]
    of: Watched,
}

pub(crate) async fn run(Args { of }: Args) -> Result<(), Failure> {
    let client = of.connect().await?;
    let mut before: Option<Sample> = None;
    let render = async |frame: &mut Frame| {
        let figures =
            Figures::of(of.partitions_to_query(&client).await?, &of.queue, &of.sub).await?;
        if frame.format == Format::Json {
            return frame.json(&figures.to_json());
        }
        let now = Sample {
            at: Instant::now(),
            last_position: figures.stats.iter().map(|one| one.stat.last_position).sum(),
        };
        let rate = before
            .replace(now)
            .and_then(|before| publish_rate(before, now));
        figures.print(frame, of.watch.is_on().then(|| rate.unwrap_or_default()))
    };
    of.show(render).await?;
    crate::queue::check::print_warnings(&client, &of.queue).await;
    Ok(())
}

/// The statistics of a subscription, in each partition that was asked.
pub(crate) struct Figures {
    parts: Vec<Part>,
    stats: Vec<StatDetails>,
    /// Whether some partitions are left out, in which case there is no total.
    pub(crate) is_partial: bool,
}

impl Figures {
    /// Fetches each partition's statistics. Fails if any partition does not answer, because the
    /// total would be too low.
    pub(crate) async fn of(parts: Vec<Part>, queue: &str, sub: &str) -> Result<Self, Failure> {
        let ask = async |client: &Client| client.queues().stat_details(queue, sub).await;
        let stats = call_each(&parts, ask)
            .await
            .into_iter()
            .collect::<Result<_, _>>()?;
        Ok(Self {
            parts,
            stats,
            is_partial: false,
        })
    }

    pub(crate) fn total(&self) -> QueueStat {
        self.stats
            .iter()
            .map(|one| one.stat)
            .reduce(QueueStat::plus)
            .unwrap_or_default()
    }

    fn in_transit(&self) -> u64 {
        self.stats.iter().map(|one| one.in_transit).sum()
    }

    fn stored_bytes(&self) -> u64 {
        self.stats.iter().map(|one| one.stored_bytes).sum()
    }

    pub(crate) fn to_json(&self) -> Value {
        let one = |(part, one): (&Part, &StatDetails)| {
            let mut object = with_partition(part.number, to_json(&one.stat));
            object["stored_bytes"] = one.stored_bytes.into();
            if part.number.is_some() {
                object["in_transit"] = one.in_transit.into();
            }
            object
        };
        let mut each: Vec<Value> = self.parts.iter().zip(&self.stats).map(one).collect();
        if each.len() == 1 {
            return each.remove(0);
        }
        let mut object = to_json(&self.total());
        object["in_transit"] = self.in_transit().into();
        object["stored_bytes"] = self.stored_bytes().into();
        object["by_partition"] = each.into();
        object
    }

    /// Prints the statistics as a table, with the total in the last row. With `--watch`, that row
    /// also shows the publish rate.
    pub(crate) fn print(
        &self,
        frame: &mut Frame,
        published: Option<String>,
    ) -> Result<(), Failure> {
        let is_partitioned = self.parts.iter().any(|part| part.number.is_some());
        let mut names = COLUMNS.to_vec();
        let is_compressed = self.stored_bytes() < self.total().bytes;
        let stored = |bytes| is_compressed.then(|| human_size(bytes)).into_iter();
        names.extend(is_compressed.then_some("STORED"));
        names.extend(is_partitioned.then_some("IN TRANSIT"));
        names.extend(published.is_some().then_some("PUBLISHED/S"));
        let mut out = table(&names)
            .partitioned(&self.parts)
            .optional_columns(&["FIRST", "LAST", "STORED", "BYTES", "DELAYED", "RETRYING"]);
        let has_total = self.parts.len() > 1 && !self.is_partial;
        for (
            part,
            StatDetails {
                stat,
                in_transit,
                stored_bytes,
                ..
            },
        ) in self.parts.iter().zip(&self.stats)
        {
            let rate = published.clone().filter(|_| !has_total);
            let more = stored(*stored_bytes)
                .chain(is_partitioned.then(|| in_transit.to_string()))
                .chain(rate);
            out.add_row_in(part, row(stat, true).into_iter().chain(more));
        }
        if has_total {
            let total = ["all".to_owned()]
                .into_iter()
                .chain(row(&self.total(), false));
            out.add_row(
                total
                    .chain(stored(self.stored_bytes()))
                    .chain([self.in_transit().to_string()])
                    .chain(published),
            );
        }
        frame.table(&out)
    }
}

/// A queue's last position, summed over its partitions, at one refresh of a watch.
#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    last_position: u64,
}

/// Messages published per second between two samples, using the fact that positions have no gaps.
/// `None` if the position went back because the queue was recreated.
fn publish_rate(before: Sample, now: Sample) -> Option<String> {
    let seconds = now.at.saturating_duration_since(before.at).as_secs_f64();
    let messages = now.last_position.checked_sub(before.last_position)?;
    (seconds > 0.0).then(|| format!("{:.1}", messages as f64 / seconds))
}

/// A subscription's summary columns in lists: length, ready, leased, parked, oldest and consumers.
pub(crate) fn summary_cells(stat: Option<QueueStat>) -> [String; 6] {
    let Some(stat) = stat else {
        return ["-"; 6].map(str::to_owned);
    };
    let oldest = if stat.length == 0 {
        "-".into()
    } else {
        format_age(stat.oldest_age)
    };
    let [length, ready, leased, parked] =
        [stat.length, stat.ready, stat.leased, stat.parked].map(|count| count.to_string());
    [
        length,
        ready,
        leased,
        parked,
        oldest,
        stat.consumers.to_string(),
    ]
}

fn row(stat: &QueueStat, has_positions: bool) -> [String; 11] {
    let position = |position: u64| {
        if has_positions {
            position.to_string()
        } else {
            "-".into()
        }
    };
    [
        stat.length.to_string(),
        stat.ready.to_string(),
        stat.leased.to_string(),
        stat.delayed.to_string(),
        stat.retrying.to_string(),
        stat.parked.to_string(),
        human_size(stat.bytes),
        position(stat.first_position),
        position(stat.last_position),
        format_age(stat.oldest_age),
        stat.consumers.to_string(),
    ]
}

pub(crate) fn to_json(stat: &QueueStat) -> Value {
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
    fn publish_rate_is_computed_from_two_samples_of_the_last_message_position() {
        let first = Instant::now();
        let sample = |ms, last_position| Sample {
            at: first + Duration::from_millis(ms),
            last_position,
        };
        let rate = |ms, last| publish_rate(sample(0, 10), sample(ms, last));
        assert_eq!(rate(500, 35), Some("50.0".into()));
        assert_eq!(rate(500, 10), Some("0.0".into()));
        assert_eq!(rate(500, 9), None, "another queue of that name");
        assert_eq!(rate(0, 11), None);
    }
}
