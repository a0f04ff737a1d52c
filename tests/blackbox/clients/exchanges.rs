//! Tests exchanges, queue options and queue names with special characters, without AMQP.

use bytes::Bytes;
use quorate_client::{
    Binding, Client, DeadLetter, Error, Exchange, ExchangeKind, Grant, Message, NewQueue, NewUser,
    Permission, QueueOptions, Reason, Tolerance,
};
use serde_json::json;

use crate::harness::curl::Curl;
use crate::harness::{Cluster, poll_until, runtime, s};

const SPECIAL_NAME: &str = r#"it's a/b,c:"é"\ $x"#;

#[test]
fn queue_name_with_special_characters_is_escaped_wherever_it_is_embedded() {
    let cluster = Cluster::start(1, &[]);
    // This queue's name is a prefix of the other's.
    cluster.quorate(&["queue", "create", "it's a/b"]).ok();
    cluster
        .quorate(&[
            "queue",
            "create",
            SPECIAL_NAME,
            "--forward",
            "parked=it's a/b",
        ])
        .ok();
    let api = Curl::new(&cluster.nodes()[0].http_addr);
    let path = SPECIAL_NAME
        .bytes()
        .fold("POST /v1/queues/".to_owned(), |path, byte| {
            format!("{path}%{byte:02X}")
        });
    let lease = || {
        api.ok(&format!("{path}/messages"), "x");
        api.ok(&format!("{path}/receive"), "")["messages"][0]["lease"].take()
    };
    cluster
        .quorate(&["transact", "--ack", lease().as_str().expect("a lease")])
        .ok();
    api.ok(
        &format!("{path}/settle"),
        json!([{ "lease": lease(), "outcome": "park" }]).to_string(),
    );
    assert_eq!(cluster.stat("it's a/b", "length"), 1);

    let advice = cluster.quorate(&["explain", SPECIAL_NAME]).ok().stdout;
    assert!(
        advice.contains(r#"list 'it'\''s a/b,c:"é"\ $x'`"#),
        "{advice}"
    );
    poll_until("an escaped label", s(30), || {
        let metrics = api.call("GET /metrics", "").body;
        metrics
            .contains(r#"queue="it's a/b,c:\"é\"\\ $x""#)
            .then_some(())
    });
}

#[test]
fn the_command_line_sets_up_a_dead_letter_exchange() {
    let cluster = Cluster::start(1, &[]);
    for line in [
        "exchange create graveyard --type topic",
        "queue create dead",
        "exchange bind graveyard dead --key jobs.#",
        "queue create jobs --ttl 1ms --label team=shop --dead-letter-exchange graveyard",
        "publish jobs late",
    ] {
        cluster.quorate(&line.split(' ').collect::<Vec<_>>()).ok();
    }
    assert_eq!(
        cluster.json(&["receive", "dead", "--count", "1", "--wait", "30s"])["body"],
        "late"
    );
    assert_eq!(
        cluster.json(&["queue", "show", "jobs"])["options"]["labels"],
        json!({ "team": "shop" })
    );
    assert_eq!(
        cluster.json(&["queue", "show", "dead"])["options"]["bindings"][0]["key"],
        "jobs.#"
    );
    cluster
        .quorate(&["queue", "create", "jobs", "--auto-delete"])
        .fails(1, &["different options"]);
    cluster
        .quorate(&["exchange", "unbind", "graveyard", "dead"])
        .fails(1, &["no such binding"]);
    assert!(cluster.quorate(&["export"]).ok().stdout.contains("jobs.#"));
}

#[test]
fn dead_letter_is_kept_across_a_crash_until_its_exchange_is_created() {
    let mut cluster = Cluster::start(1, &[]);
    let run =
        |cluster: &Cluster, line: &str| cluster.quorate(&line.split(' ').collect::<Vec<_>>()).ok();
    for line in [
        "queue create jobs --dead-letter-exchange late",
        "publish jobs kept",
        "receive jobs --count 1 --park",
    ] {
        run(&cluster, line);
    }
    for line in ["stat jobs", "explain jobs", "queue show jobs"] {
        let warning = run(&cluster, line).stderr;
        assert!(
            warning.contains(r#"pending copies for the exchange "late": 1"#),
            "{line}: {warning}"
        );
    }
    poll_until("the metric", s(30), || {
        let metrics = cluster.nodes()[0].get("/metrics").1;
        metrics
            .lines()
            .any(|line| line.starts_with("quorate_queue_pending_copies{") && line.ends_with(" 1.0"))
            .then_some(())
    });
    cluster.kill(0);
    cluster.start_all();
    for line in [
        "exchange create late --type fanout",
        "queue create dead",
        "exchange bind late dead",
    ] {
        run(&cluster, line);
    }
    assert_eq!(
        run(&cluster, "receive dead --count 1 --wait 30s --body").stdout,
        "kept\n"
    );
    assert_eq!(run(&cluster, "stat jobs").stderr, "");
}

async fn publish(client: &Client, exchange: &str, key: &str) -> Result<(), Error> {
    let message = Message::new(Bytes::new()).subject(key);
    client
        .transaction()
        .publish_via(exchange, message, "")
        .commit_skipping(Tolerance::Unroutable)
        .await
        .map(drop)
}

#[test]
fn routing_cannot_bypass_permissions() {
    let cluster = Cluster::start(1, &[]);
    runtime().block_on(async {
        let mut client = cluster.client(s(30));
        let own = Grant::queue(
            "own*",
            [Permission::Publish, Permission::Consume, Permission::Manage],
        );
        for (name, grant) in [("ada", Grant::admin()), ("ben", own)] {
            let token = client.users().new_token(name);
            let user = NewUser {
                token: Some(("t".into(), token.clone())),
                grants: vec![grant],
                password: None,
            };
            client.users().create(name, user).await.expect("a user");
            client = Client::builder()
                .endpoints([cluster.endpoints()])
                .token(token.as_str())
                .build()
                .expect("a client");
        }
        let topology = client.topology();
        let declare = async |exchange: &str, key: &str| {
            let mut options = QueueOptions::default();
            options.dead_letter = Some(DeadLetter {
                exchange: exchange.into(),
                routing_key: Some(key.into()),
            });
            topology
                .declare_queue("own", NewQueue::default(), options)
                .await
        };
        for (name, expected) in [
            ("own", Ok(())),
            ("foreign", Err(Some(Reason::PermissionDenied))),
        ] {
            let mut exchange = Exchange::new("own", ExchangeKind::Fanout);
            exchange.alternate = Some(name.into());
            let results = [
                topology.declare_exchange(exchange).await,
                declare(name, "").await,
                declare("", name).await,
                topology.bind(Binding::new(name, "own", "")).await,
                topology.bind(Binding::new("own", name, "")).await,
                publish(&client, name, "key").await,
                publish(&client, "", name).await,
            ];
            let reasons = results.map(|result| result.map_err(|error| error.reason().cloned()));
            assert_eq!(reasons.to_vec(), vec![expected; 7]);
        }
        assert_eq!(topology.exchanges().await.expect("a list").len(), 1);
    });
}
