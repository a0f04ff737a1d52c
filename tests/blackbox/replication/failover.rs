//! Tests that a crashed or unresponsive leader is replaced without losing state.

use bytes::Bytes;

use crate::harness::{Cluster, Node, runtime, s};

/// Guarantee P8: a producer session that was opened before the failure keeps working. The
/// simulator's `failover` drill checks how long the failover takes.
#[test]
fn publishes_succeed_when_the_leader_is_killed_or_frozen() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let client = cluster.client(s(30));
    runtime().block_on(async {
        let producer = client
            .raw_queue("q")
            .producer()
            .open()
            .await
            .expect("a session");
        producer
            .publish(Bytes::from("before"))
            .await
            .expect("a receipt");
        let dead = cluster.leader();
        cluster.kill(dead);
        producer
            .publish(Bytes::from("after a death"))
            .await
            .expect("a receipt");
        let noticed = |node: &Node| node.log_tail().contains("the leader process (id");
        assert!(
            cluster.nodes().iter().any(noticed),
            "a follower notices the refused connection"
        );
        cluster.restart(dead);
        cluster.await_convergence();

        let silent = cluster.leader();
        cluster.node(silent).freeze();
        producer
            .publish(Bytes::from("after a silence"))
            .await
            .expect("a receipt");
        cluster.node(silent).thaw();
        producer.close().await.expect("an orderly end");
    });
    cluster.await_convergence();
    assert_eq!(cluster.stat("q", "length"), 3);
}

/// Guarantee P7: a leader that was deposed while frozen must not answer from its stale state.
#[test]
fn a_deposed_leader_serves_no_stale_stats() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    for round in 1..=3 {
        let deposed = cluster.leader();
        let own = format!("http://{}", cluster.nodes()[deposed].client_addr);
        cluster.node(deposed).freeze();
        cluster.quorate(&["publish", "q", "behind its back"]).ok();
        cluster.node(deposed).thaw();
        // The deposed leader has not heard of the new term yet, and still believes that it leads.
        let stat = ["stat", "q", "-o", "json", "--endpoint", &own];
        assert_eq!(
            cluster.quorate(&stat).ok().json()["length"],
            round,
            "round {round}"
        );
        cluster.await_convergence();
    }
}

/// Guarantee P4: a lease survives the leader's death and keeps its token.
#[test]
fn message_leases_survive_failover() {
    let mut cluster = Cluster::start(3, &[]);
    cluster
        .quorate(&["queue", "create", "q", "--order", "total"])
        .ok();
    cluster
        .command(&["publish", "q", "--file", "-"])
        .stdin(b"a\nb\nc\n")
        .run()
        .ok();
    let client = cluster.client(s(30));
    runtime().block_on(async {
        let mut consumer = client
            .raw_queue("q")
            .consumer()
            .credit(2)
            .attach()
            .await
            .expect("a consumer");
        let first = consumer
            .next()
            .await
            .expect("a delivery")
            .expect("a delivery");
        let second = consumer
            .next()
            .await
            .expect("a delivery")
            .expect("a delivery");
        let leader = cluster.leader();
        cluster.kill(leader);
        first.ack().await.expect("the lease is the holder's still");
        let leased = cluster
            .quorate(&["peek", "q", "--state", "leased", "-o", "json"])
            .ok()
            .lines();
        assert_eq!(leased[0]["position"], 2);
        assert_eq!(
            leased[0]["token"], second.token,
            "the same lease, not another one"
        );
        second.ack().await.expect("and this one, too");
        let third = consumer
            .next()
            .await
            .expect("a delivery")
            .expect("a delivery");
        assert_eq!(
            (third.position, &third.value[..], third.attempt),
            (3, &b"c"[..], 1)
        );
        assert!(third.token > 2, "tokens only grow");
        third.ack().await.expect("an acknowledgement");
        consumer.detach().await.expect("an orderly end");
    });
    assert_eq!(cluster.stat("q", "length"), 0);
}

/// Guarantee P1: a consumer's acknowledgement is as durable as a publish receipt.
#[test]
fn consumer_acks_survive_killing_all_nodes() {
    let mut cluster = Cluster::start(3, &[]);
    cluster
        .quorate(&["queue", "create", "q", "--order", "total"])
        .ok();
    let text: String = (1..=2_000)
        .map(|number| format!("message {number}\n"))
        .collect();
    cluster
        .command(&["publish", "q", "--file", "-"])
        .stdin(text.as_bytes())
        .run()
        .ok();
    let mut received = String::new();
    for _ in 0..4 {
        received += &cluster
            .quorate(&["receive", "q", "--count", "500", "--body"])
            .ok()
            .stdout;
        cluster.kill_all();
        (0..3).for_each(|index| cluster.node(index).start());
        (0..3).for_each(|index| cluster.node(index).wait_ready());
        cluster.await_convergence();
    }
    assert!(
        received == text,
        "what was done stays done, and nothing else was: {} bytes",
        received.len()
    );
    assert_eq!(cluster.stat("q", "length"), 0);
}

/// Guarantee P5: publishing continues across a leader crash with no gap, duplicate or visible
/// error.
#[test]
fn producer_sees_no_error_during_failovers() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let client = cluster.client(s(30));
    runtime().block_on(async {
        let producer = client
            .raw_queue("q")
            .producer()
            .window(64)
            .open()
            .await
            .expect("a session");
        let mut position = 0;
        for round in 0..3 {
            let mut pending = Vec::new();
            for number in 0..64 {
                let body = Bytes::from(format!("round {round}, {number}"));
                pending.push(producer.send(body).await.expect("room in the window"));
            }
            let leader = cluster.leader();
            cluster.kill(leader);
            for receipt in pending {
                position += 1;
                assert_eq!(
                    receipt.await.expect("a receipt in the end").position,
                    position
                );
            }
            cluster.restart(leader);
        }
        producer.close().await.expect("an orderly end");
    });
    assert_eq!(cluster.stat("q", "length"), 192);
    cluster.await_convergence();
}
