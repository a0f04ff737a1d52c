//! Defines every metric. Both `/metrics` and the table in docs/metrics.md are generated from this
//! list.

/// The Prometheus metric type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A value that can go up and down.
    Gauge,
    /// A value that only increases until the process or subscription restarts. Its name ends in
    /// `_total`.
    Counter,
    /// A distribution of observed values.
    Histogram,
}

/// A metric definition. The exported name starts with `quorate_` and ends with the unit.
#[derive(Debug, PartialEq, Eq)]
pub struct Metric {
    /// The name without prefix and unit.
    pub name: &'static str,
    /// The metric type.
    pub kind: Kind,
    /// The unit, such as `bytes` or `seconds`; empty for plain counts.
    pub unit: &'static str,
    /// Label names.
    pub labels: &'static [&'static str],
    /// The description, exported as `# HELP`.
    pub help: &'static str,
}

impl Metric {
    /// The name as exported on `/metrics`.
    pub fn full_name(&self) -> String {
        let unit = if self.unit.is_empty() {
            String::new()
        } else {
            format!("_{}", self.unit)
        };
        let total = if self.kind == Kind::Counter {
            "_total"
        } else {
            ""
        };
        format!("quorate_{}{unit}{total}", self.name)
    }
}

/// The name of the partition label, which is omitted from a sample if its value is empty.
pub const PARTITION: &str = "partition";
const OF_SHARD: &[&str] = &["shard"];
const OF_MEMBER: &[&str] = &["shard", "member", "role"];
const OF_QUOTA: &[&str] = &["shard", "queue_namespace", "resource", PARTITION];
const OF_GROUP: &[&str] = &["shard", "queue_namespace", "group", "queue"];
const OF_QUEUE: &[&str] = &["shard", "queue_namespace", "queue", PARTITION];
const OF_RUNS: &[&str] = &["shard", "queue_namespace", "queue", "state", PARTITION];
const OF_SUBSCRIPTION: &[&str] = &[
    "shard",
    "queue_namespace",
    "queue",
    "subscription",
    PARTITION,
];

macro_rules! metrics {
    ($($id:ident = $name:literal, $kind:ident, $unit:literal, $labels:expr, $help:literal;)*) => {
        $(
            #[doc = $help]
            pub const $id: Metric =
                Metric { name: $name, kind: Kind::$kind, unit: $unit, labels: $labels, help: $help };
        )*
        /// Every metric.
        pub const ALL: &[&Metric] = &[$(&$id,)*];
    };
}

metrics! {
    BUILD = "build_info", Gauge, "", &["version", "commit", "formats"], "Always 1; the labels hold the Quorate version, its commit and the data formats that it reads";
    CLUSTER = "cluster_info", Gauge, "", &["cluster_id", "node"], "Always 1; the labels hold the cluster id and node name. Nodes with different ids are in different clusters";
    READY = "ready", Gauge, "", &["check"], "1 if this /readyz check passes, otherwise 0";
    STREAMS = "streams", Gauge, "", &[], "Open producer, consumer and transaction streams";
    CONNECTIONS = "connections", Gauge, "", &["port"], "Open connections on the client, peer and HTTP ports";
    UPLOAD_SPOOL = "upload_spool", Gauge, "bytes", &[], "Partly received messages that are on disk because they do not fit in memory";
    RUNTIME_TASKS = "runtime_tasks", Gauge, "", &[], "Live tasks in the async runtime";
    RUNTIME_QUEUE = "runtime_queue", Gauge, "", &[], "Async tasks waiting for a worker thread";

    LEADER = "leader", Gauge, "", OF_SHARD, "1 if this node is the leader, otherwise 0";
    TERM = "raft_term", Gauge, "", OF_SHARD, "Current Raft term; increases with every election";
    ELECTIONS = "elections", Counter, "", OF_SHARD, "Elections started by this node";
    LEADER_CHANGES = "leader_changes", Counter, "", OF_SHARD, "Leader changes seen by this node, excluding the first leader after startup";
    DATA_LOSS = "data_loss_epoch", Gauge, "", OF_SHARD, "Number of disaster recoveries and restores of this cluster; each may have lost acknowledged data";
    LAST = "raft_last_index", Gauge, "", OF_SHARD, "Index of the last Raft log entry";
    COMMITTED = "raft_committed_index", Gauge, "", OF_SHARD, "Index of the last entry known to be committed";
    APPLIED = "raft_applied_index", Gauge, "", OF_SHARD, "Index of the last entry applied to the state";
    FLUSHED = "raft_flushed_index", Gauge, "", OF_SHARD, "Index of the last entry whose changes are flushed to the state file";
    UNFLUSHED = "unflushed", Gauge, "bytes", OF_SHARD, "Size of state changes held in memory and so far persisted only in the log";
    APPLY = "apply", Histogram, "seconds", OF_SHARD, "Time to apply one log entry";
    ENTRY = "entry", Histogram, "bytes", OF_SHARD, "Size of applied log entries";
    SNAPSHOTS = "snapshots", Counter, "", &["shard", "direction"], "Raft snapshots that this node sent to other members (sent) or received (installed)";
    LOG_SYNC = "log_sync", Histogram, "seconds", &[], "Time to write to the log and sync it to disk";
    LOG_GROUP = "log_group", Histogram, "appends", &[], "Log appends per group commit";
    LOG_HELD = "log_held", Gauge, "bytes", OF_SHARD, "Size of the entries retained in the log";
    LOG_QUEUED = "log_queued", Gauge, "bytes", OF_SHARD, "Size of the log entries waiting to be written to disk";
    LOG_STALLED = "log_stalled", Gauge, "seconds", OF_SHARD, "Time for which pending log writes have made no progress";
    MAP_USED = "map_used", Gauge, "bytes", OF_SHARD, "Space used in the state file; limited by --map-bytes-max";
    MAP_FREE = "map_free", Gauge, "bytes", OF_SHARD, "Free pages in the state file, which compaction can reclaim";
    DISK_FREE = "disk_free", Gauge, "bytes", OF_SHARD, "Free space on the data directory's file system";
    ROOM = "room", Gauge, "bytes", OF_SHARD, "Available storage: free disk space or the space left under --map-bytes-max, whichever is smaller";
    RESERVE = "reserve", Gauge, "bytes", OF_SHARD, "Disk space reserved for acks, purges and deletes";

    MEMBERS = "members", Gauge, "", &["shard", "role"], "Cluster members by role, voter or learner (not yet voting). Leader only";
    MEMBER_ANSWERS = "member_answers", Gauge, "", OF_MEMBER, "1 if the member recently responded to the leader, otherwise 0. Leader only";
    MEMBER_LAG = "member_lag_entries", Gauge, "", OF_MEMBER, "Replication lag of the member, in log entries. Leader only";
    MEMBER_ROOM = "member_room", Gauge, "bytes", OF_MEMBER, "Available storage reported by the member. Leader only";
    MEMBER_RESERVE = "member_reserve", Gauge, "bytes", OF_MEMBER, "Disk space that the member reserves for acks, purges and deletes. Leader only";
    MEMBER_CLOCK = "member_clock_ahead", Gauge, "seconds", OF_MEMBER, "Clock skew: how far the member's wall clock is ahead of the leader's. Leader only";
    SHARDS = "shards", Gauge, "", &["state"], "Data shards that are active, forming, moving, blocked, leaderless, or lagging behind the catalogue. Leader of shard 0 only";
    SHARDS_BLOCKED = "shards_blocked", Gauge, "", &["reason"], "Data shards with a replica that has to move but cannot: no_space, no_kafka, replica_limit, unreachable or no_leader. Leader of shard 0 only";
    NODES = "nodes", Gauge, "", &["state"], "Nodes that are up, down or leaving, once there are data shards or data nodes. Leader of shard 0 only";
    CATALOGUE_AGE = "catalogue_age", Gauge, "seconds", &[], "Time since the leader of shard 0 confirmed this node's copy of the users; 0 without data shards";
    REFUSING = "refusing_new_bytes", Gauge, "", OF_SHARD, "1 while publishes are rejected because the leader or too many voters are low on disk space. Leader only";

    PUBLISH = "publish", Histogram, "seconds", &[], "Publish latency, from receiving a batch to confirming it";
    PUBLISHED = "published_messages", Counter, "", &[], "Published messages confirmed by this node";
    REFUSED = "refused_batches", Counter, "", &["reason"], "Rejected publish batches, by reason";

    SCHEDULED = "scheduled_messages", Counter, "", &[], "Messages published by schedules while this node was the leader";
    SCHEDULES_LATE = "schedules_late", Gauge, "", &[], "Schedules that are due and whose last publish attempt failed. Leader only";

    BACKUP = "backup_timestamp", Gauge, "seconds", &[], "Unix start time of the latest backup in --backup-to that this node saw as leader; 0 if none";
    BACKUP_INTERVAL = "backup_interval", Gauge, "seconds", &[], "The --backup-every of this node; 0 without scheduled backups";
    FAILED_BACKUPS = "failed_backups", Counter, "", &[], "Scheduled backups that failed on this node";

    DELIVERY = "delivery", Histogram, "seconds", &[], "Time from publish to first delivery; messages delivered together all record the first one's latency";
    REFUSED_CALLS = "refused_calls", Counter, "", &["reason"], "Rejected calls and stream opens, by reason";
    FORWARDED_CALLS = "forwarded_calls", Counter, "", &[], "Calls and streams that this node forwarded to the leader";
    UNROUTABLE = "unroutable_messages", Counter, "", &[], "Messages that were dropped or returned because exchanges found no queue for them";
    GATEWAY_CONNECTIONS = "gateway_connections", Gauge, "", &["protocol"], "AMQP, MQTT and STOMP connections, on any node, to the namespaces that this node leads";
    FAILED_LOGINS = "failed_logins", Counter, "", &[], "Authentication attempts with an invalid token or password";
    CERTIFICATE = "certificate_expiry_timestamp", Gauge, "seconds", &[], "Unix time at which the node's TLS certificate expires; 0 without a certificate, 1 if it cannot be read";

    QUEUES = "queues", Gauge, "", OF_SHARD, "Queues visible to the caller. Leader only";
    PRODUCER_SESSIONS = "producer_sessions", Gauge, "", OF_SHARD, "Stored producer sessions in the namespaces visible to the caller. Leader only";
    CONSUMER_SESSIONS = "consumer_sessions", Gauge, "", OF_SHARD, "Consumer sessions in the namespaces visible to the caller. Leader only";
    OTHER_SUBSCRIPTIONS = "other_subscriptions", Gauge, "", OF_SHARD, "Subscriptions that have no series of their own because of --metrics-subscriptions-max. Leader only";
    OTHER_LENGTH = "other_length", Gauge, "", OF_SHARD, "Total backlog of the subscriptions that have no series of their own. Leader only";
    OTHER_PARKED = "other_parked", Gauge, "", OF_SHARD, "Total parked messages of the subscriptions that have no series of their own. Leader only";
    NAMESPACE_USED = "namespace_used", Gauge, "", OF_QUOTA, "What a namespace uses of a limited resource: keys, kv_bytes, idempotency_keys or bytes; absent while 0. Leader only";
    NAMESPACE_LIMIT = "namespace_limit", Gauge, "", OF_QUOTA, "The namespace's limit on that resource. Leader only";
    TRANSIT = "transit_messages", Gauge, "", OF_SHARD, "Messages and queue definitions that wait to be relayed to other partitions. Leader only";
    TRANSIT_BLOCKED = "transit_blocked", Gauge, "seconds", OF_SHARD, "The longest time for which a partition has not taken what this shard relays to it. Leader only";
    KAFKA_LAG = "kafka_group_lag", Gauge, "", OF_GROUP, "Offsets that a Kafka consumer group is behind in a topic; absent while a partition is unavailable. Leader only";
    QUEUE_PUBLISHED = "queue_published", Counter, "", OF_QUEUE, "Messages ever published under this queue name";
    QUEUE_PENDING_COPIES = "queue_pending_copies", Gauge, "", OF_QUEUE, "Dead letters and forwarded copies that wait for their targets";
    QUEUE_LENGTH_MAX = "queue_length_max", Gauge, "", OF_QUEUE, "The queue's limit on messages per subscription; absent if unlimited";
    QUEUE_MAX = "queue_max", Gauge, "bytes", OF_QUEUE, "The queue's limit on encoded bytes per subscription; absent if unlimited";
    WORKFLOW_RUNS = "workflow_runs", Gauge, "", OF_RUNS, "A workflow's unfinished runs that are queued, running, waiting or parked";
    WORKFLOW_FINISHED = "workflow_finished", Counter, "", OF_RUNS, "A workflow's runs that have completed, failed or been cancelled";
    WORKFLOW_UNREAD = "workflow_unread_signals", Counter, "", OF_QUEUE, "Signals that a workflow's runs never consumed";
    LENGTH = "queue_length", Gauge, "", OF_SUBSCRIPTION, "Backlog: messages not yet acknowledged or otherwise completed";
    QUEUE_READY = "queue_ready", Gauge, "", OF_SUBSCRIPTION, "Messages ready for delivery";
    LEASED = "queue_leased", Gauge, "", OF_SUBSCRIPTION, "Messages in flight: leased to a consumer and not yet settled";
    DELAYED = "queue_delayed", Gauge, "", OF_SUBSCRIPTION, "Delayed messages that are not due yet";
    RETRYING = "queue_retrying", Gauge, "", OF_SUBSCRIPTION, "Messages waiting to be delivered again after a failure, a snooze or a delayed release";
    PARKED = "queue_parked", Gauge, "", OF_SUBSCRIPTION, "Parked (dead-lettered) messages";
    HELD = "queue_held", Gauge, "bytes", OF_SUBSCRIPTION, "Encoded size of the backlog";
    OLDEST = "queue_oldest_age", Gauge, "seconds", OF_SUBSCRIPTION, "Age of the oldest message in the backlog";
    CONSUMERS = "queue_consumers", Gauge, "", OF_SUBSCRIPTION, "Attached consumers";
    ACKNOWLEDGED = "queue_acknowledged", Counter, "", OF_SUBSCRIPTION, "Acknowledged messages";
    FAILED = "queue_failed", Counter, "", OF_SUBSCRIPTION, "Failed delivery attempts: the lease ended, or the consumer asked to retry or park the message";
    EXPIRED = "queue_expired", Counter, "", OF_SUBSCRIPTION, "Messages whose TTL expired";
    DISCARDED = "queue_discarded", Counter, "", OF_SUBSCRIPTION, "Discarded messages";
    DROPPED = "queue_dropped", Counter, "", OF_SUBSCRIPTION, "Messages dropped to stay within a queue or subscription limit";
    FORWARDED = "queue_forwarded", Counter, "", OF_SUBSCRIPTION, "Messages copied to other queues by forwarding rules";
    NOT_FORWARDED = "queue_not_forwarded", Counter, "", OF_SUBSCRIPTION, "Dead letters and forwarded copies that were dropped, for example to end a cycle";
}

#[cfg(test)]
fn page() -> String {
    let row = |metric: &&Metric| {
        let labels: Vec<String> = metric
            .labels
            .iter()
            .map(|label| format!("`{label}`"))
            .collect();
        let kind = format!("{:?}", metric.kind).to_lowercase();
        format!(
            "| `{}` | {kind} | {} | {} |\n",
            metric.full_name(),
            labels.join(", "),
            metric.help
        )
    };
    let head = "| metric | type | labels | description |\n|---|---|---|---|\n".to_owned();
    ALL.iter().map(row).fold(head, |page, row| page + &row)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Run with `QUORATE_GOLDEN=write` to regenerate docs/metrics.md.
    #[test]
    fn every_metric_is_documented() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/metrics.md");
        let written = std::fs::read_to_string(path).expect("the page");
        let text = written
            .split("| metric |")
            .next()
            .expect("what stands before the table");
        let expected = format!("{text}{}", page());
        if std::env::var("QUORATE_GOLDEN").is_ok_and(|what| what == "write") {
            std::fs::write(path, &expected).expect("the page is written");
        } else {
            assert_eq!(
                written, expected,
                "run with QUORATE_GOLDEN=write to regenerate the page"
            );
        }
    }
}
