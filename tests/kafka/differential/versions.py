"""The request versions that programs use."""

from protocol.wire import MESSAGES, Link

Versions = dict[str, range]

# Each action's main request, and the versions that the runner can write.
REQUESTS = {
    "create": ("CreateTopics", 0, 7),
    "delete": ("DeleteTopics", 0, 6),
    "widen": ("CreatePartitions", 0, 3),
    "metadata": ("Metadata", 0, 12),
    "settings": ("DescribeConfigs", 0, 4),
    "replace": ("AlterConfigs", 0, 2),
    "alter": ("IncrementalAlterConfigs", 0, 1),
    "produce": ("Produce", 0, 11),
    "fetch": ("Fetch", 0, 17),
    "audit": ("Fetch", 4, 17),
    "offset": ("ListOffsets", 0, 9),
    "trim": ("DeleteRecords", 0, 2),
    "init": ("InitProducerId", 0, 4),
    "add": ("AddPartitionsToTxn", 0, 3),
    "send_offset": ("TxnOffsetCommit", 0, 3),
    "end": ("EndTxn", 0, 3),
    "transaction": ("DescribeTransactions", 0, 0),
    "join": ("JoinGroup", 0, 9),
    "heartbeat": ("Heartbeat", 0, 4),
    "leave": ("LeaveGroup", 0, 5),
    # Version 0 of these two needs ZooKeeper.
    "commit": ("OffsetCommit", 1, 9),
    "committed": ("OffsetFetch", 1, 9),
    "forget": ("OffsetDelete", 0, 0),
    "group": ("DescribeGroups", 0, 5),
    "delete_group": ("DeleteGroups", 0, 2),
}


def offered(address: str) -> dict[int, range]:
    with Link(address) as link:
        keys = link.call("ApiVersions", 0).api_keys
    return {it.api_key: range(it.min_version, it.max_version + 1) for it in keys}


def common(*addresses: str) -> Versions:
    offers, versions = [offered(it) for it in addresses], {}
    for action, (name, first, last) in REQUESTS.items():
        ranges = [range(first, last + 1), *(it[MESSAGES[f"{name}Request"].API_KEY] for it in offers)]
        versions[action] = range(max(it.start for it in ranges), min(it.stop for it in ranges))
    # Kafka 4.0 offers Produce 0 without answering it, so Fetch tells whether the old formats work.
    if versions["fetch"].start >= 4:
        versions["produce"] = range(3, versions["produce"].stop)
    return versions
