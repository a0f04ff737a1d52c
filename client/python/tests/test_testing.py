import math
import multiprocessing
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from urllib.parse import urlsplit

import pytest
from support import PATIENCE

from quorate import errors, testing
from quorate.testing import Cluster


@pytest.fixture
def cluster():
    with Cluster() as cluster:
        yield cluster


def test_a_delayed_message_arrives_after_advance_and_not_before(cluster):
    with cluster.client() as client:
        queue = client.queue("q")
        queue.create()
        queue.publish(1, delay=timedelta(hours=24))
        cluster.advance(timedelta(hours=23))
        assert queue.stats().delayed == 1
        cluster.advance(3600)
        assert queue.consumer().receive(PATIENCE).value == 1


def test_expire_leases_refuses_the_old_ack_and_counts_an_attempt(cluster):
    with cluster.client() as client:
        queue = client.queue("q")
        queue.create(backoff=(0.001, 0.001), lease=3600)
        queue.publish(1)
        consumer = queue.consumer()
        old = consumer.receive(PATIENCE)
        cluster.expire_leases()
        with pytest.raises(errors.StaleLeaseError):
            old.ack()
        assert consumer.receive(PATIENCE).attempt == 2


def test_a_killed_or_partitioned_leader_is_replaced_and_confirmed_messages_stay(quorate_chaos_cluster):
    cluster = quorate_chaos_cluster
    with cluster.client() as client:
        queue = client.queue("q")
        queue.create()
        queue.publish(1)
        killed, second = cluster.kill_leader(), cluster.leader()
        assert second != killed
        cluster.partition(second)
        assert cluster.leader() != second
        cluster.heal()
        # This waits for another leader, which needs the healed node. The killed one may lead again later.
        cluster.kill_leader()
        assert queue.consumer().receive(PATIENCE).value == 1


def test_a_namespace_is_created_without_the_first_node(quorate_chaos_cluster):
    first = quorate_chaos_cluster.create_namespace()
    quorate_chaos_cluster.partition("n1")
    quorate_chaos_cluster.leader()
    assert quorate_chaos_cluster.create_namespace() != first


def test_the_amqp_url_has_a_gateway(quorate_cluster):
    url = urlsplit(quorate_cluster.amqp_url)
    with socket.create_connection((url.hostname, url.port), PATIENCE) as connection:
        connection.sendall(b"AMQP\0\0\x09\x01")
        assert connection.recv(1) == b"\x01"  # a method frame


def test_invalid_arguments_are_refused(quorate_cluster):
    for name in ("n2", "", "n1 n1", "n1\nheal", ["n1"]):
        with pytest.raises(errors.ConfigError, match="there is no node"):
            quorate_cluster.partition(name)
    for by in (-1, math.nan, math.inf, timedelta(seconds=-1), "1s"):
        with pytest.raises(errors.ConfigError, match="the duration"):
            quorate_cluster.advance(by)
    with pytest.raises(RuntimeError, match="at most 100 years"):
        quorate_cluster.advance(timedelta(days=101 * 365))
    with pytest.raises(RuntimeError, match="has ended"):
        Cluster(nodes=0)


def test_each_thread_gets_its_own_answer(quorate_cluster):
    with ThreadPoolExecutor(8) as pool:
        calls = [quorate_cluster.leader, quorate_cluster.heal] * 100
        assert list(pool.map(lambda call: call(), calls)) == ["n1", None] * 100


def test_a_late_answer_is_not_taken_for_the_next(quorate_cluster, monkeypatch):
    with quorate_cluster.paused(), monkeypatch.context() as patch:
        patch.setattr(testing, "_TIMEOUT", 0.01)
        with pytest.raises(TimeoutError):
            quorate_cluster.heal()
    assert quorate_cluster.leader() == "n1"


def test_calls_fail_once_the_server_has_ended(cluster):
    cluster._process.terminate()
    cluster._process.wait(PATIENCE)
    with pytest.raises(RuntimeError, match="has ended"):
        cluster.leader()
    cluster.close()
    with pytest.raises(RuntimeError, match="is closed"):
        cluster.leader()


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_close_deletes_the_data_although_a_forked_child_holds_the_pipe(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    child = multiprocessing.get_context("fork").Process(target=signal.pause, daemon=True)
    with Cluster():
        child.start()
        assert list(tmp_path.iterdir())
    child.kill()
    child.join()
    assert not list(tmp_path.iterdir())
