//! Asks a partition for the statistics of its queues.

use axum::http::Method;
use axum::response::Response;
use quorate_machine::command;
use quorate_service::fanout::Effect;
use quorate_service::fanout::summaries::{Names, Sub, Summary};
use serde::{Deserialize, Serialize};

use super::Question;
use crate::extract::{Caller, Query};
use crate::forward::LeaderRequest;
use crate::json::settings::Order;
use crate::json::stats::Stats;
use crate::problem::Result;

/// The JSON of a [`Summary`]. Nodes of older releases require all of its fields.
#[derive(Serialize, Deserialize)]
struct SummaryJson {
    name: String,
    partitions: u32,
    unavailable: Vec<u32>,
    subs: Vec<SubJson>,
}

#[derive(Serialize, Deserialize)]
struct SubJson {
    name: String,
    order: Option<Order>,
    paused: bool,
    stats: Stats,
    unseen: u64,
}

impl From<Summary> for SummaryJson {
    fn from(queue: Summary) -> Self {
        let sub = |sub: Sub| SubJson {
            name: sub.name,
            order: Order::of(sub.order),
            paused: sub.paused,
            stats: sub.stats.into(),
            unseen: sub.stats.unseen,
        };
        Self {
            name: queue.name,
            partitions: queue.partitions,
            unavailable: queue.unavailable,
            subs: queue.subs.into_iter().map(sub).collect(),
        }
    }
}

impl From<SummaryJson> for Summary {
    fn from(queue: SummaryJson) -> Self {
        let sub = |json: SubJson| {
            let mut sub = Sub {
                name: json.name,
                order: command::Order::try_from(Order::number(json.order)).unwrap_or_default(),
                paused: json.paused,
                stats: json.stats.into(),
            };
            sub.stats.unseen = json.unseen;
            sub
        };
        Self {
            name: queue.name,
            partitions: queue.partitions,
            is_workflow: false, // only the statistics of other partitions are used
            unavailable: queue.unavailable,
            subs: queue.subs.into_iter().map(sub).collect(),
        }
    }
}

pub fn question(caller: &Caller) -> Question<Names, Vec<Summary>> {
    let answer = async |caller: Caller, names| {
        let service = caller.service();
        Ok(service.partition_summaries(&caller.context, names).await?)
    };
    let forward = async |request: LeaderRequest, names: Names| {
        let request = request
            .route(Method::GET, "/internal/summaries".into())
            .with_query("after", names.after)
            .with_query("last", names.last);
        let found: Vec<SummaryJson> = request.parsed().await?;
        Ok(found.into_iter().map(Summary::from).collect())
    };
    caller.question(Effect::Read, answer, forward)
}

#[derive(Deserialize)]
pub(super) struct NameRange {
    after: String,
    last: String,
}

pub(super) async fn partition_summaries(
    caller: Caller,
    Query(NameRange { after, last }): Query<NameRange>,
) -> Result<Response> {
    let found = caller
        .service()
        .partition_summaries(&caller.context, Names { after, last })
        .await?;
    caller.json_response(&Vec::from_iter(found.into_iter().map(SummaryJson::from)))
}
