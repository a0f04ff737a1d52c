//! Tests that writes fail without a majority, and that unknown outcomes are resolved when it
//! returns.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::FutureExt as _;
use quorate_client::{Pending, Producer, Raw};

use crate::clients::sessions::peek_all;
use crate::harness::{Cluster, Output, runtime, s};

/// How two of the three nodes fail.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outage {
    /// SIGSTOP: their connections stay open and silent.
    Frozen,
    /// SIGKILL: their ports are closed.
    Dead,
}

#[test]
fn no_publish_is_confirmed_while_both_followers_are_frozen() {
    lose_the_majority(Outage::Frozen, true);
}

#[test]
fn no_publish_is_confirmed_while_both_followers_are_dead() {
    lose_the_majority(Outage::Dead, true);
}

/// The leader is one of the two dead nodes, so the cluster has no leader.
#[test]
fn no_publish_is_confirmed_while_the_leader_and_a_follower_are_dead() {
    lose_the_majority(Outage::Dead, false);
}

/// Guarantees P1, P5, P8, P11: takes down two of three nodes, checks that no publish is confirmed,
/// and brings them back.
fn lose_the_majority(outage: Outage, leader_stays: bool) {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let client = cluster.client(s(120));
    let confirmed = runtime().block_on(async {
        let producer = client
            .raw_queue("q")
            .producer()
            .window(512)
            .open()
            .await
            .expect("a session");
        let mut confirmed = BTreeMap::new();
        for (text, pending) in send(&producer, "before", 100).await {
            confirmed.insert(text, pending.await.expect("a receipt").position);
        }

        let leader = cluster.leader();
        let stays = if leader_stays {
            leader
        } else {
            (leader + 1) % 3
        };
        let gone: Vec<usize> = (0..3).filter(|index| *index != stays).collect();
        for &index in &gone {
            take_down(&mut cluster, index, outage);
        }
        let mut in_doubt = send(&producer, "during", 100).await;
        let refused = assert_publish_fails(&cluster);
        assert!(
            !refused.stderr.contains("transport error"),
            "why, not where: {}",
            refused.stderr
        );
        for (text, pending) in &mut in_doubt {
            let answer = pending.now_or_never();
            assert!(
                answer.is_none(),
                "{text} was answered without a majority: {answer:?}"
            );
        }

        for &index in &gone {
            bring_back(&mut cluster, index, outage);
        }
        for (text, pending) in in_doubt {
            let receipt = pending.await.expect("in doubt before, a receipt now");
            assert_eq!(confirmed.insert(text, receipt.position), None);
        }
        producer.close().await.expect("an orderly end");
        confirmed
    });
    assert_stored(&peek_all(&cluster, "q"), &confirmed);
    cluster.await_convergence();
}

async fn send(producer: &Producer<Bytes, Raw>, what: &str, count: usize) -> Vec<(String, Pending)> {
    let mut sent = Vec::new();
    for number in 0..count {
        let text = format!("{what} {number}");
        let pending = producer
            .send(Bytes::from(text.clone()))
            .await
            .expect("room in the window");
        sent.push((text, pending));
    }
    sent
}

fn take_down(cluster: &mut Cluster, index: usize, outage: Outage) {
    match outage {
        Outage::Frozen => cluster.node(index).freeze(),
        Outage::Dead => cluster.kill(index),
    }
}

fn bring_back(cluster: &mut Cluster, index: usize, outage: Outage) {
    match outage {
        Outage::Frozen => cluster.node(index).thaw(),
        Outage::Dead => cluster.node(index).start(),
    }
}

/// Asserts that a publish fails within its timeout and reports the lost majority.
fn assert_publish_fails(cluster: &Cluster) -> Output {
    let refused = cluster
        .command(&["publish", "q", "in vain", "--timeout", "3s"])
        .timeout(s(20))
        .run();
    assert!(
        [3, 4].contains(&refused.code),
        "exit code {}: {}",
        refused.code,
        refused.stderr
    );
    assert_eq!(
        refused.stdout, "",
        "nothing was stored, and nothing says so"
    );
    let stderr = &refused.stderr;
    assert!(
        stderr.contains("quorum") || stderr.contains("majority"),
        "there is no quorum, it should say: {stderr}"
    );
    refused
}

/// Asserts that every confirmed message is stored once at its receipt's position, and the failed
/// command's message at most once.
fn assert_stored(all: &[(u64, String)], confirmed: &BTreeMap<String, u64>) {
    let mut unconfirmed = 0;
    for (index, (position, text)) in all.iter().enumerate() {
        assert_eq!(*position, index as u64 + 1, "P2: no gap, nothing twice");
        match text.as_str() {
            "in vain" => unconfirmed += 1,
            text => assert_eq!(confirmed.get(text), Some(position), "P5: {text}"),
        }
    }
    assert!(
        unconfirmed <= 1,
        "P5: {unconfirmed} copies of a message that was sent once"
    );
    assert_eq!(
        all.len() - unconfirmed,
        confirmed.len(),
        "P1: every receipt stands for a message"
    );
}
