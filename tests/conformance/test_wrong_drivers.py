"""The scenarios catch a client that breaks a guarantee, at the check that is meant for it."""

import pytest
import test_leases
import test_order
import test_publishing
from harness.entries import Needs, everywhere


@everywhere(quota=Needs("publish"))
def test_a_dropped_publish_is_caught(layout, start):
    with pytest.raises(AssertionError, match="confirmed but not stored"):
        test_publishing.test_confirmed_messages_are_stored_in_order(layout, start("drops-publish"))


@test_order.ordered
@everywhere
def test_a_message_from_behind_a_retry_is_caught(layout, start, order):
    with pytest.raises(AssertionError, match="overtaken"):
        test_order.test_nothing_overtakes_a_requeued_message(layout, start("reads-ahead"), order)


@pytest.mark.parametrize(
    "scenario", [test_leases.test_a_second_settle_fails, test_leases.test_a_late_settle_fails]
)
@everywhere
def test_a_hidden_stale_settle_is_caught(layout, start, scenario):
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        scenario(layout, start("hides-stale"))
