use std::assert_matches;

use super::*;

const LEASE_MS: u64 = 30_000;

fn delivery(position: u64, token: u64) -> v1::Delivery {
    v1::Delivery {
        position,
        token,
        lease_left_ms: LEASE_MS,
        ..Default::default()
    }
}

/// A session attached just now, at cluster time 0.
fn new_buffer() -> SessionBuffer {
    let shared = SessionBuffer::default();
    shared.record_server_time(Instant::now(), 0);
    shared
}

fn push(shared: &SessionBuffer, deliveries: Vec<v1::Delivery>) {
    shared.push(v1::Deliveries {
        deliveries,
        now_ms: 0,
    });
}

fn attach(shared: &SessionBuffer, attached: &v1::Attached) {
    shared.on_attached(attached, Instant::now());
}

fn pop(shared: &SessionBuffer) -> Option<u64> {
    shared.pop().0.map(|delivery| delivery.token)
}

#[test]
fn reconnect_redelivers_only_messages_the_application_no_longer_holds() {
    let shared = new_buffer();
    push(
        &shared,
        vec![delivery(1, 10), delivery(2, 11), delivery(3, 12)],
    );
    assert_eq!(pop(&shared), Some(10));
    assert_eq!(pop(&shared), Some(11));
    shared.forget(11);
    shared.on_stream_lost();
    assert!(
        pop(&shared).is_none(),
        "what was not taken is not handed out without a stream"
    );
    attach(
        &shared,
        &v1::Attached {
            resumed: true,
            ..Default::default()
        },
    );
    push(
        &shared,
        vec![delivery(1, 10), delivery(2, 11), delivery(3, 12)],
    );
    assert!(shared.was_redelivered(10));
    assert_eq!(pop(&shared), Some(11));
    assert_eq!(pop(&shared), Some(12));
    assert!(pop(&shared).is_none());
}

#[test]
fn run_that_was_taken_on_an_earlier_stream_is_not_released_as_unopened() {
    use crate::consumer::actor::Command;
    use crate::consumer::held::SessionHandle;

    #[expect(clippy::disallowed_methods, reason = "it gets two commands")]
    let (commands, mut sent) = tokio::sync::mpsc::unbounded_channel();
    let session = SessionHandle {
        shared: new_buffer().into(),
        commands,
        timeout: Duration::from_secs(1),
        executes_runs: true,
        ..SessionHandle::mock()
    };
    push(&session.shared, vec![delivery(1, 10), delivery(2, 11)]);
    assert_eq!(pop(&session.shared), Some(10));
    let resumed = v1::Attached {
        resumed: true,
        ..Default::default()
    };
    attach(&session.shared, &resumed);
    session.release_dropped(vec![(1, 10), (2, 11)]);
    for delay_ms in [0, quorate_terms::workflows::UNOPENED_DELAY_MS] {
        assert_matches!(sent.try_recv(), Ok(Command::Settle(it)) if it.delay_ms == delay_ms);
    }
}

#[test]
fn buffered_messages_whose_leases_are_revoked_are_not_delivered() {
    let shared = new_buffer();
    push(
        &shared,
        vec![delivery(1, 10), delivery(2, 11), delivery(3, 12)],
    );
    shared.revoke(&v1::Revoked {
        first_position: 2,
        count: 2,
        first_token: 11,
        is_removed: false,
    });
    assert_eq!(pop(&shared), Some(10));
    assert!(pop(&shared).is_none());
}
fn total_order_buffer() -> SessionBuffer {
    let shared = new_buffer();
    attach(&shared, &attached(false));
    push(
        &shared,
        vec![
            delivery(1, 10),
            delivery(2, 11),
            delivery(3, 12),
            delivery(4, 13),
        ],
    );
    shared
}

fn attached(resumed: bool) -> v1::Attached {
    v1::Attached {
        resumed,
        order: v1::Order::Total.into(),
        ..Default::default()
    }
}

fn pop_all(shared: &SessionBuffer) -> Vec<u64> {
    std::iter::from_fn(|| pop(shared)).collect()
}

#[test]
fn revoked_lease_on_a_totally_ordered_queue_drops_later_buffered_messages() {
    let shared = total_order_buffer();
    let released = shared.revoke(&v1::Revoked {
        first_position: 2,
        count: 1,
        first_token: 11,
        is_removed: false,
    });
    assert_eq!(released, [(3, 12), (4, 13)]);
    push(&shared, vec![delivery(5, 14)]);
    assert_eq!(pop_all(&shared), [10], "3 and 4 may still be leased");
    shared.on_settle_answered(12);
    shared.on_settle_answered(13);
    assert_eq!(pop_all(&shared), [14]);
}

#[test]
fn removed_message_of_a_totally_ordered_queue_leaves_later_ones_buffered() {
    let shared = total_order_buffer();
    let released = shared.revoke(&v1::Revoked {
        first_position: 2,
        count: 1,
        first_token: 11,
        is_removed: true,
    });
    assert!(released.is_empty());
    assert_eq!(pop_all(&shared), [10, 12, 13]);
}

#[test]
fn revoked_lease_on_a_totally_ordered_queue_keeps_earlier_buffered_messages() {
    let shared = new_buffer();
    attach(&shared, &attached(false));
    push(
        &shared,
        vec![delivery(7, 10), delivery(8, 11), delivery(5, 12)],
    );
    pop(&shared);
    shared.revoke(&v1::Revoked {
        first_position: 8,
        count: 1,
        first_token: 11,
        is_removed: false,
    });
    assert_eq!(pop_all(&shared), [12]);
}

#[test]
fn totally_ordered_queue_withholds_later_messages_until_a_release_is_confirmed() {
    let shared = total_order_buffer();
    pop(&shared);
    pop(&shared);
    shared.mark_returned(2, 11, &Bytes::new());
    assert!(pop_all(&shared).is_empty(), "3 and 4 are buffered");
    shared.forget(11);
    push(&shared, vec![delivery(5, 14)]); // was already in flight
    assert!(pop_all(&shared).is_empty());
    push(&shared, vec![delivery(2, 15), delivery(3, 16)]);
    let gone = |first_position, count, first_token| v1::Revoked {
        first_position,
        count,
        first_token,
        is_removed: false,
    };
    shared.drop_revoked(&[gone(3, 2, 12), gone(5, 1, 14)]);
    shared.on_settle_answered(11);
    assert_eq!(pop_all(&shared), [15, 16]);
}

#[test]
fn key_ordered_queue_withholds_only_messages_with_the_same_key() {
    let shared = new_buffer();
    attach(
        &shared,
        &v1::Attached {
            order: v1::Order::Key.into(),
            ..Default::default()
        },
    );
    let of_key = |position: u64, key: &str| {
        let meta = crate::Message::new(()).key(key.to_owned()).meta;
        let message = crate::message::Encoder::new("").encode(meta, Bytes::new());
        v1::Delivery {
            message,
            ..delivery(position, position + 9)
        }
    };
    push(
        &shared,
        vec![of_key(1, "a"), of_key(2, "a"), of_key(3, "b")],
    );
    pop(&shared);
    shared.mark_returned(1, 10, &Bytes::from("a"));
    assert_eq!(pop_all(&shared), [12], "the one of key b");
    shared.on_settle_answered(10);
    assert_eq!(pop_all(&shared), [11]);
}

#[test]
fn buffered_auto_acked_messages_survive_a_reconnect() {
    let shared = new_buffer();
    let attached = v1::Attached {
        resumed: true,
        auto_ack: true,
        ..Default::default()
    };
    attach(&shared, &attached);
    push(&shared, vec![delivery(1, 10), delivery(2, 11)]);
    assert!(!shared.has_capacity(2) && shared.has_capacity(3));
    shared.on_stream_lost();
    attach(&shared, &attached);
    assert_eq!(pop_all(&shared), [10, 11]);
    assert!(shared.has_capacity(2));
}

#[test]
fn confirmed_release_unblocks_later_messages() {
    let shared = total_order_buffer();
    pop(&shared);
    shared.mark_returned(1, 10, &Bytes::new());
    assert!(pop_all(&shared).is_empty());
    shared.on_settle_answered(10);
    assert_eq!(pop_all(&shared), [11, 12, 13]);
}

#[test]
fn unconfirmed_release_still_blocks_later_messages_after_a_reconnect() {
    for (resumed, settling, handed_out) in [(true, true, 0), (true, false, 2), (false, true, 2)] {
        let shared = total_order_buffer();
        pop(&shared);
        shared.mark_returned(1, 10, &Bytes::new());
        if !settling {
            shared.forget(10);
        }
        attach(&shared, &attached(resumed));
        push(&shared, vec![delivery(2, 11), delivery(3, 12)]);
        assert_eq!(
            pop_all(&shared).len(),
            handed_out,
            "resumed {resumed}, settling {settling}"
        );
    }
}

const SECOND: std::time::Duration = std::time::Duration::from_secs(1);

/// Just over 10/11 of the lease, which is the part that the client can rely on.
const KNOWN: std::time::Duration = std::time::Duration::from_millis(LEASE_MS * 10 / 11 + 1);

fn key(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn keyed_delivery(position: u64, key: &str) -> v1::Delivery {
    let meta = crate::Message::new(()).key(key.to_owned()).meta;
    let message = crate::message::Encoder::new("").encode(meta, Bytes::new());
    v1::Delivery {
        message,
        ..delivery(position, position + 9)
    }
}

#[tokio::test(start_paused = true)]
async fn buffered_message_with_an_expired_lease_is_released_instead_of_delivered() {
    let shared = new_buffer();
    push(&shared, vec![delivery(1, 10), delivery(2, 11)]);
    tokio::time::advance(KNOWN - SECOND).await;
    assert_eq!(pop(&shared), Some(10));
    tokio::time::advance(SECOND).await;
    let (next, dropped) = shared.pop();
    assert_eq!(
        (next, dropped, shared.lost_count()),
        (None, vec![(2, 11)], 1)
    );
    push(
        &shared,
        vec![v1::Delivery {
            lease_left_ms: 2 * LEASE_MS,
            ..delivery(2, 12)
        }],
    );
    assert_eq!(pop(&shared), Some(12), "leased again");
}

/// A lease can expire while its message is in server or network buffers, or while the process is
/// suspended.
#[tokio::test(start_paused = true)]
async fn message_whose_lease_expired_in_transit_is_not_delivered() {
    let shared = new_buffer();
    tokio::time::advance(KNOWN).await;
    push(&shared, vec![delivery(1, 10)]);
    assert_eq!(pop(&shared), None);
    // A later clock sample shows that the following deliveries are fresh.
    shared.record_server_time(Instant::now() - SECOND, 27_000);
    shared.push(v1::Deliveries {
        deliveries: vec![delivery(2, 11)],
        now_ms: 27_000,
    });
    assert_eq!(pop(&shared), Some(11));
    let left = KNOWN - shared.lease_time_left(11);
    assert!(
        left >= SECOND && left < SECOND * 101 / 100,
        "since it was asked: {left:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn expired_lease_on_a_totally_ordered_queue_drops_later_buffered_messages() {
    let shared = total_order_buffer();
    push(
        &shared,
        vec![v1::Delivery {
            lease_left_ms: 3 * LEASE_MS,
            ..delivery(5, 14)
        }],
    );
    tokio::time::advance(KNOWN).await;
    let (next, dropped) = shared.pop();
    assert_eq!(
        (next, dropped, shared.lost_count()),
        (None, vec![(1, 10)], 5),
        "it takes the others with it"
    );
    push(
        &shared,
        vec![v1::Delivery {
            lease_left_ms: 3 * LEASE_MS,
            ..delivery(6, 15)
        }],
    );
    assert_eq!(pop(&shared), None, "1 is on its way back");
    let gone = |first_position, count, first_token| v1::Revoked {
        first_position,
        count,
        first_token,
        is_removed: false,
    };
    shared.drop_revoked(&[gone(2, 4, 11), gone(6, 1, 15)]);
    push(
        &shared,
        vec![v1::Delivery {
            lease_left_ms: 3 * LEASE_MS,
            ..delivery(1, 16)
        }],
    );
    shared.on_settle_answered(10);
    assert_eq!(pop_all(&shared), [16]);
}

/// The response to the release overtakes an earlier delivery and its revocation.
#[tokio::test(start_paused = true)]
async fn totally_ordered_delivery_waits_for_lease_revocation_after_a_rejected_release() {
    let late = || {
        vec![v1::Delivery {
            lease_left_ms: 3 * LEASE_MS,
            ..delivery(6, 15)
        }]
    };
    let gone = |first_position, count, first_token| v1::Revoked {
        first_position,
        count,
        first_token,
        is_removed: false,
    };
    for news_first in [false, true] {
        let shared = total_order_buffer();
        tokio::time::advance(KNOWN).await;
        assert_eq!(shared.pop(), (None, vec![(1, 10)]));
        if news_first {
            shared.revoke(&gone(1, 4, 10));
            shared.on_release_rejected(10);
        } else {
            shared.on_release_rejected(10);
            push(&shared, late());
            assert_eq!(pop(&shared), None, "its lease went with that of 1");
            shared.revoke(&gone(1, 4, 10));
            shared.revoke(&gone(6, 1, 15));
        }
        push(
            &shared,
            vec![v1::Delivery {
                lease_left_ms: 3 * LEASE_MS,
                ..delivery(1, 16)
            }],
        );
        assert_eq!(pop_all(&shared), [16], "news first: {news_first}");
    }
    let shared = total_order_buffer();
    tokio::time::advance(KNOWN).await;
    shared.pop();
    shared.on_release_rejected(10);
    push(&shared, late());
    assert!(
        shared.state.lock().is_blocked_by_expiry(),
        "whoever waits is to look again"
    );
    tokio::time::advance(REVOCATION_TIMEOUT).await;
    assert_eq!(pop(&shared), Some(15), "not for ever");
}

#[tokio::test(start_paused = true)]
async fn expired_lease_on_a_key_ordered_queue_drops_only_later_messages_with_that_key() {
    let shared = new_buffer();
    attach(
        &shared,
        &v1::Attached {
            order: v1::Order::Key.into(),
            ..Default::default()
        },
    );
    let longer = |delivery| v1::Delivery {
        lease_left_ms: 3 * LEASE_MS,
        ..delivery
    };
    push(
        &shared,
        vec![
            keyed_delivery(1, "a"),
            longer(keyed_delivery(2, "a")),
            longer(keyed_delivery(3, "b")),
            longer(keyed_delivery(4, "")),
        ],
    );
    tokio::time::advance(KNOWN).await;
    assert_eq!(pop_all(&shared), [12, 13]);
    assert_eq!(shared.lost_count(), 2);
}

/// The server revokes the leases behind an expired one, but the local clock detects the expiry
/// first.
#[tokio::test(start_paused = true)]
async fn lease_that_expires_during_processing_blocks_later_messages() {
    let longer = |delivery| v1::Delivery {
        lease_left_ms: 9 * LEASE_MS,
        ..delivery
    };
    type Resolve = fn(&SessionBuffer);
    let ways: [(Resolve, &[u64]); 4] = [
        (|_| {}, &[]),
        (
            |shared| {
                shared.revoke(&v1::Revoked {
                    first_position: 1,
                    count: 1,
                    first_token: 10,
                    is_removed: false,
                });
            },
            &[21],
        ),
        (|shared| shared.on_settle_answered(10), &[21]), // it was settled in time after all
        (
            |shared| {
                let due = LeaseDeadline::extended(Instant::now(), 9 * SECOND);
                shared.record_extensions(&BTreeMap::from([(10, due)]));
            },
            &[21],
        ),
    ];
    for (resolve, handed_out) in ways {
        let shared = new_buffer();
        attach(&shared, &attached(false));
        push(&shared, vec![delivery(1, 10), longer(delivery(2, 11))]);
        assert_eq!(pop(&shared), Some(10));
        tokio::time::advance(KNOWN).await;
        assert_eq!(
            (pop(&shared), shared.lost_count()),
            (None, 1),
            "2 goes with it"
        );
        resolve(&shared);
        push(&shared, vec![longer(delivery(2, 21))]);
        assert_eq!(pop_all(&shared), handed_out);
        // If no revocation arrives, a transaction must have settled the lease.
        tokio::time::advance(SECOND * 10).await;
        assert_eq!(pop_all(&shared).len(), 1 - handed_out.len());
    }
}

#[tokio::test(start_paused = true)]
async fn extended_lease_is_timed_from_when_the_extension_was_requested() {
    let shared = new_buffer();
    let lease = std::time::Duration::from_millis(LEASE_MS);
    push(&shared, vec![delivery(1, 10), delivery(2, 11)]);
    assert_eq!(pop(&shared), Some(10));
    assert_eq!(shared.leases_to_renew(lease), []);
    tokio::time::advance(lease / 2).await;
    assert_eq!(shared.leases_to_renew(lease), [(2, 11)]);
    assert_eq!(shared.leases_to_renew(lease), [], "it is asked for");
    let due = LeaseDeadline::extended(Instant::now(), lease);
    tokio::time::advance(SECOND).await;
    shared.record_extensions(&BTreeMap::from([(10, due), (11, due)]));
    tokio::time::advance(KNOWN - 2 * SECOND).await;
    assert!(shared.lease_time_left(10) > SECOND / 2 && shared.lease_time_left(10) <= SECOND);
    assert_eq!(pop(&shared), Some(11));
    tokio::time::advance(SECOND).await;
    assert_eq!(
        (shared.lease_time_left(10), shared.lease_time_left(99)),
        (std::time::Duration::ZERO, std::time::Duration::ZERO)
    );
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_extension_does_not_delay_lease_expiry() {
    let shared = new_buffer();
    let lease = std::time::Duration::from_millis(LEASE_MS);
    push(&shared, vec![delivery(1, 10)]);
    tokio::time::advance(lease / 2).await;
    assert_eq!(shared.leases_to_renew(lease), [(1, 10)]);
    tokio::time::advance(lease / 2).await;
    assert_eq!(pop(&shared), None);
}

#[tokio::test(start_paused = true)]
async fn redelivery_on_a_new_stream_updates_the_lease_deadline() {
    let shared = total_order_buffer();
    assert_eq!(pop(&shared), Some(10));
    tokio::time::advance(KNOWN).await;
    assert_eq!(
        (pop(&shared), shared.lease_time_left(10)),
        (None, std::time::Duration::ZERO)
    );
    attach(&shared, &attached(true));
    push(&shared, vec![delivery(1, 10), delivery(2, 11)]);
    assert_eq!(
        (pop_all(&shared), shared.lease_time_left(10) > 20 * SECOND),
        (vec![11], true)
    );
}

#[tokio::test(start_paused = true)]
async fn auto_acked_messages_have_no_lease_expiry() {
    let shared = new_buffer();
    attach(
        &shared,
        &v1::Attached {
            auto_ack: true,
            ..Default::default()
        },
    );
    push(&shared, vec![delivery(1, 10)]);
    tokio::time::advance(2 * KNOWN).await;
    assert_eq!(pop(&shared), Some(10));
}

#[test]
fn key_is_decoded_from_a_delivery() {
    assert_eq!(
        Key::decode(keyed_delivery(1, "a").message).unwrap().key,
        key("a")
    );
}
