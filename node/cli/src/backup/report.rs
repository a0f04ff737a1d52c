//! Formats the summary of a verified backup as text or JSON.

use quorate_raft::hex;
use quorate_storage::backup::Summary;
use serde_json::json;

use crate::output::{Format, json_line};
use crate::units::{human_size, rfc3339};

pub(super) fn summary_line(
    Summary {
        head,
        rows,
        bytes,
        shards,
    }: &Summary,
    format: Format,
) -> String {
    let cluster_id = hex(&head.cluster_id);
    let index = head.last.index;
    let time = rfc3339(head.time_ms);
    match format {
        Format::Table if *shards > 1 => {
            format!(
                "the backup is valid: {} of cluster {cluster_id}, {shards} shards, made at {time}",
                human_size(*bytes)
            )
        }
        Format::Table => {
            format!(
                "the backup is valid: {} of cluster {cluster_id}, up to entry {index} at {time}",
                human_size(*bytes)
            )
        }
        Format::Json => json_line(&json!({
            "cluster_id": cluster_id,
            "index": index,
            "time": time,
            "version": head.version,
            "program": head.program,
            "digest": hex(&head.digest),
            "rows": rows,
            "bytes": bytes,
            "shards": shards,
        })),
    }
}
