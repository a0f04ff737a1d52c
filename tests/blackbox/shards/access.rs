//! Tests users and permissions in data shards, also while shard 0 or a data shard is down.

use std::os::unix::fs::PermissionsExt as _;

use super::{create_in_data_shard, pin_shard, run, start};
use crate::harness::curl::Curl;
use crate::harness::{Cluster, poll_until, s};

/// Runs a command that prints a token, and returns the option that uses it.
fn token_file_option(cluster: &Cluster, name: &str, line: &str) -> String {
    let file = cluster.file(name, run(cluster, line).ok().stdout);
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).expect("a file");
    format!("--token-file {file}")
}

#[test]
fn token_revocation_applies_to_every_shard_or_reports_the_lagging_shards() {
    let mut cluster = start(2, &[]);
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [2, 3, 4]);
    let root = token_file_option(&cluster, "root", "user create root --admin --token t");
    run(&cluster, "publish q x --namespace shop").fails(1, &["UNAUTHENTICATED"]);
    let [one, two] = ["one", "two"]
        .map(|name| token_file_option(&cluster, name, &format!("token create root {name} {root}")));
    run(&cluster, &format!("publish q x --namespace shop {one}")).ok();
    run(&cluster, &format!("token revoke root one {root}")).ok();
    run(&cluster, &format!("publish q x --namespace shop {one}")).fails(1, &["UNAUTHENTICATED"]);

    [3, 4].into_iter().for_each(|index| cluster.kill(index));
    run(
        &cluster,
        &format!("token revoke root two --timeout 30s {root}"),
    )
    .fails(1, &["SHARDS_LAGGING", "confirmed it: 1"]);
    let listed = run(&cluster, &format!("namespace list -o json {root}"))
        .ok()
        .lines();
    assert!(
        listed[1]["queues"].is_null(),
        "an unknown count is not zero: {listed:?}"
    );
    let status = run(&cluster, &format!("cluster status {root}"));
    assert!(
        status.code == 4 && status.stderr.contains("shard 1 has no quorum"),
        "{}",
        status.stderr
    );
    cluster.restart(3);
    run(&cluster, &format!("publish q x --namespace shop {root}")).ok();
    run(&cluster, &format!("publish q x --namespace shop {two}")).fails(1, &["UNAUTHENTICATED"]);
}

#[test]
fn data_shard_serves_requests_and_restarts_while_the_metadata_shard_is_down() {
    let mut cluster = start(2, &[]);
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [2, 3, 4]);
    let root = token_file_option(&cluster, "root", "user create root --admin --token t");
    (0..3).for_each(|index| cluster.kill(index));
    run(
        &cluster,
        &format!("publish q before --namespace shop --timeout 30s {root}"),
    )
    .ok();
    [3, 4].into_iter().for_each(|index| cluster.kill(index));
    [3, 4].into_iter().for_each(|index| cluster.restart(index));
    run(
        &cluster,
        &format!("publish q after --namespace shop --timeout 30s {root}"),
    )
    .ok();
    assert_eq!(
        run(
            &cluster,
            &format!("receive q --count 2 --body --namespace shop {root}")
        )
        .ok()
        .stdout,
        "before\nafter\n"
    );
    run(&cluster, "publish q x --namespace shop").fails(1, &["UNAUTHENTICATED"]);
    poll_until("the survivors are ready", s(30), || {
        (cluster.nodes()[3].get("/readyz").0 == 200).then_some(())
    });
}

#[test]
fn shard_rejects_requests_when_its_cached_user_metadata_exceeds_the_maximum_age() {
    let mut cluster = start(2, &["--catalogue-max-age", "5s"]);
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [2, 3, 4]);
    [0, 1].into_iter().for_each(|index| cluster.kill(index));
    poll_until("the shard refuses", s(60), || {
        (run(&cluster, "publish q x --namespace shop --timeout 3s").code != 0).then_some(())
    });
    let list =
        || Curl::new(&cluster.nodes()[3].http_addr).call("GET /v1/queues?namespace=shop", "");
    poll_until("the cause is named", s(30), || {
        list().body.contains("--catalogue-max-age").then_some(())
    });
    cluster.restart(0);
    run(&cluster, "publish q x --namespace shop --timeout 30s").ok();
}
