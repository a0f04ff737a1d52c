//! Tests searching messages by id, header, time and text, and selecting parked ones by kind or
//! position.

use serde_json::{Value, json};

use super::{BATCH, pluck, single_node, text};
use crate::harness::curl::Curl;

const SUB: &str = "/v1/queues/q/subscriptions/default";

fn publish(api: &Curl, queue: &str, messages: impl Iterator<Item = Value>) {
    let batch = json!({ "messages": Vec::from_iter(messages) });
    api.header(BATCH).ok(
        &format!("POST /v1/queues/{queue}/messages"),
        batch.to_string(),
    );
}

/// The positions of the matches on all result pages.
fn matching_positions(api: &Curl, query: &str) -> Vec<u64> {
    let mut positions = Vec::new();
    let mut from = Some(0);
    while let Some(at) = from {
        let page = api.get(&format!(
            "{SUB}/messages?max_body_bytes=0&from={at}&{query}"
        ));
        positions.extend(
            pluck(&page["messages"], "position")
                .iter()
                .filter_map(Value::as_u64),
        );
        from = page["next"].as_u64();
    }
    positions
}

#[test]
fn search_finds_messages_by_id_header_publish_time_or_json_escaped_text() {
    let (_cluster, api) = single_node(&[], "");
    publish(
        &api,
        "q",
        (1..=3)
            .map(|n| json!({ "id": format!("o{n}"), "body": "", "headers": { "odd": (n % 2).to_string() } })),
    );
    api.ok(
        "POST /v1/queues/q/messages",
        r#"{"a":"\"","name":"M\u00fcller","invoice":"2026\/17"}"#,
    );
    let first = api.get("/v1/queues/q/messages/1")["published_at"].take();
    for (query, expected) in [
        ("id=o2".to_owned(), &[2][..]),
        ("header=odd%3D1".into(), &[1, 3]),
        ("contains=M%C3%BCller".into(), &[4]),
        ("contains=2026/17".into(), &[4]),
        (
            format!("since={}&newest_first=true", text(&first)),
            &[4, 3, 2, 1],
        ),
        (format!("until={}", text(&first)), &[]),
        ("since=2999-01-01T00:00:00Z".into(), &[]),
    ] {
        assert_eq!(matching_positions(&api, &query), expected, "{query}");
    }
}

#[test]
fn newest_first_search_pages_through_mixed_size_messages_without_gaps_or_duplicates() {
    let (_cluster, api) = single_node(&[], "");
    for (count, bytes) in [(1000, 1), (7, 1 << 20), (500, 1)] {
        publish(
            &api,
            "q",
            (0..count).map(|_| json!({ "body": "x".repeat(bytes) })),
        );
    }
    assert_eq!(
        matching_positions(&api, "newest_first=true&count=400"),
        Vec::from_iter((1..=1507).rev())
    );
}

#[test]
fn text_search_matches_ids_keys_and_bodies_across_all_queues() {
    let (_cluster, api) = single_node(&[], "");
    api.ok("PUT /v1/queues/r", "");
    publish(
        &api,
        "q",
        [
            json!({ "id": "1042", "body": "" }),
            json!({ "id": "1043", "body": "" }),
        ]
        .into_iter(),
    );
    publish(
        &api,
        "r",
        [
            json!({ "key": "1042", "body": "" }),
            json!({ "json": { "order": 1042 } }),
        ]
        .into_iter(),
    );
    let all = api.get("/v1/search?text=1042")["subscriptions"].take();
    assert_eq!(pluck(&all, "queue"), ["q", "r"]);
    assert_eq!(all[0]["status"]["state"], "ready");
    assert_eq!(
        [0, 1].map(|nth| pluck(&all[nth]["messages"], "position")),
        [vec![1], vec![1, 2]]
    );
}

#[test]
fn parked_messages_are_grouped_by_failure_type_and_redriven_by_type_or_position() {
    let (_cluster, api) = single_node(&[], "");
    publish(&api, "q", (0..5).map(|_| json!({ "body": "" })));
    let leases = pluck(
        &api.ok("POST /v1/queues/q/receive", r#"{"count":5}"#)["messages"],
        "lease",
    );
    let parks = leases.iter().enumerate().map(|(nth, lease)| {
        let reason = if nth < 2 {
            format!("Unpaid: order {nth}")
        } else {
            "Timeout".into()
        };
        json!({ "lease": lease, "outcome": "park", "reason": reason })
    });
    api.ok(
        "POST /v1/queues/q/settle",
        parks.collect::<Value>().to_string(),
    );
    let kinds = api.get(&format!("{SUB}/parked?by_kind=true"))["reasons"].take();
    assert_eq!(pluck(&kinds, "reason"), ["Timeout", "Unpaid: order …"]);
    for selection in [
        json!({ "kind": "Unpaid: order …" }),
        json!({ "positions": [5, 3] }),
    ] {
        assert_eq!(
            api.ok(&format!("POST {SUB}/parked/redrive"), selection.to_string())["messages"],
            2
        );
    }
    assert_eq!(matching_positions(&api, "state=parked"), [4]);
    api.call(&format!("POST {SUB}/parked/discard"), r#"{"positions":[]}"#)
        .fails(400, "1 to 1000");
}

#[test]
fn newer_partial_matches_do_not_crowd_out_exact_ones() {
    let (_cluster, api) = single_node(&[], "");
    let exact = [
        json!({ "key": "o-1", "body": "" }),
        json!({ "json": { "order": "o-1" } }),
    ];
    publish(
        &api,
        "q",
        exact
            .into_iter()
            .chain((100..150).map(|n| json!({ "body": format!("o-{n}") }))),
    );
    let found = api.get("/v1/search?text=o-1");
    assert_eq!(
        pluck(&found["subscriptions"][0]["messages"], "position")[..2],
        [1, 2]
    );
}
