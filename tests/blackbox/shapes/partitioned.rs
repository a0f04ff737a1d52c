//! The JSON keys that appear only for partitioned queues.

use super::shape::BREAKDOWN;

const PARTITION: &str = "partition?:number";

/// The keys that partitions add to a subcommand's output, and a command that shows them in the
/// namespace `wide`. Keys that need data shards are checked in `shards/partition_commands.rs`.
pub(super) const PARTITIONED: &[(&str, &str, &str)] = &[
    (
        "queue create",
        "partitions?:number",
        "queue create other --partitions 2",
    ),
    ("queue list", "partitions?:number", "queue list"),
    ("queue show", "partitions?:number", "queue show split"),
    ("sub show", "", "sub show split default"),
    ("sub seek", PARTITION, "sub seek split idle --to latest"),
    ("publish", PARTITION, "publish split x --key k"),
    ("route", PARTITION, "route split x --key k"),
    ("receive", PARTITION, "receive split --count 1 --no-ack"),
    ("peek", PARTITION, "peek split"),
    ("copy", "", "copy split copies --partition 1"),
    ("read", PARTITION, "read split"),
    ("explain", PARTITION, "explain split"),
    ("consumers", PARTITION, "consumers split --sub idle"),
    ("producers", PARTITION, "producers"),
    ("parked list", PARTITION, "parked list split"),
    (
        "parked redrive",
        PARTITION,
        "parked redrive split --rate 1 --where position=1..2 --partition 1",
    ),
    ("message status", PARTITION, "message status split 4"),
    (
        "delayed reschedule",
        PARTITION,
        "delayed reschedule split 6 --delay 2h --partition 1",
    ),
    (
        "delayed cancel",
        PARTITION,
        "delayed cancel split 5 --partition 1",
    ),
    (
        "transact",
        PARTITION,
        "transact --publish split=x --partition 1",
    ),
    ("kv list", PARTITION, "kv list"),
    ("stat", BREAKDOWN, "stat split"),
    ("stat", PARTITION, "stat split --partition 1"),
    (
        "namespace show",
        "partition_shards?:list-number",
        "namespace show wide",
    ),
    (
        "namespace list",
        "partition_shards?:list-number",
        "namespace list",
    ),
    ("audit", PARTITION, "audit"),
    ("trace", PARTITION, "trace split 1 --partition 1"),
];
