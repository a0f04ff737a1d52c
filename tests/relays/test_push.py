"""`quorate push`: requests, responses and outages."""

import base64
import os
import random
import ssl
import threading
import time
from collections import defaultdict
from email.utils import formatdate
from urllib.parse import unquote_to_bytes

import pytest
from conformance.harness.common import PATIENCE, until
from standardwebhooks import Webhook, WebhookVerificationError

import quorate
from harness.endpoint import Response
from harness.postgres import free_port
from quorate.errors import RunFailedError

QUICK = ["--order=key", "--max-attempts=2", "--backoff=10ms..10ms"]


def new_secret():
    return "whsec_" + base64.b64encode(os.urandom(32)).decode()


def drained(queue):
    until("an empty queue", lambda: queue.stats().length == 0)


def parked(queue, count=1):
    until("parked messages", lambda: queue.stats().parked == count)
    return [message.failures[-1].reason for message in queue.subscription().parked()]


def push(commands, endpoint, *options, **variables):
    return commands.start("push", "q", "--to", endpoint.url, *options, **variables)


def test_the_specifications_library_verifies_each_secret(commands, endpoint):
    queue, secrets = commands.create("q", *QUICK), [new_secret(), new_secret()]
    endpoint.respond = lambda _: Response(500 if len(endpoint.requests) == 1 else 204)
    for _ in range(2):
        queue.publish({"name": "Zoë"}, id="reused", key="k")
        if not endpoint.requests:
            file = commands.file("secrets", "\ufeff" + "\r\n".join(secrets) + "\r\n")
            relay = push(commands, endpoint, "--secret-file", file)
        drained(queue)
    for request in endpoint.requests:
        for secret in secrets:
            assert Webhook(secret).verify(request.body, request.headers) == {"name": "Zoë"}
        with pytest.raises(WebhookVerificationError):
            Webhook(new_secret()).verify(request.body, request.headers)
    first, retry, other = (request.headers["webhook-id"] for request in endpoint.requests)
    assert first == retry != other
    assert [request.headers["quorate-attempt"] for request in endpoint.requests] == ["1", "2", "1"]
    assert relay.metric('push_requests_total{outcome="acknowledged"}') == 2


def test_the_headers_of_a_message_stay_text(commands, endpoint):
    queue = commands.create("q")
    headers = {"Host": "evil", "authorization": "x", "a b\r\n": " 100%\r\nX-Injected: é "}
    queue.publish(1, key=b"\xff\x00", id="a/b é", headers=headers)
    push(commands, endpoint, "--headers-file", commands.file("h", "\ufeffAuthorization: Bearer t\r\n"))
    drained(queue)
    sent = endpoint.requests[0].headers
    assert (sent["host"], sent["authorization"]) == (f"127.0.0.1:{endpoint.port}", "Bearer t")
    assert (sent["quorate-header-host"], sent["content-type"]) == ("evil", "application/json")
    assert unquote_to_bytes(sent["quorate-header-a%20b%0d%0a"]).decode() == headers["a b\r\n"]
    assert (sent["quorate-key"], sent["quorate-id"]) == ("%FF%00", "a/b %C3%A9")
    assert "x-injected" not in sent
    assert "webhook-signature" not in sent


def test_the_response_is_the_result(commands, endpoint):
    queue = commands.create("q", "--keep-status=1h")
    bodies = {
        "id": b"12e3",
        "json": b'{"n": 9007199254740993}',
        "text": b"OK",
        "empty": b"",
        "large": b"1" * (9 << 20),
    }
    endpoint.respond = lambda request: Response(200, bodies[request.value], {"content-type": "text/plain"})
    for name in bodies:
        queue.publish(name, id=name)
    push(commands, endpoint)
    drained(queue)
    assert [queue.status(name).result for name in bodies] == [
        "12e3",
        {"n": 9007199254740993},
        "OK",
        None,
        None,
    ]


@pytest.mark.parametrize(("status", "requests"), [(400, 1), (404, 1), (422, 1), (408, 2), (500, 2), (502, 2)])
def test_a_failing_message_is_parked_with_the_response(commands, endpoint, status, requests):
    queue = commands.create("q", *QUICK)
    endpoint.respond = lambda request: Response(status if request.value == "bad" else 200, b"no\nway" * 99)
    queue.publish_many([quorate.Message("bad", key="a"), quorate.Message("good", key="b")])
    push(commands, endpoint)
    (reason,) = parked(queue)
    assert reason.startswith(str(status))
    assert ": no wayno way" in reason
    until("the other key", lambda: queue.stats().length == 1)
    assert len(endpoint.requests) == requests + 1


def test_one_success_between_two_outages_parks_only_a_few(commands, endpoint):
    queue, successes = commands.create("q"), []
    endpoint.respond = lambda _: Response(successes.pop() if successes else 404)
    endpoint.probe = lambda: Response(404)
    queue.publish_many(range(200))
    relay = push(commands, endpoint)

    def postponed():
        return relay.metric('push_requests_total{outcome="postponed"}')

    until("the first outage", lambda: postponed() >= 60)
    successes.append(200)
    until("the success", lambda: not successes)
    before = postponed()
    until("the second outage", lambda: postponed() >= before + 40)
    assert queue.stats().parked <= 11


def test_one_busy_response_does_not_make_later_rejections_an_outage(commands, endpoint):
    queue = commands.create("q")
    endpoint.respond = lambda _: Response(503 if len(endpoint.requests) == 10 else 410)
    queue.publish_many(range(30))
    relay = push(commands, endpoint, "--concurrency=1")
    parked(queue, 30)
    assert relay.metric('push_requests_total{outcome="postponed"}') == 1


def test_messages_that_were_leased_behind_a_slow_request_keep_the_rate_limit(commands, endpoint):
    queue, times = commands.create("q", "--order=total", "--rate=10"), []

    def respond(request):
        if request.value == 0:
            until("piled up leases", lambda: queue.stats().leased == 16)
        times.append(time.monotonic())
        return Response()

    endpoint.respond = respond
    queue.publish_many(range(16))
    push(commands, endpoint)
    drained(queue)
    assert times[-1] - times[0] > 1


@pytest.mark.parametrize("cancelled", [0, 1])
def test_a_cancelled_message_does_not_reorder_those_that_were_leased_with_it(commands, endpoint, cancelled):
    queue, gate = commands.create("q", "--order=total", "--max-attempts=1"), threading.Event()
    endpoint.respond = lambda _: gate.wait(PATIENCE) and Response()
    queue.publish_many(quorate.Message(number, id=str(number)) for number in range(5))
    push(commands, endpoint)
    until("the first request", lambda: endpoint.requests)
    queue.cancel(str(cancelled))
    queue.publish(5)
    gate.set()
    drained(queue)
    assert [request.value for request in endpoint.requests][-4:] == [2, 3, 4, 5]
    assert endpoint.requests[-1].headers["quorate-token"] == "6", "none was leased twice"


def test_a_step_is_a_plain_message_to_other_subscriptions(commands, endpoint):
    queue = commands.create("q")
    commands.run("sub", "create", "q", "audit")
    endpoint.respond = lambda _: Response(200, b"\xff")

    @commands.client.workflow("checkout")
    async def checkout(run: quorate.Run, order: int) -> object:
        return await run.step(queue, order)

    relay = push(commands, endpoint, "--sub=audit")
    with checkout.worker():
        checkout.start(1)
        until("the acknowledgement", lambda: relay.metric('push_requests_total{outcome="acknowledged"}'))


def test_the_command_ends_if_its_subscription_begins_to_acknowledge_on_delivery(commands, endpoint):
    queue = commands.create("q")
    relay = push(commands, endpoint)
    queue.publish(1)
    drained(queue)
    commands.run("sub", "update", "q", "default", "--auto-ack=true")
    relay.await_log("would lose its messages")


def test_a_refused_start_does_not_end_an_auto_delete_queue(commands, endpoint):
    queue = commands.create("q", "--auto-ack", "--auto-delete")
    queue.publish(1)
    done = commands.attempt("push", "q", f"--to={endpoint.url}")
    assert (done.returncode, "would lose" in done.stderr) == (2, True)
    assert queue.stats().ready == 1


def test_a_large_message_that_closes_the_connection_is_parked(commands, endpoint):
    queue = commands.create("q", "--max-attempts=1")
    endpoint.respond = lambda request: None
    endpoint.probe = lambda: Response(401)  # the HEAD request has no signature
    queue.publish("x" * 100_000)
    push(commands, endpoint)
    parked(queue)


def test_an_empty_body_has_a_length(commands, endpoint):
    queue = commands.create("q")
    commands.run("publish", "q", "")
    push(commands, endpoint)
    drained(queue)
    assert endpoint.requests[0].headers["content-length"] == "0"


def test_a_proxy_error_with_retry_after_counts_attempts_while_others_succeed(commands, endpoint):
    queue = commands.create("q", "--max-attempts=1")
    refusal = Response(502, headers={"retry-after": "1"})
    endpoint.respond = lambda request: Response() if request.value else refusal
    queue.publish_many(range(3))
    push(commands, endpoint, "--concurrency=1")
    parked(queue)


def test_refused_messages_take_turns_with_untried_ones(commands, endpoint):
    queue = commands.create("q", "--order=key")
    endpoint.respond = lambda request: Response(429 if request.value < 5 else 200)
    endpoint.probe = lambda: Response(429)
    queue.publish_many(quorate.Message(number, key=str(number)) for number in range(6))
    push(commands, endpoint, "--concurrency=1")
    until("the last one", lambda: queue.stats().length == 5)
    assert [request.value for request in endpoint.requests].index(5) <= 12


@pytest.mark.parametrize("status", [302, 401, 429, 503])
def test_messages_that_are_always_refused_do_not_stop_the_others(commands, endpoint, status):
    queue = commands.create("q", "--order=key", "--max-attempts=1")
    endpoint.respond = lambda request: Response(status if request.value < 3 else 200)
    queue.publish_many(quorate.Message(number, key=str(number)) for number in range(10))
    push(commands, endpoint, "--concurrency=1")
    until("the others", lambda: queue.stats().length == 3)
    if status in (302, 401):
        parked(queue, 3)


@pytest.mark.parametrize(("status", "probed"), [(404, 404), (502, 403)])
def test_an_endpoint_that_refuses_everything_parks_only_a_few(commands, endpoint, status, probed):
    queue = commands.create("q", "--order=key", "--max-attempts=1")
    endpoint.respond, endpoint.probe = lambda _: Response(status), lambda: Response(probed)
    queue.publish_many(quorate.Message(number, key=str(number)) for number in range(100))
    relay = push(commands, endpoint)
    until("several rounds", lambda: relay.metric('push_requests_total{outcome="postponed"}') >= 40)
    endpoint.respond = lambda _: Response()
    until("the rest", lambda: queue.stats().length == 5)
    assert queue.stats().parked == 5


def test_a_long_pause_keeps_the_queue_and_leaves_its_messages_to_other_commands(commands, endpoint):
    queue = commands.create("q", "--auto-delete")
    endpoint.respond = lambda _: Response(503, headers={"retry-after": "3600"})
    queue.publish(0)
    push(commands, endpoint).await_log("paused")
    endpoint.respond = lambda _: Response()
    queue.publish_many(range(50))
    time.sleep(1)  # the paused command has taken some
    push(commands, endpoint)
    until("all but the first", lambda: queue.stats().length == 1)


@pytest.mark.parametrize(("status", "delay"), [(500, "NaN"), (409, "0"), (500, "-1"), (500, "soon")])
def test_a_retry_after_without_a_delay_keeps_the_backoff(commands, endpoint, status, delay):
    queue = commands.create("q", "--backoff=2s..2s")
    times = []
    endpoint.respond = lambda _: times.append(time.time()) or Response(status, headers={"retry-after": delay})
    queue.publish(1)
    push(commands, endpoint)
    until("a retry", lambda: len(times) > 1)
    assert times[1] - times[0] > 1


def test_the_same_position_in_another_namespace_has_another_id(commands):
    queue = commands.create("q")
    queue.publish(1)
    with queue.consumer() as consumer:
        key = next(iter(consumer)).idempotency_key
    assert key.startswith(f"{commands.environment['QUORATE_NAMESPACE']}/q/default/0/1/")


def test_it_is_not_ready_without_a_cluster(commands, endpoint):
    relay = push(commands, endpoint, "--timeout=1s", QUORATE_ENDPOINT=f"127.0.0.1:{free_port()}")
    relay.await_log("retrying")
    until("the cause", lambda: "no leader" in relay.get("/readyz")[1])
    commands.create("q")
    relay = push(commands, endpoint)
    until("readiness", lambda: relay.get("/readyz")[0] == 200)


def test_a_rejected_message_holds_up_later_ones_if_the_subscription_blocks(commands, endpoint):
    queue = commands.create("q", *QUICK, "--on-exhausted=block")
    endpoint.respond = lambda request: Response(400 if request.value == 0 else 200)
    queue.publish_many(quorate.Message(number, key="a" if number < 2 else "b") for number in range(3))
    push(commands, endpoint)
    parked(queue)
    assert "is parked; waiting behind it: 1" in commands.run("explain", "q")


def test_a_subscription_that_blocks_since_the_start_of_the_command_is_obeyed(commands, endpoint):
    queue = commands.create("q", *QUICK)
    endpoint.respond = lambda request: Response(400 if request.value == 0 else 200)
    queue.publish(-1)
    push(commands, endpoint)
    until("the first message", lambda: queue.stats().length == 0)
    commands.run("sub", "update", "q", "default", "--on-exhausted=block")
    queue.publish_many(quorate.Message(number, key="a") for number in range(2))
    parked(queue)
    assert "is parked; waiting behind it: 1" in commands.run("explain", "q")


def test_a_message_that_hangs_its_handler_is_parked(commands, endpoint):
    queue, over = commands.create("q", *QUICK), threading.Event()
    endpoint.respond = lambda _: over.wait(PATIENCE) and None
    queue.publish(1)
    push(commands, endpoint, "--request-timeout=1s")
    assert parked(queue) == ["no response within 1s"]
    over.set()


def test_a_message_that_crashes_the_endpoint_is_parked(commands, endpoint):
    queue, crashes = commands.create("q", *QUICK), []
    endpoint.respond = lambda _: crashes.append(1)
    endpoint.probe = lambda: crashes.clear() if crashes else Response(405)
    queue.publish(1)
    push(commands, endpoint)
    parked(queue)


@pytest.mark.parametrize("outage", ["absent", "reset", "hang", 301, 401, 429, 502, 503])
def test_an_outage_pauses_delivery_and_counts_no_attempt(commands, endpoint, outage):
    queue, over = commands.create("q", "--order=key", "--max-attempts=1"), threading.Event()
    queue.publish_many(quorate.Message(number, key=str(number % 50)) for number in range(200))
    accepted = []

    def broken():
        if outage == "hang":
            over.wait(PATIENCE)
        return Response(outage, headers={"location": endpoint.url}) if isinstance(outage, int) else None

    endpoint.probe = broken
    endpoint.respond = lambda _: broken()
    if outage == "absent":
        endpoint.stop()
    relay = push(commands, endpoint, "--concurrency=4", "--request-timeout=1s")
    until("several rounds", lambda: relay.metric('push_requests_total{outcome="postponed"}') >= 12)
    assert relay.metric("push_endpoint_down") == 1
    relay.stop()
    assert queue.stats().parked == 0
    assert len(endpoint.requests) < 50
    over.set()
    endpoint.respond = lambda request: accepted.append(request.value) or Response()
    if outage == "absent":
        endpoint.start()
    push(commands, endpoint)
    drained(queue)
    assert sorted(accepted, key=lambda n: n % 50) == sorted(range(200), key=lambda n: n % 50)


@pytest.mark.parametrize(("status", "is_date"), [(429, False), (503, True), (500, False)])
def test_retry_after_is_honoured(commands, endpoint, status, is_date):
    queue, times = commands.create("q", *QUICK), []

    def respond(_):
        times.append(time.time())
        delay = formatdate(time.time() + 3, usegmt=True) if is_date else "2"
        return Response(status if len(times) == 1 else 200, headers={"retry-after": delay})

    endpoint.respond = respond
    queue.publish(1)
    push(commands, endpoint)
    drained(queue)
    assert times[1] - times[0] > 1.7


def test_an_unreliable_endpoint_loses_and_reorders_nothing(commands, endpoint):
    queue = commands.create(
        "q", "--order=key", "--partitions=3", "--shards=1", *QUICK[2:], "--max-attempts=99"
    )
    queue.publish_many(quorate.Message(number, key=str(number % 20)) for number in range(300))
    dice, accepted = random.Random(1), defaultdict(list)

    def respond(request):
        time.sleep(dice.random() / 50)
        if status := dice.choice([200] * 20 + [500, 502, 503, None]):
            accepted[request.value % 20] += [request.value] * (status == 200)
            return Response(status)

    endpoint.respond = respond
    relays = [push(commands, endpoint) for _ in range(2)]
    until("some progress", lambda: len(endpoint.requests) > 100)
    relays[0].stop()
    drained(queue)
    assert accepted == {key: list(range(key, 300, 20)) for key in range(20)}


def test_a_backlog_that_exceeds_the_quota_drains_without_its_results(commands, endpoint):
    queue = commands.create("q", "--keep-status=1h")
    queue.publish_many(quorate.Message("x" * 10_000, id=str(number)) for number in range(50))
    commands.run("namespace", "update", commands.environment["QUORATE_NAMESPACE"], "--max-bytes=100KiB")
    endpoint.respond = lambda _: Response(200, b'"%s"' % (b"x" * 50_000))
    push(commands, endpoint)
    drained(queue)
    assert len(endpoint.requests) == 50


def test_a_stop_waits_for_open_requests(commands, endpoint):
    queue = commands.create("q")
    queue.publish(1)
    relay = push(commands, endpoint)
    endpoint.respond = lambda _: relay.process.terminate() or time.sleep(1) or Response()
    assert relay.process.wait(PATIENCE) == 0
    assert queue.stats().length == 0


def test_an_endpoint_serves_the_steps_of_a_workflow(commands, endpoint):
    queue = commands.create("q")
    responses = {
        1: Response(200, b'{"paid": true}'),
        2: Response(402, b"declined"),
        3: Response(200, b"\xff"),
    }
    endpoint.respond = lambda request: responses[request.value]

    @commands.client.workflow("checkout")
    async def checkout(run: quorate.Run, order: int) -> object:
        return await run.step(queue, order)

    push(commands, endpoint)
    with checkout.worker():
        assert checkout.result(checkout.start(1)) == {"paid": True}
        with pytest.raises(RunFailedError, match="402 Payment Required: declined"):
            checkout.result(checkout.start(2))
        checkout.start(3)
        assert "has succeeded, but" in parked(queue)[0]


def test_the_certificate_of_the_endpoint_is_verified(commands, endpoint, tmp_path):
    commands.run("tls", "init", f"--dir={tmp_path / 'tls'}")
    commands.run("tls", "issue", "hook", "--host=127.0.0.1", f"--dir={tmp_path / 'tls'}")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "tls/hook.crt", tmp_path / "tls/hook.key")
    endpoint.stop()
    endpoint.start(context)
    endpoint.url = endpoint.url.replace("http://", "https://user:s3cret@") + "?s3cret"
    queue = commands.create("q")
    queue.publish(1)
    untrusting = push(commands, endpoint)
    untrusting.await_log("invalid peer certificate")
    untrusting.stop()
    assert "s3cret" not in untrusting.log()
    assert not endpoint.requests
    push(commands, endpoint, f"--to-ca-cert={tmp_path / 'tls/ca.crt'}")
    drained(queue)


def test_mistakes_end_the_command_with_their_cause(commands, endpoint):
    commands.create("orders")
    commands.create("lossy", "--auto-ack")
    commands.run("workflow", "create", "checkout")
    to = f"--to={endpoint.url}"
    for arguments, cause in [
        (["ordres", to], "orders"),
        (["orders", to, "--sub=nothing"], "UNKNOWN_SUBSCRIPTION"),
        (["lossy", to], "would lose"),
        (["checkout", to], "workflow"),
        (["orders", f"--to=localhost:{endpoint.port}"], "http://"),
        (["orders", to, "--secret-file", commands.file("a", "whsec_s3cret!")], "Base64"),
        (["orders", to, "--secret-file", commands.file("b", "whsec_AAAA")], "24 bytes"),
        (["orders", to, "--secret-file", commands.file("c", "\n")], "empty"),
        (["orders", to, "--secret-file", "whsec_s3cret"], "not the secret itself"),
        (["orders", "https://user:s3cret@127.0.0.1"], "--to"),
        (["orders", to, "--headers-file", commands.file("d", "Bearer s3cret")], "Name: value"),
        (["orders", to, "--headers-file", commands.file("e", "Webhook-Id: 1")], "cannot be set"),
    ]:
        done = commands.attempt("push", *arguments)
        assert done.returncode in (1, 2)
        assert cause in done.stderr.partition("error:")[2]
        assert "s3cret" not in done.stderr
