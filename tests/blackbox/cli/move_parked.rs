//! Tests moving parked (dead-lettered) messages to another queue, or republishing them with a new
//! body.

use serde_json::Value;

use crate::harness::Cluster;

/// Creates a key-ordered queue in which one failure parks a message, and fails the first message
/// with the key `anna`.
fn park_first_order(cluster: &Cluster) {
    let create = [
        "queue",
        "create",
        "orders",
        "--order",
        "key",
        "--max-attempts",
        "1",
    ];
    cluster
        .quorate(&[&create[..], &["--on-exhausted", "park-key"]].concat())
        .ok();
    cluster.quorate(&["queue", "create", "review"]).ok();
    for (key, body) in [
        ("anna", "a1"),
        ("bert", "b1"),
        ("anna", "a2"),
        ("anna", "a3"),
    ] {
        cluster
            .quorate(&[
                "publish",
                "orders",
                body,
                "--key",
                key,
                "--header",
                "tier=gold",
            ])
            .ok();
    }
    cluster
        .quorate(&[
            "receive",
            "orders",
            "--count",
            "1",
            "--retry",
            "--reason",
            "no such customer",
        ])
        .ok();
}

fn bodies(messages: &str) -> Vec<String> {
    let body = |line: &str| {
        let message: Value = serde_json::from_str(line).expect("an object");
        message["body"].as_str().expect("a body").to_owned()
    };
    messages.lines().map(body).collect()
}

fn receive(cluster: &Cluster, queue: &str) -> String {
    cluster
        .quorate(&["receive", queue, "--wait", "500ms", "-o", "json"])
        .ok()
        .stdout
}

/// The moved message keeps its failure history. The messages that were blocked behind it in the
/// source queue are then delivered in order.
#[test]
fn moving_a_parked_message_records_its_origin_and_unblocks_the_source_queue() {
    let cluster = Cluster::start(1, &[]);
    park_first_order(&cluster);
    let list = cluster.quorate(&["parked", "list", "orders"]).ok().stdout;
    assert!(
        list.contains("no such customer") && list.contains("parked with its key"),
        "{list}"
    );
    let would_be = cluster
        .quorate(&["parked", "move", "orders", "review", "--dry-run"])
        .ok()
        .stdout;
    assert_eq!(would_be, "1 message would be moved\n");
    let moved = cluster
        .quorate(&["parked", "move", "orders", "review"])
        .ok()
        .stdout;
    assert_eq!(moved, "1 message moved to review\n");

    let review = receive(&cluster, "review");
    let message: Value = serde_json::from_str(review.trim()).expect("one message");
    assert_eq!(
        (&message["body"], &message["key"]),
        (&"a1".into(), &"anna".into())
    );
    for (name, value) in [
        ("tier", "gold"),
        ("forwarded-on", "moved"),
        ("forwarded-from", "orders"),
        ("forwarded-subscription", "default"),
        ("forwarded-position", "1"),
        ("forwarded-attempt", "1"),
        ("forwarded-reason", "no such customer"),
    ] {
        assert!(
            review.contains(name) && review.contains(value),
            "{name}={value} in {review}"
        );
    }
    assert_eq!(bodies(&receive(&cluster, "orders")), ["b1", "a2", "a3"]);
}

/// The corrected message replaces the original instead of duplicating it.
#[test]
fn edited_parked_message_is_republished_at_the_end_of_its_queue() {
    let cluster = Cluster::start(1, &[]);
    park_first_order(&cluster);
    let correct = |more: &[&str]| cluster.quorate(&[&["parked", "move", "orders"], more].concat());
    correct(&["orders", "--body", "x"]).fails(
        2,
        &["body applies to only one message", "--where position=P"],
    );
    correct(&["orders", "--where", "position=1"])
        .fails(2, &["republished unchanged", "quorate parked redrive"]);
    let parked_with_its_key = ["orders", "--where", "position=3", "--body", "x"];
    correct(&parked_with_its_key).fails(
        1,
        &[
            "the message at position 3 is not parked",
            "parked list orders",
        ],
    );
    correct(&["nowhere", "--where", "position=1"]).fails(1, &["UNKNOWN_QUEUE"]);
    let file = cluster.file("fixed", "a1, corrected\nwith two lines");
    correct(&["orders", "--where", "position=1", "--file", &file]).ok();
    assert_eq!(
        bodies(&receive(&cluster, "orders")),
        ["b1", "a2", "a3", "a1, corrected\nwith two lines"]
    );
    assert_eq!(cluster.stat("orders", "length"), 0);
}
