"""Signals, fork and exit."""

import signal

import pytest
from support import PATIENCE, program, until

WORKERS = {
    "plain": """
        queue.worker(concurrency=1, grace=3600)(lambda job: print("started") or os.read(0, 1) or None).run()
    """,
    "asyncio": """
        async def main():
            async with quorate.aio.Client(**settings) as client:
                worker = client.queue("q").worker(concurrency=1, grace=3600)
                await worker(lambda job: print("started") or os.read(0, 1) or None).run()
        asyncio.run(main())
        assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    """,
}


@pytest.mark.parametrize("style", WORKERS)
@pytest.mark.parametrize(
    ("number", "twice"), [(signal.SIGINT, False), (signal.SIGTERM, False), (signal.SIGINT, True)]
)
def test_one_signal_lets_the_handler_finish_and_a_second_does_not(settings, queue, style, number, twice):
    queue.publish_many([1, 2])
    with program(settings, WORKERS[style]) as child:
        assert child.stdout.readline() == "started\n"
        until(lambda: queue.stats().leased == 2)
        child.send_signal(number)
        until(lambda: queue.stats().leased == 1)
        child.send_signal(number) if twice else child.stdin.close()
        assert child.wait(PATIENCE) == (-signal.SIGINT if twice else 0)
    until(lambda: queue.stats().consumers == 0)
    assert (queue.stats().acknowledged, queue.stats().failed) == (0 if twice else 1, 0)


def test_ctrl_c_ends_every_blocking_call(settings, queue, quorate_cluster):
    code = """
        import threading
        consumer, producer = queue.consumer(), queue.producer(window=1)
        delivery = next(consumer)
        input("ready\\n")
        pending = producer.send(1)

        def in_a_with_block():
            with client:
                queue.publish(1)

        for call in [
            consumer.receive, lambda: list(consumer), lambda: list(consumer.batches()), delivery.extend,
            pending.result, lambda: producer.send(2), producer.flush, producer.close, queue.create,
            queue.consumer, queue.producer, lambda: queue.publish_many([1]), lambda: queue.request(1),
            lambda: client.kv.wait("k"), lambda: client.kv.put("k", 1), delivery.ack, consumer.close,
            in_a_with_block,
        ]:
            try:
                threading.Timer(0.03, os.kill, [os.getpid(), signal.SIGINT]).start()
                call()
            except KeyboardInterrupt:
                print("interrupted")
    """
    queue.publish(1)
    with program({**settings, "timeout": 3600}, code) as child:
        assert child.stdout.readline() == "ready\n"
        with quorate_cluster.paused():
            assert child.communicate("\n", PATIENCE)[0].split() == ["interrupted"] * 18


def test_a_forked_child_gets_advice_and_leaves_its_parent_alone(settings, queue):
    code = """
        with client, queue.consumer() as consumer, queue.producer() as producer:
            queue.publish("before")
            delivery = next(consumer)
            if os.fork() == 0:
                for call in [queue.stats, consumer.receive, delivery.ack_nowait, queue.worker()(print).run,
                             lambda: queue.publish(1), lambda: producer.send(1)]:
                    try:
                        call()
                    except quorate.errors.ForkedError as error:
                        print("create a client in the child" in str(error))
                with quorate.Client(**settings) as own:
                    own.queue("q").publish("child")
                raise SystemExit
            print(os.wait()[1])
            delivery.ack()
            producer.publish("parent")
            print(next(consumer).value, next(consumer).value)
    """
    with program(settings, code) as child:
        assert child.communicate(timeout=PATIENCE)[0].split() == ["True"] * 6 + ["0", "child", "parent"]


def test_an_open_client_lets_the_process_exit(settings, queue):
    code = """
        queue.worker()(lambda job: job.reply(1)).start()
        queue.request(1)
    """
    with program(settings, code) as child:
        assert child.wait(PATIENCE) == 0
