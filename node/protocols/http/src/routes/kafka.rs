//! Lists the offsets of Kafka consumer groups.

use axum::response::Response;
use quorate_service::logs::GroupOffset;
use serde::{Deserialize, Serialize};

use crate::extract::{Caller, Query};
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![list_kafka_groups];

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct GroupQuery {
    /// Only this group.
    group: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct KafkaOffsets {
    offsets: Vec<KafkaOffset>,
    /// Whether the list was cut at 20,000 offsets. If so, ask for one group at a time.
    more: bool,
}

/// What a group has committed for a partition.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct KafkaOffset {
    group: String,
    topic: String,
    partition: u32,
    /// The next offset that the group reads.
    offset: i64,
    /// The offset of the partition's next record. Null while its shard is unavailable.
    end: Option<u64>,
    /// Records not yet consumed. Null while the partition's shard is unavailable.
    lag: Option<u64>,
}

/// List the offsets and lag of Kafka consumer groups
#[cfg_attr(test, utoipa::path(get, path = "/v1/kafka-groups", tag = "queues", params(GroupQuery),
    responses((status = OK, description = "Sorted by group, topic and partition.", body = KafkaOffsets))))]
async fn list_kafka_groups(
    caller: Caller,
    Query(GroupQuery { group }): Query<GroupQuery>,
) -> Result<Response> {
    let (found, more) = caller
        .service()
        .group_offsets(&caller.context, &group.unwrap_or_default())
        .await?;
    let to_json = |GroupOffset {
                       group,
                       topic,
                       partition,
                       offset,
                       end,
                       lag,
                   }| KafkaOffset {
        group,
        topic,
        partition,
        offset,
        end,
        lag,
    };
    caller.json_response(&KafkaOffsets {
        offsets: found.into_iter().map(to_json).collect(),
        more,
    })
}
