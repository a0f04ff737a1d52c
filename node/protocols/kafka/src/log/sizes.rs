//! DescribeLogDirs: the sizes of the partitions that have a replica on this node.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};

use crate::caller::{Caller, permit_any};
use crate::fault::{ErrorFields as _, Fault};
use crate::limits::ITEM_BYTES;
use crate::topics;
use crate::wire::topic_name;

pub(crate) async fn describe(
    caller: &Caller,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let found = partition_sizes(caller, &request).await;
    // Report a placeholder: partitions have no directories of their own, and not every user may see
    // a node's paths.
    let result = build!(DescribeLogDirsResult {
        error_code: found.code(),
        log_dir: format!("/{}", caller.login.namespace).into(),
        topics: found.unwrap_or_default(),
    });
    build!(DescribeLogDirsResponse {
        results: vec![result]
    })
}

async fn partition_sizes(
    caller: &Caller,
    request: &DescribeLogDirsRequest,
) -> Result<Vec<DescribeLogDirsTopic>, Fault> {
    let context = caller.admit_anywhere().await?;
    let mut wanted = BTreeMap::<&str, BTreeSet<i32>>::new();
    for topic in request.topics.iter().flatten() {
        caller.charge_steps(topic.partitions.len() / 16).await?;
        wanted
            .entry(&topic.topic)
            .or_default()
            .extend(&topic.partitions);
    }
    let mut found = Vec::new();
    for topic in topics::find(caller, None).await.0 {
        let indexes = match wanted.get(&*topic.name) {
            _ if permit_any(&context, &topic.name).is_err() => continue,
            Some(some) => Vec::from_iter(some.range(0..topic.partitions as i32).copied()),
            None if request.topics.is_none() => Vec::from_iter(0..topic.partitions as i32),
            None => continue,
        };
        caller.charge_steps(indexes.len()).await?;
        caller.reserve(indexes.len() * ITEM_BYTES)?;
        let describe = |partition_index| {
            let bytes = caller
                .service()
                .log_bytes(&caller.replica(partition_index).ok()?, &topic.name)
                .ok()?;
            Some(build!(DescribeLogDirsPartition {
                partition_index,
                partition_size: bytes.cast_signed()
            }))
        };
        let partitions = Vec::from_iter(indexes.into_iter().filter_map(describe));
        if !partitions.is_empty() {
            found.push(build!(DescribeLogDirsTopic {
                name: topic_name(&topic.name),
                partitions
            }));
        }
    }
    Ok(found)
}
