//! Creates, lists and deletes cron schedules.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client::{Cron, Schedule};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, State};
use crate::wire::{ContentType, DeliveryInfo, Incoming, Outgoing, Reply};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    Put(Box<New>),
    Delete(String),
    List,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct New {
    name: String,
    cron: String,
    time_zone: String,
    skip_missed: bool,
    queue: String,
    content_type: ContentType,
    message: Outgoing,
}

/// Runs a schedule action. `Put` replies with the stored schedule, `Delete` with `null`, and `List`
/// with all schedules.
pub(super) async fn run(state: Arc<State>, action: Action, given: Bytes) -> Answer {
    let schedules = state.client.schedules();
    let mut data = Vec::new();
    let value: Value = match action {
        Action::Put(new) => {
            let New {
                name,
                cron,
                time_zone,
                skip_missed,
                queue,
                content_type,
                message,
            } = *new;
            let cron = Cron {
                expression: cron,
                time_zone,
                skip_missed,
            };
            let queue = state.client.queue_with::<Bytes, _>(queue, content_type);
            schedule_json(
                &schedules
                    .put(&name, &cron, &queue, message.message(&given)?)
                    .await?,
                None,
                &mut data,
            )
        }
        Action::Delete(name) => schedules.delete(&name).await?.into(),
        Action::List => {
            let all = schedules.list().await?;
            let problems = schedules.problems().await?;
            all.iter()
                .map(|one| schedule_json(one, problems.get(&one.name), &mut data))
                .collect()
        }
    };
    Ok(Reply::with(&value, data))
}

fn schedule_json(schedule: &Schedule, problem: Option<&String>, data: &mut Vec<u8>) -> Value {
    let ms = |time: SystemTime| {
        time.duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_millis() as u64
    };
    let meta = &schedule.message.meta;
    let body = &schedule.message.value;
    json!({
        "name": schedule.name,
        "cron": schedule.cron.expression,
        "time_zone": schedule.cron.time_zone,
        "skip_missed": schedule.cron.skip_missed,
        "queue": schedule.queue,
        "message": Incoming::new(DeliveryInfo::default(), meta, "", body, data),
        "next_ms": schedule.next.map(ms),
        "last_ms": schedule.last.map(ms),
        "problem": problem,
    })
}
