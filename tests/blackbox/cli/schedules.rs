//! Tests schedules on the command line. `node/testing` tests their timing, and the simulator tests
//! them under leader crashes.

use crate::harness::Cluster;

#[test]
fn only_the_schedule_api_can_modify_a_schedule() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster
        .quorate(&[
            "schedule",
            "create",
            "nightly",
            "q",
            "report",
            "--cron",
            "0 2 * * *",
        ])
        .ok();
    cluster.quorate(&["kv", "get", "$schedule/nightly"]).ok();
    let put = cluster.quorate(&["kv", "put", "$schedule/nightly", "x"]);
    put.fails(1, &["is reserved for a schedule"]);
    let wrong = |flags: &[&str], expected: &str| {
        let args = [&["schedule", "create", "wrong", "q", "x"], flags].concat();
        cluster.quorate(&args).fails(1, &[expected]);
    };
    wrong(&["--cron", "61 * * * *"], "cron");
    wrong(&["--cron", "0 0 30 2 *"], "never matches a future time");
    wrong(
        &["--cron", "0 2 * * *", "--tz", "Berlin"],
        "unknown time zone",
    );
    assert_eq!(
        cluster
            .quorate(&["schedule", "list", "-o", "json"])
            .ok()
            .lines()
            .len(),
        1
    );
}
