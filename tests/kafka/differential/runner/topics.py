"""Topics and settings. Kafka answers before its broker knows of a change, so each step waits for that."""

from typing import Any

from ..steps import Table
from .base import TIMEOUT_MS, Base, poll, result

TOPIC = 2
OPERATIONS = ("set", "delete", "append", "subtract")
# Each change also raises this harmless setting, which shows when the change has arrived.
STAMP = "segment.index.bytes"


def pairs(settings: Table) -> list[Table]:
    return [{"name": name, "value": str(value)} for name, value in settings.items()]


class Topics(Base):
    stamp = 100_000

    def look(self, version: int, topic: str) -> Any:
        topics = [{"name": self.prefix + topic}]
        return self.ask("Metadata", version, "topics", topics=topics, allow_auto_topic_creation=False)

    def await_partitions(self, topic: str, count: int) -> None:
        found = poll("the partitions", lambda: self.look(12, topic), lambda it: len(it.partitions) >= count)
        self.ids[topic] = found.topic_id
        poll("leaders", lambda: not any(self.list_offset(7, topic, it, -1).error_code for it in range(count)))

    def create(self, version: int, topic: str, count: int, settings: Table, dry: bool = False) -> Table:
        dry = dry and version > 0
        one = {"name": self.prefix + topic, "num_partitions": count, "replication_factor": 1}
        fields = {"topics": [one | {"configs": pairs(settings)}], "validate_only": dry}
        code = self.ask("CreateTopics", version, "topics", timeout_ms=TIMEOUT_MS, **fields).error_code
        if not code and not dry:
            self.given[topic] = settings
            self.await_partitions(topic, max(count, 1))
        return result(code)

    def delete(self, version: int, topic: str) -> Table:
        fields = {"topics": [{"name": self.prefix + topic}], "topic_names": [self.prefix + topic]}
        code = self.ask("DeleteTopics", version, "responses", timeout_ms=TIMEOUT_MS, **fields).error_code
        if not code:
            poll("the deletion", lambda: self.look(12, topic).error_code)
            self.given.pop(topic, None)
            for key in [it for it in self.ledgers if it[0] == topic]:
                del self.ledgers[key]
        return result(code)

    def delete_all(self) -> None:
        names = [self.prefix + it for it in self.given]
        self.link.call("DeleteTopics", 4, topic_names=names, timeout_ms=TIMEOUT_MS)

    def widen(self, version: int, topic: str, count: int, dry: bool = False) -> Table:
        topics = [{"name": self.prefix + topic, "count": count, "assignments": None}]
        fields = {"topics": topics, "timeout_ms": TIMEOUT_MS, "validate_only": dry}
        code = self.ask("CreatePartitions", version, "results", **fields).error_code
        if not code and not dry:
            self.await_partitions(topic, count)
        return result(code)

    def metadata(self, version: int, topic: str) -> Table:
        # Before version 4, the request would create a missing topic.
        found = self.look(version if topic in self.given else max(version, 4), topic)
        partitions = sorted((it.partition_index, it.error_code, len(it.isr_nodes)) for it in found.partitions)
        return result(found.error_code, partitions=partitions)

    def resource(self, topic: str, **fields: Any) -> list[Table]:
        return [{"resource_type": TOPIC, "resource_name": self.prefix + topic, **fields}]

    def settings(self, version: int, topic: str, names: list[str]) -> Table:
        resources = self.resource(topic, configuration_keys=names)
        found, fields = self.ask("DescribeConfigs", version, "results", resources=resources), {}
        for it in found.configs:
            is_set = it.config_source == 1 if version else not it.is_default
            fields[it.name if is_set else f"default of {it.name}"] = it.value
        return result(found.error_code, **fields)

    def change(self, request: str, version: int, topic: str, configs: list[Table], dry: bool) -> Table:
        self.stamp += 1
        resources = self.resource(topic, configs=configs + pairs({STAMP: self.stamp}))
        code = self.ask(request, version, "responses", resources=resources, validate_only=dry).error_code
        if not code and not dry:
            poll("the new settings", lambda: self.settings(4, topic, [STAMP]).get(STAMP) == str(self.stamp))
        return result(code)

    def replace(self, version: int, topic: str, settings: Table, dry: bool = False) -> Table:
        return self.change("AlterConfigs", version, topic, pairs(settings), dry)

    def alter(self, version: int, topic: str, how: str, settings: Table, dry: bool = False) -> Table:
        configs = [it | {"config_operation": OPERATIONS.index(how)} for it in pairs(settings)]
        return self.change("IncrementalAlterConfigs", version, topic, configs, dry)
