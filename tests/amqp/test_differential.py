"""Random programs must have the same results on Quorate and on RabbitMQ."""

from pathlib import Path

import pytest

from differential import mqtt, stomp
from differential.brokers import brokers
from differential.deliberate import EXCUSES, REWRITES
from differential.rabbitmq import rabbitmq
from differential.search import search


def test_the_guide_has_each_deliberate_difference():
    guide = " ".join((Path(__file__).parents[2] / "docs/from-rabbitmq.md").read_text().split())
    assert [words for words in [*EXCUSES, *REWRITES] if words not in guide] == []


@pytest.mark.full
def test_rabbitmq_agrees_with_itself():
    with brokers(against_itself=True) as ports:
        assert search(ports, range(100)) == {}


@pytest.mark.full
def test_quorate_agrees_with_rabbitmq():
    with brokers() as ports:
        assert search(ports, range(2000)) == {}


@pytest.mark.full
def test_stomp_agrees_with_rabbitmq(node):
    with rabbitmq(with_stomp=True) as port:
        assert stomp.search([node.stomp_port, port], range(500)) == {}


@pytest.mark.full
def test_mqtt_agrees_with_mosquitto(node):
    with mqtt.mosquitto() as port:
        assert mqtt.search([node.mqtt_port, port], range(500)) == {}
