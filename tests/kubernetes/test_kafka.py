"""Kafka clients inside and outside the cluster, which share a topic and a consumer group."""

from harness.common import documented, timed, until
from harness.kafka import Kcat
from harness.pods import start_tools

GUIDE = "docs/kubernetes.md"
TOPIC = "rides"
BATCH = 20


def test_kafka_clients_inside_and_outside_exchange_records(space, release):
    stored = {partition: [] for partition in range(3)}

    def advertises(client, addresses):
        # A wrong address could still lead to a node, so match each to its pod's id.
        assert client.brokers() == dict(zip(ids, addresses, strict=True))

    def send(producer, consumer):
        for partition, log in stored.items():
            records = [f"key{n}:value{partition}-{n}" for n in range(len(log), len(log) + BATCH)]
            producer.produce(TOPIC, partition, records)
            log.extend(enumerate(records, len(log)))
        # The group resumes at the offsets that the previous consumer committed.
        assert consumer.consume(TOPIC, "billing") == {number: log[-BATCH:] for number, log in stored.items()}

    def exchange():
        external = [f"{pod['status']['hostIP']}:{30940 + n}" for n, pod in enumerate(release.pods())]
        outside = [Kcat(space, address, inside=False) for address in external]
        for client in (inside, *outside):
            until("a leader on each pod", lambda client=client: sorted(client.leaders(TOPIC)) == sorted(ids))
            advertises(client, internal if client.inside else external)
        send(inside, outside[0])
        send(outside[1], inside)
        assert outside[2].consume(TOPIC, f"new-{len(stored[0])}") == stored

    release.install("--set minReadySeconds=1,config.kafka-partitions=3")
    start_tools(space)
    ids = [member["id"] for _, member in sorted(release.members().items())]
    domain = f"{space.name}.svc.cluster.local"
    internal = [f"quorate-{n}.quorate-headless.{domain}:9092" for n in range(3)]
    inside = Kcat(space, f"quorate.{domain}:9092", inside=True)

    space.run(documented("namespace update default", GUIDE))
    release.settle()
    until("three brokers", lambda: len(inside.brokers()) == 3)
    advertises(inside, internal)
    send(inside, inside)

    space.run(documented("kafka.external=true", GUIDE))
    release.settle()
    with timed("Kafka, both directions"):
        exchange()

    before = release.containers()
    space.run(f"kubectl delete pod {release.member('leader')}")
    release.settle()
    with timed("Kafka, both directions after a pod is deleted"):
        exchange()
    assert len(set(release.containers()) - set(before)) == 1
    assert release.containers("restartCount") == [0, 0, 0]
