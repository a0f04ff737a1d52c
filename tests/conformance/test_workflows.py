"""The checkout workflow that each driver has. README.md describes it."""

import pytest
from harness.common import until, with_query
from harness.driver import LANGUAGES, fails
from harness.entries import Needs, everywhere


class Shop:
    def __init__(self, layout, start, language):
        self.layout, self.start = layout, start
        self.workflow = layout.spread(workflow=True, retain=None)
        self.bank, self.sales = layout.spread(), layout.spread()
        self.client = start(language)
        # Another language serves the step on the queue, and takes over runs.
        self.other = next(it for it in reversed(LANGUAGES) if it != language)
        start(self.other).call("bank", queue=self.bank.name)

    def serve(self, language):
        worker = self.start(language)
        worker.call("checkout", queue=self.workflow.name)
        return worker

    def call(self, op, id, key, **arguments):
        return self.client.call(op, queue=self.workflow.name, id=id, key=key, **arguments)

    def order(self, id, key, cents=5, skus=()):
        queues = {"bank": self.bank.name, "sales": self.sales.name}
        return self.call("start_run", id, key, value={"customer": key, "cents": cents, "skus": skus} | queues)

    def show(self, id, key):
        return self.layout.http("GET", with_query(f"workflows/{self.workflow.name}/runs/{id}", key=key))

    def awaits_payment(self, id, key, reminders=0):
        def is_waiting():
            run = self.show(id, key)
            waits = [it for it in run["timeline"] if it["kind"] == "waiting"]
            return run.get("waiting_for") == "event payment" and len(waits) > reminders

        until("a waiting run", is_waiting)


def steps(worker, count):
    return [(it["step"], it["value"]) for it in (worker.job() for _ in range(count))]


@pytest.mark.outage
@everywhere(quota=Needs("start_run"))
def test_a_checkout_continues_in_another_language(layout, start, language):
    shop, key = Shop(layout, start, language), layout.keys[-1]
    assert shop.order("o", key, skus=["tea", "jam"]) is False
    first = shop.serve(language)
    assert sorted(steps(first, 2)) == [("reserve", "jam"), ("reserve", "tea")]
    shop.awaits_payment("o", key)
    first.close()
    second = shop.serve(shop.other)
    shop.call("signal_run", "o", key, value=False)
    assert steps(second, 1) == [("remind", "o")]
    shop.awaits_payment("o", key, reminders=1)
    shop.call("signal_run", "o", key, value=True)
    assert shop.call("run_result", "o", key) == {"charged": 5}
    assert shop.order("o", key) is True
    with fails("RUN_FINISHED"):
        shop.call("signal_run", "o", key, value=True)
    until("the sale", shop.sales.values)
    assert (shop.sales.values(), shop.bank.values(), second.jobs.empty()) == (["o"], [5], True)


@everywhere(quota=Needs("start_run"))
def test_a_failed_step_and_a_cancellation_undo_the_earlier_steps(layout, start, language):
    shop, key = Shop(layout, start, language), layout.keys[1]
    shop.order("declined", key, cents=-1, skus=["tea"])
    shop.order("cancelled", key, skus=["jam"])
    worker = shop.serve(language)
    with fails("RUN_FAILED") as error:
        shop.call("run_result", "declined", key)
    assert "bank#1 failed: declined" in error["message"]
    shop.awaits_payment("cancelled", key)
    assert shop.call("cancel_run", "cancelled", key)
    with fails("RUN_CANCELLED"):
        shop.call("run_result", "cancelled", key)
    undone = [("reserve", "tea"), ("release", "tea"), ("reserve", "jam"), ("refund", 5), ("release", "jam")]
    assert (steps(worker, 5), shop.sales.values()) == (undone, [])


@pytest.mark.outage
@everywhere(quota=Needs("start_run", "signal_run"))
def test_a_waiting_run_holds_up_only_its_own_key(layout, start, language):
    shop = Shop(layout, start, language)
    for key in layout.keys:
        shop.order(f"{key}-1", key)
    held = layout.keys[0]
    shop.order("later", held)
    shop.call("signal_run", "later", held, value=True)
    shop.serve(language)
    for key in layout.keys:
        shop.awaits_payment(f"{key}-1", key)
    assert shop.show("later", held)["behind"] == f"{held}-1"
    shop.call("signal_run", f"{held}-1", held, value=True)
    shop.call("run_result", "later", held)
    until("both sales", lambda: len(shop.sales.values()) == 2)
    assert shop.sales.values() == [f"{held}-1", "later"]
