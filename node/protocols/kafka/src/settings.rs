//! The configuration of topics and groups: names, defaults and valid values.

use kafka_protocol::ResponseError as Code;
use quorate_machine::command::{Compaction, LogConfig, LogSettings};
use quorate_machine::read::LogInfo;

use crate::fault::Fault;

/// The values that a setting takes.
#[derive(Clone, Copy)]
pub(crate) enum Values {
    /// An integer within these inclusive bounds.
    Long(i64, i64),
    OneOf(&'static [&'static str]),
    /// A comma-separated subset of these values.
    SomeOf(&'static [&'static str]),
    Any,
}

use Values::{Any, Long, OneOf, SomeOf};

/// Each setting's name, default and values.
pub(crate) type Table = &'static [(&'static str, &'static str, Values)];

const MAX: &str = "9223372036854775807";
const NATURAL: Values = Long(0, i64::MAX);
const BOOLEAN: Values = OneOf(&["true", "false"]);

pub(crate) const TOPIC: Table = &[
    ("cleanup.policy", "delete", SomeOf(&["delete", "compact"])),
    ("retention.ms", "604800000", Long(-1, i64::MAX)),
    ("retention.bytes", "-1", Long(i64::MIN, i64::MAX)),
    ("delete.retention.ms", "86400000", NATURAL),
    ("min.compaction.lag.ms", "3600000", NATURAL),
    ("max.compaction.lag.ms", MAX, Long(1, i64::MAX)),
    ("max.message.bytes", "1048588", Long(0, i32::MAX as i64)),
    (
        "message.timestamp.type",
        "CreateTime",
        OneOf(&["CreateTime", "LogAppendTime"]),
    ),
    ("message.timestamp.before.max.ms", MAX, NATURAL),
    ("message.timestamp.after.max.ms", MAX, NATURAL),
    ("message.timestamp.difference.max.ms", MAX, NATURAL),
    ("min.insync.replicas", "1", Long(1, i32::MAX as i64)),
    ("segment.bytes", "1073741824", Long(14, i32::MAX as i64)),
    ("segment.ms", "604800000", Long(1, i64::MAX)),
    ("remote.storage.enable", "false", OneOf(&["false"])),
    (
        "compression.type",
        "producer",
        OneOf(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
    ),
    // The remaining settings concern Kafka's files and replication, and have no effect here.
    ("compression.gzip.level", "-1", Long(-1, 9)),
    ("compression.lz4.level", "9", Long(1, 17)),
    ("compression.zstd.level", "3", Long(-131_072, 22)),
    ("file.delete.delay.ms", "60000", NATURAL),
    ("flush.messages", "1", Long(1, i64::MAX)),
    ("flush.ms", MAX, NATURAL),
    ("follower.replication.throttled.replicas", "", Any),
    ("index.interval.bytes", "4096", NATURAL),
    ("leader.replication.throttled.replicas", "", Any),
    ("local.retention.bytes", "-2", Long(-2, i64::MAX)),
    ("local.retention.ms", "-2", Long(-2, i64::MAX)),
    ("message.downconversion.enable", "true", BOOLEAN),
    ("message.format.version", "3.0-IV1", Any),
    ("min.cleanable.dirty.ratio", "0.5", Any),
    ("preallocate", "false", BOOLEAN),
    ("remote.log.copy.disable", "false", BOOLEAN),
    ("remote.log.delete.on.disable", "false", BOOLEAN),
    ("segment.index.bytes", "10485760", Long(4, i32::MAX as i64)),
    ("segment.jitter.ms", "0", NATURAL),
    ("unclean.leader.election.enable", "false", BOOLEAN),
];

pub(crate) const GROUP: Table = &[
    (
        "consumer.session.timeout.ms",
        "45000",
        Long(2000, 1_800_000),
    ),
    ("consumer.heartbeat.interval.ms", "1000", Long(100, 60_000)),
    ("share.session.timeout.ms", "45000", Long(2000, 1_800_000)),
    ("share.heartbeat.interval.ms", "1000", Long(100, 60_000)),
    (
        "share.auto.offset.reset",
        "latest",
        OneOf(&["latest", "earliest"]),
    ),
    (
        "share.record.lock.duration.ms",
        "30000",
        Long(100, 43_200_000),
    ),
    ("share.delivery.count.limit", "5", Long(1, 1000)),
    (
        "share.isolation.level",
        "read_committed",
        OneOf(&["read_committed"]),
    ),
];

/// Kafka's code for the source of a topic's setting.
pub(crate) fn config_source_code(is_set: bool) -> i8 {
    if is_set { 1 } else { 5 }
}

impl Values {
    /// Kafka's code for the setting's type.
    pub(crate) fn type_code(self) -> i8 {
        match self {
            OneOf(["true" | "false", ..]) => 1,
            OneOf(_) | Any => 2,
            Long(..) => 5,
            SomeOf(_) => 7,
        }
    }
}

/// Explicit settings, with defaults for the rest.
#[derive(Clone, Copy)]
pub(crate) struct Configs<'a> {
    table: Table,
    given: &'a [LogConfig],
}

impl<'a> Configs<'a> {
    pub(crate) fn new(table: Table, given: &'a [LogConfig]) -> Self {
        Self { table, given }
    }

    pub(crate) fn of(log: &'a LogInfo) -> Self {
        Self::new(
            TOPIC,
            log.settings
                .as_ref()
                .map_or(&[], |settings| &settings.configs),
        )
    }

    fn explicit_value(self, name: &str) -> Option<&'a str> {
        self.given
            .iter()
            .rfind(|it| it.name == name)
            .map(|it| it.value.as_str())
    }

    pub(crate) fn text(self, name: &str) -> &'a str {
        self.explicit_value(name)
            .or_else(|| self.table.iter().find(|it| it.0 == name).map(|it| it.1))
            .unwrap_or_default()
    }

    pub(crate) fn number(self, name: &str) -> i64 {
        self.text(name).trim().parse().unwrap_or(0)
    }

    /// Reads the limit `name` on how far timestamps may lie in the past or future. Falls back to
    /// Kafka 3's single setting for both directions.
    pub(crate) fn time_limit(self, name: &str) -> i64 {
        match self.number(name) {
            i64::MAX => self.number("message.timestamp.difference.max.ms"),
            limit => limit,
        }
    }

    pub(crate) fn has_policy(self, policy: &str) -> bool {
        self.text("cleanup.policy")
            .split(',')
            .any(|it| it.trim() == policy)
    }

    pub(crate) fn has_append_times(self) -> bool {
        self.explicit_value("message.timestamp.type") == Some("LogAppendTime")
    }

    /// Each setting's name and value, and whether it was set explicitly.
    pub(crate) fn all(self) -> impl Iterator<Item = (&'static str, &'a str, bool)> {
        self.table.iter().map(move |(name, default, _)| {
            (
                *name,
                self.explicit_value(name).unwrap_or(default),
                self.explicit_value(name).is_some(),
            )
        })
    }

    /// Rejects unknown names and invalid values.
    pub(crate) fn check(self) -> Result<(), Fault> {
        for LogConfig { name, value } in self.given {
            let problem = match self.table.iter().find(|it| it.0 == name).map(|it| it.2) {
                None => "is not a known setting".into(),
                Some(Long(min, max))
                    if !value
                        .trim()
                        .parse()
                        .is_ok_and(|it| (min..=max).contains(&it)) =>
                {
                    format!("must be a number from {min} to {max}")
                }
                Some(OneOf(all @ ["true" | "false", ..]))
                    if all.iter().any(|it| it.eq_ignore_ascii_case(value)) =>
                {
                    continue;
                }
                Some(OneOf(all)) if !all.contains(&value.as_str()) => {
                    format!("must be {}", all.join(" or "))
                }
                Some(SomeOf(all))
                    if !value.is_empty()
                        && !value.split(',').all(|it| all.contains(&it.trim())) =>
                {
                    format!("must be a list of {}", all.join(" and "))
                }
                Some(_) if value.len() > 256 => "is too long".into(),
                Some(_) => continue,
            };
            return Err(Fault::new(
                Code::InvalidConfig,
                format!("{name:.100} {problem}"),
            ));
        }
        Ok(())
    }
}

/// Converts a topic's configuration to log queue settings, and validates it against the replica
/// count.
pub(crate) fn resolve(mut given: Vec<LogConfig>, replicas: usize) -> Result<LogSettings, Fault> {
    given.reverse();
    given.sort_by(|one, other| one.name.cmp(&other.name));
    given.dedup_by(|one, other| one.name == other.name);
    let is_boolean = |value: &str| {
        ["true", "false"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(value))
    };
    given
        .iter_mut()
        .filter(|it| is_boolean(&it.value))
        .for_each(|it| it.value.make_ascii_lowercase());
    let configs = Configs::new(TOPIC, &given);
    configs.check()?;
    let majority = replicas / 2 + 1;
    if configs.number("min.insync.replicas") > majority as i64 {
        let problem = format!(
            "min.insync.replicas must be at most {majority}: a majority confirms each record"
        );
        return Err(Fault::new(Code::InvalidConfig, problem));
    }
    let natural = |name| configs.number(name).cast_unsigned();
    // Retention limits apply only if `cleanup.policy` includes `delete`. Stream processors also set
    // these limits on changelogs that must only be compacted.
    let bound = |name| {
        u64::try_from(configs.number(name))
            .ok()
            .filter(|_| configs.has_policy("delete"))
            .map_or(0, |it| it.max(1))
    };
    let lag_ms = match configs.explicit_value("min.compaction.lag.ms") {
        Some(_) => natural("min.compaction.lag.ms"),
        None => natural("min.compaction.lag.ms").min(natural("max.compaction.lag.ms")),
    };
    let compaction = configs.has_policy("compact").then(|| Compaction {
        lag_ms,
        tombstone_ms: natural("delete.retention.ms"),
    });
    Ok(LogSettings {
        retention_ms: bound("retention.ms"),
        retention_bytes: bound("retention.bytes"),
        compaction,
        configs: given,
    })
}
