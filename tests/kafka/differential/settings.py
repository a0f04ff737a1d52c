"""Values of Kafka 3.9's topic settings. None lets a broker delete a record while a program runs."""

from .ledger import DAY_MS
from .steps import Table

# Records are stamped in whole minutes, and none may be close to this limit.
SKEW_MS = 15 * 60_000

FOR_RECORDS: Table = {
    "cleanup.policy": ["delete", "compact", "compact,delete"],
    "max.message.bytes": [1000, 2_000_000],
    "message.timestamp.type": ["CreateTime", "LogAppendTime"],
    "message.timestamp.before.max.ms": [SKEW_MS],
    "message.timestamp.after.max.ms": [SKEW_MS],
    "message.timestamp.difference.max.ms": [SKEW_MS],
}
VALID: Table = FOR_RECORDS | {
    "compression.type": ["producer", "uncompressed", "gzip", "zstd"],
    "compression.gzip.level": [-1, 9],
    "compression.lz4.level": [1, 17],
    "compression.zstd.level": [-5, 22],
    "delete.retention.ms": [0, DAY_MS],
    "file.delete.delay.ms": [0, 1000],
    "flush.messages": [1, 1000],
    "flush.ms": [0, 1000],
    "follower.replication.throttled.replicas": ["", "*"],
    "index.interval.bytes": [0, 8192],
    "leader.replication.throttled.replicas": ["", "0:1"],
    "local.retention.bytes": [-2],
    "local.retention.ms": [-2],
    "max.compaction.lag.ms": [DAY_MS, 2**63 - 1],
    "message.downconversion.enable": ["true", "false"],
    "message.format.version": ["3.0-IV1"],
    "min.cleanable.dirty.ratio": [0.01, 1.0],
    "min.compaction.lag.ms": [0, 2 * DAY_MS],
    "min.insync.replicas": [1, 2],
    "preallocate": ["false", "False"],
    "remote.log.copy.disable": ["false"],
    "remote.log.delete.on.disable": ["false", "true"],
    "remote.storage.enable": ["false"],
    "retention.bytes": [-1, -2, 10**10],
    "retention.ms": [-1, DAY_MS],
    "segment.bytes": [1 << 20, 2**31 - 1],
    "segment.jitter.ms": [0, 1000],
    "segment.ms": [DAY_MS],
    "unclean.leader.election.enable": ["false", "true"],
}
INVALID: Table = {
    "cleanup.policy": ["keep"],
    "compression.type": ["none"],
    "delete.retention.ms": [-1],
    "max.compaction.lag.ms": [0],
    "max.message.bytes": [-1, 2**31],
    "message.timestamp.type": ["createtime"],
    "min.cleanable.dirty.ratio": [2, "half"],
    "min.insync.replicas": [0],
    "no.such.setting": [1],
    "retention.ms": [-2, "", "1d"],
    "segment.bytes": [13],
}
