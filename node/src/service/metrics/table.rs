//! Every metric: one table, from which `/metrics` and docs/metrics.md are made.

/// What a figure does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It goes up and down.
    Gauge,
    /// It only grows, until the process or the subscription begins anew; its name ends in `_total`.
    Counter,
    /// How often which values came.
    Histogram,
}

/// A metric. Its name begins with `quorate_` and ends in its unit.
#[derive(Debug, PartialEq, Eq)]
pub struct Metric {
    /// Its name, without that.
    pub name: &'static str,
    /// What it does.
    pub kind: Kind,
    /// `bytes` or `seconds`; empty: it counts.
    pub unit: &'static str,
    /// What tells its series apart.
    pub labels: &'static [&'static str],
    /// What it says.
    pub help: &'static str,
}

impl Metric {
    /// The name as `/metrics` has it.
    pub fn full_name(&self) -> String {
        let unit = if self.unit.is_empty() { String::new() } else { format!("_{}", self.unit) };
        let total = if self.kind == Kind::Counter { "_total" } else { "" };
        format!("quorate_{}{unit}{total}", self.name)
    }
}

const OF_SHARD: &[&str] = &["shard"];
const OF_MEMBER: &[&str] = &["shard", "member", "role"];
const OF_QUEUE: &[&str] = &["shard", "queue_namespace", "queue"];
const OF_SUBSCRIPTION: &[&str] = &["shard", "queue_namespace", "queue", "subscription"];

macro_rules! metrics {
    ($($id:ident = $name:literal, $kind:ident, $unit:literal, $labels:expr, $help:literal;)*) => {
        $(
            #[doc = $help]
            pub const $id: Metric =
                Metric { name: $name, kind: Kind::$kind, unit: $unit, labels: $labels, help: $help };
        )*
        /// All of them.
        pub const ALL: &[&Metric] = &[$(&$id,)*];
    };
}

metrics! {
    BUILD = "build_info", Gauge, "", &["version"], "1, with the version of the program";
    CLUSTER = "cluster_info", Gauge, "", &["cluster_id", "node"], "1, with the id of the cluster and the name of the node: another id is another cluster";
    READY = "ready", Gauge, "", &["check"], "1 for each check of /readyz that holds, 0 for the others";
    STREAMS = "streams", Gauge, "", &[], "open streams of producers, consumers and transactions";
    CONNECTIONS = "connections", Gauge, "", &["port"], "open connections of clients, peers and to the HTTP port";
    RUNTIME_TASKS = "runtime_tasks", Gauge, "", &[], "tasks of the runtime that have not ended";
    RUNTIME_QUEUE = "runtime_queue", Gauge, "", &[], "tasks that wait for a thread of the runtime";

    LEADER = "leader", Gauge, "", OF_SHARD, "1 on the node that leads";
    TERM = "raft_term", Gauge, "", OF_SHARD, "the term of Raft: it grows with every election";
    ELECTIONS = "elections", Counter, "", OF_SHARD, "elections that this node began";
    LEADER_CHANGES = "leader_changes", Counter, "", OF_SHARD, "how often this node saw another member lead than the last one; the first after its start does not count";
    DATA_LOSS = "data_loss_epoch", Gauge, "", OF_SHARD, "how often the cluster was recovered or restored: each time, acknowledged data may have been lost";
    LAST = "raft_last_index", Gauge, "", OF_SHARD, "the last entry of the log";
    COMMITTED = "raft_committed_index", Gauge, "", OF_SHARD, "the last entry that is known to be committed";
    APPLIED = "raft_applied_index", Gauge, "", OF_SHARD, "the last entry that is applied";
    FLUSHED = "raft_flushed_index", Gauge, "", OF_SHARD, "the last entry whose effects are on disk outside the log";
    UNFLUSHED = "unflushed", Gauge, "bytes", OF_SHARD, "rows in memory that are on disk in the log only";
    APPLY = "apply", Histogram, "seconds", OF_SHARD, "how long applying an entry took";
    ENTRY = "entry", Histogram, "bytes", OF_SHARD, "length of the entries that were applied";
    SNAPSHOTS = "snapshots", Counter, "", &["shard", "direction"], "snapshots that another member took from this one (sent), and that this one took (installed)";
    LOG_SYNC = "log_sync", Histogram, "seconds", &[], "from the beginning of a write to the log until it is on disk";
    LOG_GROUP = "log_group", Histogram, "appends", &[], "how many appends were written at once";
    LOG_HELD = "log_held", Gauge, "bytes", OF_SHARD, "entries that the log holds";
    LOG_QUEUED = "log_queued", Gauge, "bytes", OF_SHARD, "entries that wait for the log's disk";
    LOG_STALLED = "log_stalled", Gauge, "seconds", OF_SHARD, "for so long nothing of what waits for the log's disk got there";
    MAP_USED = "map_used", Gauge, "bytes", OF_SHARD, "size of the state in its file; map-bytes-max limits it";
    MAP_FREE = "map_free", Gauge, "bytes", OF_SHARD, "free pages in that file, which a compaction releases";
    DISK_FREE = "disk_free", Gauge, "bytes", OF_SHARD, "free on the file system of the data directory";
    ROOM = "room", Gauge, "bytes", OF_SHARD, "what can still be stored, on the disk or below map-bytes-max, whichever is less";
    RESERVE = "reserve", Gauge, "bytes", OF_SHARD, "how much of the room is kept for what makes room";

    MEMBERS = "members", Gauge, "", &["shard", "role"], "members that vote (voter) and that do not yet (learner); of the leader";
    MEMBER_ANSWERS = "member_answers", Gauge, "", OF_MEMBER, "1 if the member answered the leader lately, else 0; of the leader, like the next five";
    MEMBER_LAG = "member_lag_entries", Gauge, "", OF_MEMBER, "entries that the member lacks of the leader's log";
    MEMBER_ROOM = "member_room", Gauge, "bytes", OF_MEMBER, "what the member can still store, as the member reports";
    MEMBER_RESERVE = "member_reserve", Gauge, "bytes", OF_MEMBER, "how much of that it keeps for what makes room";
    MEMBER_CLOCK = "member_clock_ahead", Gauge, "seconds", OF_MEMBER, "how far the member's wall clock is ahead of the leader's";
    REFUSING = "refusing_new_bytes", Gauge, "", OF_SHARD, "1 while publishing is refused, since too few voters have room; of the leader";

    PUBLISH = "publish", Histogram, "seconds", &[], "from the arrival of a batch to its receipt";
    PUBLISHED = "published_messages", Counter, "", &[], "messages that got their receipt from this node";
    REFUSED = "refused_batches", Counter, "", &["reason"], "batches of messages that were refused, by reason";

    SCHEDULED = "scheduled_messages", Counter, "", &[], "messages that this node published for schedules while it led";
    SCHEDULES_LATE = "schedules_late", Gauge, "", &[], "schedules that are due and could not publish when they were tried last; of the leader";

    BACKUP = "backup_timestamp", Gauge, "seconds", &[], "when the latest backup in backup-to was begun, in seconds since 1970, as this node saw it while it led; else 0";
    FAILED_BACKUPS = "failed_backups", Counter, "", &[], "scheduled backups of this node that failed";

    DELIVERY = "delivery", Histogram, "seconds", &[], "from publishing a message to handing it to a consumer for the first time; of those handed out together, as the first one has it";
    REFUSED_CALLS = "refused_calls", Counter, "", &["reason"], "calls that were refused, and streams when they began, by reason";
    FAILED_LOGINS = "failed_logins", Counter, "", &[], "tokens and passwords that were shown and do not hold";
    CERTIFICATE = "certificate_expiry_timestamp", Gauge, "seconds", &[], "when the node's certificate expires, in seconds since 1970; 0 without one, 1 if it cannot be read";

    QUEUES = "queues", Gauge, "", OF_SHARD, "queues that the caller may see; of the leader, like all that follow";
    PRODUCER_SESSIONS = "producer_sessions", Gauge, "", OF_SHARD, "producer sessions that are remembered, in the namespaces that the caller may see";
    CONSUMER_SESSIONS = "consumer_sessions", Gauge, "", OF_SHARD, "consumer sessions there";
    OTHER_SUBSCRIPTIONS = "other_subscriptions", Gauge, "", OF_SHARD, "subscriptions without series of their own, beyond metrics-subscriptions-max";
    OTHER_LENGTH = "other_length", Gauge, "", OF_SHARD, "messages that are not done in those";
    OTHER_PARKED = "other_parked", Gauge, "", OF_SHARD, "messages that were set aside in those";
    QUEUE_PUBLISHED = "queue_published", Counter, "", OF_QUEUE, "messages that were ever published under the name of the queue";
    QUEUE_LENGTH_MAX = "queue_length_max", Gauge, "", OF_QUEUE, "most messages that a subscription of the queue may have; absent without a limit";
    QUEUE_MAX = "queue_max", Gauge, "bytes", OF_QUEUE, "most encoded bytes that a subscription of the queue may have; absent without a limit";
    LENGTH = "queue_length", Gauge, "", OF_SUBSCRIPTION, "messages that are not done";
    QUEUE_READY = "queue_ready", Gauge, "", OF_SUBSCRIPTION, "messages that can be handed out";
    LEASED = "queue_leased", Gauge, "", OF_SUBSCRIPTION, "messages that consumers hold";
    DELAYED = "queue_delayed", Gauge, "", OF_SUBSCRIPTION, "messages that are not due yet";
    RETRYING = "queue_retrying", Gauge, "", OF_SUBSCRIPTION, "messages that failed and wait for their backoff";
    PARKED = "queue_parked", Gauge, "", OF_SUBSCRIPTION, "messages that were set aside";
    HELD = "queue_held", Gauge, "bytes", OF_SUBSCRIPTION, "the messages that are not done, encoded";
    OLDEST = "queue_oldest_age", Gauge, "seconds", OF_SUBSCRIPTION, "age of the oldest message that is not done";
    CONSUMERS = "queue_consumers", Gauge, "", OF_SUBSCRIPTION, "attached consumers";
    ACKNOWLEDGED = "queue_acknowledged", Counter, "", OF_SUBSCRIPTION, "messages that were acknowledged";
    FAILED = "queue_failed", Counter, "", OF_SUBSCRIPTION, "attempts that failed: their lease ended, or their consumer asked for another attempt or for the message to be parked";
    EXPIRED = "queue_expired", Counter, "", OF_SUBSCRIPTION, "messages that expired";
    DISCARDED = "queue_discarded", Counter, "", OF_SUBSCRIPTION, "messages that were discarded";
    DROPPED = "queue_dropped", Counter, "", OF_SUBSCRIPTION, "messages that were dropped for want of room";
    FORWARDED = "queue_forwarded", Counter, "", OF_SUBSCRIPTION, "copies that forward rules published to other queues";
    NOT_FORWARDED = "queue_not_forwarded", Counter, "", OF_SUBSCRIPTION, "copies that forward rules could not publish: the other queue was full, deleted, or one that the message came from";
}

#[cfg(test)]
fn page() -> String {
    let row = |metric: &&Metric| {
        let labels: Vec<String> = metric.labels.iter().map(|label| format!("`{label}`")).collect();
        let kind = format!("{:?}", metric.kind).to_lowercase();
        format!("| `{}` | {kind} | {} | {} |\n", metric.full_name(), labels.join(", "), metric.help)
    };
    let head = "| metric | type | labels | |\n|---|---|---|---|\n".to_owned();
    ALL.iter().map(row).fold(head, |page, row| page + &row)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `QUORATE_GOLDEN=write` writes the page.
    #[test]
    fn the_page_has_every_metric() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/metrics.md");
        let written = std::fs::read_to_string(path).expect("the page");
        let text = written.split("| metric |").next().expect("what stands before the table");
        let expected = format!("{text}{}", page());
        if std::env::var("QUORATE_GOLDEN").is_ok_and(|what| what == "write") {
            std::fs::write(path, &expected).expect("the page is written");
        } else {
            assert_eq!(written, expected, "QUORATE_GOLDEN=write writes it anew");
        }
    }
}
