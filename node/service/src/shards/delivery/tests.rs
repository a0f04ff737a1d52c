//! Tests of the hub's session tracking, without a Raft replica.

use std::time::Duration;

use quorate_machine::effect::{Effect, Lease};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::time::Instant;

use super::hub::Absent;
use super::{Hub, Notification};

const TIMEOUT: Duration = Duration::from_secs(5);

fn attached(consumer: u64, generation: u64) -> Effect {
    Effect::Attached {
        consumer,
        generation,
        session_timeout_ms: TIMEOUT.as_millis() as u64,
    }
}

fn lease() -> Lease {
    Lease {
        redelivered: false,
        namespace: 1,
        queue: 1,
        first_position: 1,
        count: 1,
        first_token: 1,
        attempt: 1,
        deadline_ms: 1,
    }
}

fn ids(absent: Vec<Absent>) -> Vec<(u64, u64)> {
    absent
        .into_iter()
        .map(|one| (one.consumer, one.generation))
        .collect()
}

fn overdue_after(hub: &Hub, waited: Duration) -> Vec<(u64, u64)> {
    ids(hub.timed_out_sessions(Instant::now() + waited))
}

/// The client disconnected before its stream opened, or the response to its attach was lost.
#[test]
fn session_times_out_if_its_stream_never_opens() {
    let hub = Hub::default();
    hub.route_effect(attached(1, 1), true);
    assert_eq!(overdue_after(&hub, Duration::from_secs(4)), []);
    assert_eq!(overdue_after(&hub, TIMEOUT), [(1, 1)]);
    let _stream = hub.open(1, 1, TIMEOUT);
    assert_eq!(overdue_after(&hub, TIMEOUT), []);
}

#[test]
fn consumer_stream_opened_before_its_session_is_registered_stays_open() {
    let hub = Hub::default();
    let mut stream = hub.open(1, 1, TIMEOUT);
    hub.route_effect(attached(1, 1), true);
    hub.route_effect(
        Effect::Assigned {
            consumer: 1,
            lease: lease(),
        },
        true,
    );
    assert_eq!(stream.try_recv(), Ok(Notification::Assigned(lease())));
    assert_eq!(overdue_after(&hub, TIMEOUT), []);
}

#[test]
fn only_the_stream_of_a_consumers_newest_generation_stays_open() {
    let hub = Hub::default();
    let mut first = hub.open(1, 1, TIMEOUT);
    hub.route_effect(attached(1, 2), true);
    assert_eq!(first.try_recv(), Err(TryRecvError::Disconnected));
    assert!(!hub.is_current(1, 1) && hub.is_current(1, 2));
    let mut late = hub.open(1, 1, TIMEOUT);
    assert_eq!(late.try_recv(), Err(TryRecvError::Disconnected));
    assert_eq!(overdue_after(&hub, TIMEOUT), [(1, 2)]);
    let mut second = hub.open(1, 2, TIMEOUT);
    assert_eq!(second.try_recv(), Err(TryRecvError::Empty));
    hub.route_effect(Effect::Ended { consumer: 1 }, true);
    assert_eq!(second.try_recv(), Ok(Notification::Ended));
    assert_eq!(overdue_after(&hub, TIMEOUT), []);
}

#[test]
fn non_leader_tracks_no_sessions() {
    let hub = Hub::default();
    hub.route_effect(attached(1, 1), false);
    assert_eq!(overdue_after(&hub, TIMEOUT), []);
}

/// A session without a stream is muted once. If a stream of the same generation opens later, it
/// would receive nothing. That stream therefore ends, so that its client attaches again.
#[test]
fn deliveries_to_a_disconnected_consumer_pause_until_it_reconnects() {
    let hub = Hub::default();
    let soon = Duration::from_millis(100);
    let later = Instant::now() + Duration::from_secs(1);
    let stream = hub.open(1, 1, TIMEOUT);
    assert_eq!(ids(hub.mute(later, soon)), []);
    drop(stream);
    hub.lost(1, 1);
    assert_eq!(ids(hub.mute(Instant::now(), soon)), [], "it may come back");
    assert_eq!(ids(hub.mute(later, soon)), [(1, 1)]);
    assert_eq!(ids(hub.mute(later, soon)), [], "once");
    assert_eq!(
        hub.open(1, 1, TIMEOUT).try_recv(),
        Err(TryRecvError::Disconnected)
    );
    assert_eq!(hub.open(1, 2, TIMEOUT).try_recv(), Err(TryRecvError::Empty));
    assert_eq!(ids(hub.mute(later, soon)), []);
}
