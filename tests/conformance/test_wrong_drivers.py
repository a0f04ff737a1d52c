"""The scenarios catch a client that breaks a guarantee, at the check that is meant for it."""

import pytest
import test_leases
import test_order
import test_publishing


def test_a_dropped_publish_is_caught(cluster, start):
    with pytest.raises(AssertionError, match="confirmed but not stored"):
        test_publishing.test_confirmed_messages_are_stored_in_order(cluster, start("drops-publish"))


@pytest.mark.parametrize("order", test_order.ORDERS)
def test_a_message_from_behind_a_retry_is_caught(cluster, start, order):
    with pytest.raises(AssertionError, match="overtaken"):
        test_order.test_nothing_overtakes_a_requeued_message(cluster, start("reads-ahead"), order)


@pytest.mark.parametrize(
    "scenario", [test_leases.test_a_second_settle_fails, test_leases.test_a_late_settle_fails]
)
def test_a_hidden_stale_settle_is_caught(cluster, start, scenario):
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        scenario(cluster, start("hides-stale"))
