//! Tests namespace isolation, quotas and visibility.

use std::time::Instant;

use bytes::Bytes;
use quorate_client::{
    Client, Error, Grant, NewUser, Permission, Producer, QueueSettings, Quotas, Raw, Reason,
};

use crate::harness::{Cluster, runtime, s};

fn reason<T>(outcome: Result<T, Error>) -> Option<Reason> {
    outcome.err().and_then(|error| error.reason().cloned())
}

/// Creates a user, and returns its client.
async fn create_user_client(cluster: &Cluster, admin: &Client, name: &str, grant: Grant) -> Client {
    let token = admin.users().new_token(name);
    let user = NewUser {
        token: Some(("t".into(), token.clone())),
        grants: vec![grant],
        ..NewUser::default()
    };
    admin.users().create(name, user).await.expect("a new name");
    let builder = Client::builder()
        .endpoints(cluster.endpoints().split(','))
        .timeout(s(20));
    builder.token(token.as_str()).build().expect("a client")
}

async fn create(client: &Client, queue: &str) -> Result<(), Error> {
    client
        .queues()
        .create(queue, QueueSettings::default())
        .await
        .map(drop)
}

/// Publishes 1,000 messages under a quota of 200 per second.
async fn assert_publishing_is_throttled(producer: &Producer<Bytes, Raw>) {
    let begun = Instant::now();
    let mut pending = Vec::new();
    for _ in 0..100 {
        for _ in 0..10 {
            pending.push(producer.send(Bytes::from_static(b"x")).await.expect("sent"));
        }
        producer.flush().await.expect("confirmed");
    }
    for one in pending {
        one.await.expect("stored");
    }
    let took = begun.elapsed();
    // Assert only a lower bound, so that a slow machine cannot fail the test.
    assert!(
        took > s(3),
        "1000 at 200 a second, after a second that was not used: {took:?}"
    );
}

#[test]
fn namespace_is_isolated_and_limited_by_quotas() {
    let cluster = Cluster::start(3, &[]);
    runtime().block_on(async {
        let client = cluster.client(s(30));
        let quotas = Quotas {
            queues: 1,
            connections: 1,
            messages_per_second: 200,
            bytes: 1_000_000,
            ..Quotas::default()
        };
        client
            .namespaces()
            .create("shop", quotas)
            .await
            .expect("created");
        let shop = client.in_namespace("shop");
        create(&client, "q").await.expect("here");
        create(&shop, "q").await.expect("and there");
        assert_eq!(
            reason(create(&shop, "more").await),
            Some(Reason::QuotaReached)
        );
        assert_eq!(
            reason(create(&client.in_namespace("bank"), "q").await),
            Some(Reason::UnknownNamespace)
        );
        // The rate quota throttles producers without losing messages.
        let producer = shop
            .raw_queue("q")
            .producer()
            .open()
            .await
            .expect("a producer");
        assert_publishing_is_throttled(&producer).await;
        let length = async |client: &Client| {
            client
                .queues()
                .stat("q", "default")
                .await
                .expect("there")
                .length
        };
        assert_eq!((length(&client).await, length(&shop).await), (0, 1000));
        // More streams on the same connection are allowed, but a second connection exceeds the
        // quota.
        let other = Client::builder()
            .endpoints(cluster.endpoints().split(','))
            .namespace("shop")
            .timeout(s(5));
        let other = other.build().expect("a client");
        let attached = other.raw_queue("q").consumer().attach().await;
        assert_eq!(reason(attached), Some(Reason::QuotaReached));
        let mut consumer = shop
            .raw_queue("q")
            .consumer()
            .attach()
            .await
            .expect("the same connection");
        consumer
            .next()
            .await
            .expect("a message")
            .expect("it can be read")
            .ack()
            .await
            .expect("held");
        // Exceed the byte quota, which also counts KV data.
        let pending = producer
            .send(Bytes::from(vec![7; 999_000]))
            .await
            .expect("sent");
        assert_eq!(reason(pending.await), Some(Reason::QuotaReached));
        drop((producer, consumer));
        assert_eq!(
            reason(client.namespaces().delete("shop").await),
            Some(Reason::NamespaceInUse)
        );
        shop.queues().delete("q").await.expect("deleted");
        client
            .namespaces()
            .delete("shop")
            .await
            .expect("it is empty");
        assert_eq!(client.namespaces().list().await.expect("a list").len(), 1);
    });
}

#[test]
fn user_of_one_namespace_cannot_see_others() {
    let cluster = Cluster::start(1, &[]);
    runtime().block_on(async {
        let client = cluster.client(s(30));
        client
            .namespaces()
            .create("shop", Quotas::default())
            .await
            .expect("created");
        client
            .namespaces()
            .create("bank", Quotas::default())
            .await
            .expect("created");
        let users = client.users();
        let ada = users.new_token("ada");
        let ben = users.new_token("ben");
        let admin = NewUser {
            token: Some(("t".into(), ada.clone())),
            grants: vec![Grant::admin()],
            ..NewUser::default()
        };
        users.create("ada", admin).await.expect("the first");
        let with = |token: &quorate_client::Token| {
            let builder = Client::builder()
                .endpoints(cluster.endpoints().split(','))
                .timeout(s(10));
            builder.token(token.as_str()).build().expect("a client")
        };
        let manages = Grant {
            namespace: "shop".into(),
            ..Grant::queue("*", [Permission::Manage])
        };
        let worker = NewUser {
            token: Some(("t".into(), ben.clone())),
            grants: vec![manages],
            ..NewUser::default()
        };
        with(&ada)
            .users()
            .create("ben", worker)
            .await
            .expect("the second");
        let ben = with(&ben);
        let seen: Vec<String> = ben
            .namespaces()
            .list()
            .await
            .expect("a list")
            .into_iter()
            .map(|one| one.name)
            .collect();
        assert_eq!(seen, ["shop"]);
        create(&ben.in_namespace("shop"), "q")
            .await
            .expect("it may");
        // The error is the same whether or not the namespace exists.
        for other in ["default", "bank", "none"] {
            assert_eq!(
                reason(create(&ben.in_namespace(other), "q").await),
                Some(Reason::PermissionDenied)
            );
            assert_eq!(
                reason(ben.namespaces().show(other).await),
                Some(Reason::PermissionDenied),
                "{other}"
            );
        }
        assert_eq!(
            reason(ben.namespaces().create("x", Quotas::default()).await),
            Some(Reason::PermissionDenied)
        );
    });
}

/// A user who exceeds the rate limit is delayed instead of rejected.
#[test]
fn per_user_rate_and_connection_limits_are_enforced() {
    let cluster = Cluster::start(
        1,
        &[
            "--user-requests-per-second",
            "50",
            "--user-connections-max",
            "1",
        ],
    );
    runtime().block_on(async {
        let users = cluster.client(s(30)).users();
        let token = users.new_token("ada");
        let admin = NewUser {
            token: Some(("t".into(), token.clone())),
            grants: vec![Grant::admin()],
            ..NewUser::default()
        };
        users.create("ada", admin).await.expect("the first");
        let client = || {
            let builder = Client::builder()
                .endpoints(cluster.endpoints().split(','))
                .timeout(s(20));
            builder.token(token.as_str()).build().expect("a client")
        };
        let ada = client();
        create(&ada, "q").await.expect("created");
        let begun = Instant::now();
        for _ in 0..200 {
            ada.queues()
                .stat("q", "default")
                .await
                .expect("in its turn");
        }
        assert!(begun.elapsed() > s(2), "{:?}", begun.elapsed());
        let _open = ada
            .raw_queue("q")
            .consumer()
            .attach()
            .await
            .expect("the first connection");
        let second = client()
            .with_timeout(s(3))
            .raw_queue("q")
            .consumer()
            .attach()
            .await;
        let error = second.err().expect("one connection too many").to_string();
        assert!(error.contains("connection limit"), "{error}");
    });
}

/// Idle client streams check their leader every second, and poll the partition count every five.
#[test]
fn polls_of_idle_clients_do_not_count_against_the_user_rate_limit() {
    let cluster = Cluster::start(1, &["--user-requests-per-second", "1"]);
    runtime().block_on(async {
        let ada = create_user_client(&cluster, &cluster.client(s(30)), "ada", Grant::admin()).await;
        create(&ada, "q").await.expect("created");
        let nodes = ada.cluster();
        let queues = ada.queues();
        // If these calls counted against the rate limit, only a fifth of them would be admitted
        // before they timed out.
        let checks = futures::future::try_join_all((0..100).map(|_| nodes.members())).await;
        checks.expect("none is refused");
        let counts = futures::future::try_join_all((0..100).map(|_| queues.partitions("q"))).await;
        counts.expect("none is refused");
    });
}

#[test]
fn explain_shows_the_names_of_fan_ins_only_to_those_who_may_read_messages() {
    let cluster = Cluster::start(1, &[]);
    runtime().block_on(async {
        let open = cluster.client(s(30));
        create(&open, "q").await.expect("created");
        let child = open
            .transaction()
            .fan_in("secret", (0, 2), &open.queue::<u32>("q"), 1);
        child.commit().await.expect("a commit");
        let admin = create_user_client(&cluster, &open, "ada", Grant::admin()).await;
        for (name, permission, sees) in [
            ("pia", Permission::Publish, false),
            ("pete", Permission::Peek, true),
        ] {
            let user =
                create_user_client(&cluster, &admin, name, Grant::queue("q", [permission])).await;
            let found = user
                .subscriptions("q")
                .explain("default")
                .await
                .expect("any grant will do");
            let found = format!("{found:?}");
            assert!(
                found.contains("FanIn") && found.contains("secret") == sees,
                "{found}"
            );
        }
    });
}
