//! Tests schema validation while partition 0 is down. A partition must validate messages even for a
//! queue that it does not store.

use quorate_client::Reason;

use super::joins::with_fragile_partition;
use super::run;
use crate::harness::{runtime, s};

#[test]
fn partition_uses_the_latest_rule_and_a_new_leader_waits_for_it() {
    let mut cluster = with_fragile_partition(0);
    let loose = cluster.file("loose.json", r#"{"type": "integer"}"#);
    let strict = cluster.file("strict.json", r#"{"type": "integer", "maximum": 5}"#);
    run(&cluster, "schema compatibility none").ok();
    run(&cluster, &format!("queue create q --schema {loose}")).ok();
    let client = cluster.client(s(60)).in_namespace("shop");
    let runtime = runtime();
    let commit = |number: u32, timeout| {
        let all = client.with_timeout(timeout).partition(1).transaction();
        runtime.block_on(all.publish(&client.queue("q"), number).commit())
    };
    commit(6, s(60)).expect("a commit");
    run(&cluster, &format!("queue update q --schema {strict}")).ok();

    [3, 4].into_iter().for_each(|index| cluster.kill(index));
    let error = commit(6, s(60)).expect_err("a refusal");
    assert_eq!(error.reason(), Some(&Reason::Invalid), "{error}");

    (0..3).for_each(|index| cluster.kill(index));
    (0..3).for_each(|index| cluster.node(index).start());
    run(&cluster, "kv put awake 1 --partition 1 --timeout 60s").ok();
    let error = commit(6, s(3)).expect_err("no commit");
    assert_ne!(error.reason(), Some(&Reason::InTransit), "{error}");
    cluster.restart(3);
    commit(5, s(60)).expect("a commit");
    assert_eq!(cluster.stat("q", "length"), 2);
}
