//! Simulates a year of operation under light load: weekly backups, monthly upgrades, a lost disk
//! every quarter, and one restore halfway through.
//!
//! Each day runs for a few seconds, and then the clocks jump to the next day. Sessions, message
//! leases, delays and TTLs therefore age by whole days, but timers such as heartbeats do not.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use quorate_client::{Client, Error, Message, QueueSettings, Reason};
use quorate_machine::Versions;

use super::harness::{Outcome, Stage};
use super::{orders, restore, upgrade};
use crate::interpose::heap_bytes;

const DAY: Duration = Duration::from_secs(24 * 3600);
const MONTH_DAYS: u64 = 30;
const ORDERS_A_DAY: u64 = 12;
/// How many days a reminder is delayed, and a note lives. Reminders are this drill's delayed
/// messages, and notes are its expiring messages.
const KEPT_DAYS: u64 = 20;

pub(super) fn run(stage: &mut Stage, days: u64) -> Outcome<String> {
    stage.operator_call("create", async |client| {
        client
            .queues()
            .create("reminders", QueueSettings::default())
            .await
    })?;
    let mut table = "day   orders  files KiB  heap KiB\n".to_owned();
    let mut months = Vec::new();
    for day in 1..=days {
        stage
            .world
            .nodes
            .iter()
            .for_each(|node| node.clock.skip(DAY));
        stage.work(ORDERS_A_DAY)?;
        stage
            .operator_call("run the daily tasks", move |client| {
                run_daily_tasks(client, day)
            })?
            .map_err(|e| format!("day {day}: {e}"))?;
        if day % MONTH_DAYS == 0 {
            let files = stage
                .world
                .nodes
                .iter()
                .map(|node| bytes_in(&node.root()))
                .max()
                .unwrap_or(0);
            let month = [files >> 10, heap_bytes() >> 10];
            let _ = writeln!(
                table,
                "{day:3} {:8} {:10} {:9}",
                stage.books.published.get(),
                month[0],
                month[1]
            );
            months.push(month);
            upgrade::upgrade_to(stage, Versions::OWN.writes + (day / MONTH_DAYS) as u32)?;
            stage.audit()?;
        }
        if day % (3 * MONTH_DAYS) == 40 {
            let node = stage.any_node();
            stage.lose_disk(node);
            stage.heal()?;
        }
        if day % 7 == 0 {
            let backup = restore::back_up(stage)?;
            if day / 7 == days / 14 {
                restore::restore_from(stage, &backup)?;
            }
        }
    }
    let (early, late) = months.split_at(months.len().div_ceil(2));
    for (column, what) in ["files", "memory"].into_iter().enumerate() {
        let [early, late] =
            [early, late].map(|half| half.iter().map(|month| month[column]).max().unwrap_or(0));
        if late > early + early / 4 {
            return Err(format!(
                "{table}{what}: {early} KiB in the first half, {late} in the second"
            ));
        }
    }
    Ok(table)
}

/// Publishes a delayed reminder and an expiring note, consumes the reminder that is due, and counts
/// how many of each remain.
async fn run_daily_tasks(client: Client, day: u64) -> Result<Outcome, Error> {
    let reminders = client.raw_queue("reminders");
    let note = format!("note/{day}");
    let kept = DAY * KEPT_DAYS as u32 - DAY / 2;
    let reminder = Message::new(orders::body(day))
        .id(day.to_string())
        .delay(kept);
    let mut errand = client
        .transaction()
        .require_absent(&note)
        .put_for(&note, "", Some(kept))
        .publish(&reminders, reminder);
    let mut consumer = reminders.consumer().attach().await?;
    let due = tokio::time::timeout(Duration::from_millis(100), consumer.next()).await;
    if let Ok(Some(Ok(due))) = &due {
        if due.value != orders::body(day.saturating_sub(KEPT_DAYS)) {
            return Ok(Err("the wrong reminder was delivered".into()));
        }
        errand = errand.ack(due);
    }
    match errand.commit().await {
        Err(error) if error.reason() != Some(&Reason::PreconditionFailed) => return Err(error),
        _ => {}
    }
    let notes = client.kv().list("note/", "").await?.0.len() as u64;
    let left = [client.queues().stat("reminders", "").await?.length, notes];
    Ok(if left == [day.min(KEPT_DAYS); 2] {
        Ok(())
    } else {
        Err(format!("wrong numbers of reminders and notes: {left:?}"))
    })
}

fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}
