//! A frozen leader, and members that are replaced. Time is paused, so the durations are exact.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::Client;
use tokio::time::{Instant, sleep};

use crate::fake::Fake;
use crate::fake::pipes::{behind_balancer, with_endpoints};

const TIMEOUT: Duration = Duration::from_secs(30);
const ELECTION: Duration = Duration::from_millis(1500);
const TARGET: Duration = Duration::from_secs(2);
/// The leader's own address, and that of a load balancer whose connections reach it.
const ENDPOINTS: [&str; 3] = ["fake:1", "balancer:1", ONLY_BALANCER];
const ONLY_BALANCER: &str = "a load balancer that hides the nodes";

/// A leader and its follower.
fn start_cluster(endpoint: &str) -> ([Fake; 2], Client) {
    let ([leader, follower], client) = match endpoint {
        ONLY_BALANCER => behind_balancer(TIMEOUT),
        _ => with_endpoints(TIMEOUT, [endpoint]),
    };
    leader.state.lock().followers = vec![follower.address.clone()];
    follower.state.lock().leader_addr = Some(leader.address.clone());
    follower.state.lock().leader_elsewhere = Some(leader.address.clone());
    ([leader, follower], client)
}

/// Freezes the leader. The follower takes over after an election, with one leased message.
fn freeze_leader(leader: &Fake, follower: &Fake) -> Instant {
    leader.state.lock().silent = true;
    leader.state.lock().hold = true;
    follower.state.lock().producer = leader.state.lock().producer.take();
    let follower = follower.clone();
    tokio::spawn(async move {
        sleep(ELECTION).await;
        let mut state = follower.state.lock();
        state.leader_addr = None;
        state.leader_elsewhere = None;
        state.log.push(Bytes::from_static(b"m"));
        state.leases.insert(101, 1);
    });
    Instant::now()
}

#[tokio::test(start_paused = true)]
async fn idle_consumers_leave_a_frozen_leader_within_two_seconds() {
    for endpoint in ENDPOINTS {
        for idle_ms in (0..3000).step_by(300) {
            let ([leader, follower], client) = start_cluster(endpoint);
            let mut consumers = Vec::new();
            for _ in 0..3 {
                consumers.push(client.raw_queue("q").consumer().attach().await.unwrap());
                sleep(Duration::from_millis(idle_ms / 3)).await;
            }
            let frozen = freeze_leader(&leader, &follower);
            for consumer in &mut consumers {
                consumer.next().await.unwrap().unwrap().leave();
            }
            assert!(
                frozen.elapsed() < TARGET,
                "{endpoint}, idle for {idle_ms} ms: {:?}",
                frozen.elapsed()
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn producer_leaves_a_frozen_leader_within_two_seconds() {
    for endpoint in ENDPOINTS {
        let ([leader, follower], client) = start_cluster(endpoint);
        let producer = client.raw_queue("q").producer().open().await.unwrap();
        let frozen = freeze_leader(&leader, &follower);
        producer.publish(Bytes::from_static(b"a")).await.unwrap();
        assert!(
            frozen.elapsed() < TARGET,
            "{endpoint}: {:?}",
            frozen.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn call_leaves_a_frozen_leader_within_two_seconds() {
    for endpoint in ENDPOINTS {
        let ([leader, follower], client) = start_cluster(endpoint);
        client.queues().list().await.unwrap();
        let frozen = freeze_leader(&leader, &follower);
        client.queues().list().await.unwrap();
        assert!(
            frozen.elapsed() < TARGET,
            "{endpoint}: {:?}",
            frozen.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn busy_producer_survives_the_replacement_of_every_node_that_it_knew() {
    let ([old, new], client) = with_endpoints(TIMEOUT, ["fake:1"]);
    let producer = client.raw_queue("q").producer().open().await.unwrap();
    old.state.lock().followers = vec![new.address.clone()];
    for _ in 0..60 {
        producer.publish(Bytes::from_static(b"a")).await.unwrap();
        sleep(Duration::from_millis(100)).await;
    }
    freeze_leader(&old, &new);
    producer.publish(Bytes::from_static(b"b")).await.unwrap();
    assert_eq!(new.bodies().last().unwrap(), "b");
}

#[tokio::test(start_paused = true)]
async fn forwarded_idle_consumer_leaves_a_frozen_leader_within_two_seconds() {
    for idle_ms in (0..3000).step_by(300) {
        let ([forwarder], client) = behind_balancer(TIMEOUT);
        forwarder.state.lock().leader_addr = Some("old:1".into());
        forwarder.state.lock().leader_elsewhere = Some("old:1".into());
        // The fake redirects the first attach, then serves calls as if it were forwarding them.
        let queue = client.raw_queue("q");
        let (consumer, ()) = tokio::join!(queue.consumer().attach(), async {
            sleep(Duration::from_millis(100)).await;
            forwarder.state.lock().leader_elsewhere = None;
        });
        let _consumer = consumer.unwrap();
        sleep(Duration::from_millis(idle_ms) + ELECTION).await;
        assert_eq!(forwarder.state.lock().attaches.len(), 1);
        forwarder.state.lock().leader_addr = Some("new:1".into());
        sleep(TARGET - ELECTION).await;
        assert_eq!(
            forwarder.state.lock().attaches.len(),
            2,
            "idle for {idle_ms} ms"
        );
    }
}
