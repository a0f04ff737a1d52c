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


def test_a_forked_child_connects_anew_and_leaves_its_parent_alone(settings, queue):
    code = """
        with client, queue.consumer() as consumer, queue.producer() as producer:
            queue.publish("before")
            delivery = next(consumer)
            if os.fork() == 0:
                for call in [consumer.receive, delivery.ack_nowait, lambda: producer.send(1)]:
                    try:
                        call()
                    except quorate.errors.ForkedError as error:
                        print("in the child" in str(error))
                queue.publish("child")
                raise SystemExit
            print(os.wait()[1])
            delivery.ack()
            producer.publish("parent")
            print(next(consumer).value, next(consumer).value)
    """
    with program(settings, code) as child:
        assert child.communicate(timeout=PATIENCE)[0].split() == ["True"] * 3 + ["0", "child", "parent"]


def test_an_inherited_worker_and_asyncio_client_work_in_the_child(settings, queue):
    code = """
        worker, other = queue.worker()(lambda job: job.reply(2)), quorate.aio.Client(**settings)
        with worker:
            pass
        if os.fork() == 0:
            with worker:
                print(asyncio.run(other.queue("q").request(1)))
        else:
            print(os.wait()[1])
    """
    with program(settings, code) as child:
        assert child.communicate(timeout=PATIENCE)[0].split() == ["2", "0"]


def test_exit_waits_for_the_handlers_of_a_started_worker(settings, queue):
    code = """
        import threading
        started = threading.Event()
        queue.worker()(lambda job: started.set() or time.sleep(0.2)).start()
        started.wait()
    """
    queue.publish(1)
    with program(settings, code) as child:
        assert child.wait(PATIENCE) == 0
    assert queue.stats().acknowledged == 1


def test_the_program_s_own_signal_handler_runs_too_and_exits_after_the_job(settings, queue):
    code = """
        signal.signal(signal.SIGTERM, lambda *_: print("told") or exit(3))
        queue.worker()(lambda job: os.kill(os.getpid(), signal.SIGTERM) or time.sleep(0.3)).run()
    """
    queue.publish(1)
    with program(settings, code) as child:
        assert (child.communicate(timeout=PATIENCE)[0], child.returncode) == ("told\n", 3)
    assert queue.stats().acknowledged == 1


def test_under_gevent_calls_and_workers_let_other_greenlets_run(settings, queue):
    code = """
        import gevent.monkey
        if os.fork():  # as gunicorn --preload does: import, fork, then patch
            raise SystemExit(os.wait()[1])
        gevent.monkey.patch_all()
        with queue.worker()(lambda job: time.sleep(0.01) or job.reply(job.value)), queue.worker()(
            lambda job: job.reply(job.value)
        ):
            calls = gevent.joinall([gevent.spawn(queue.request, number) for number in range(40)])
            print(sum(call.get() for call in calls), asyncio._get_running_loop())
        try:
            queue.worker()(asyncio.sleep).start()
        except quorate.errors.ConfigError as error:
            print("gevent" in str(error))
    """
    with program(settings, code) as child:
        assert child.communicate(timeout=PATIENCE)[0].split() == ["780", "None", "True"]
