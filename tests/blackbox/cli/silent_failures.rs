//! Tests that commands never silently drop data, truncate output or skip work.

use crate::harness::{Cluster, Output};

fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.quorate(&line.split(' ').collect::<Vec<_>>()).ok()
}

fn run_all(cluster: &Cluster, lines: &[&str]) {
    lines.iter().for_each(|line| drop(run(cluster, line)));
}

#[test]
fn copying_or_piping_a_rescheduled_message_keeps_its_new_due_time() {
    let cluster = Cluster::start(1, &[]);
    run_all(
        &cluster,
        &[
            "queue create a",
            "publish a x --delay 1h --ttl 1h",
            "delayed reschedule a 1 --delay 5h",
        ],
    );
    let due =
        |queue: &str| run(&cluster, &format!("peek {queue} -o json")).json()["due_at"].clone();
    run(&cluster, "queue create copy");
    assert!(
        run(&cluster, "copy a copy")
            .stderr
            .contains("cancelled and expired")
    );
    assert_eq!(due("copy"), due("a"));
    for from in ["read", "peek"] {
        run(&cluster, &format!("queue create {from}"));
        let lines = run(&cluster, &format!("{from} a -o json")).stdout;
        cluster
            .command(&["publish", from, "--file", "-", "--format", "jsonl"])
            .stdin(lines.as_bytes())
            .run()
            .ok();
        assert_eq!(due(from), due("a"));
        assert_eq!(
            run(&cluster, &format!("read {from} -o json")).json()["ttl"],
            "3600000ms"
        );
    }
}

#[test]
fn cli_warns_about_missing_messages_truncated_lists_and_ineffective_rules() {
    let cluster = Cluster::start(1, &[]);
    run_all(
        &cluster,
        &[
            "queue create a --retain count:2",
            "queue create b",
            "publish a 1",
            "copy a b",
        ],
    );
    run_all(
        &cluster,
        &["publish a 2", "publish a 3", "publish a 4", "publish a 5"],
    );
    assert!(
        run(&cluster, "copy a b")
            .stderr
            .contains("positions 2 to 3 are no longer stored")
    );
    run(&cluster, "receive b --count 3 --park");
    for list in ["peek b", "parked list b"] {
        assert!(
            run(&cluster, &format!("{list} --count 2"))
                .stderr
                .contains("only the first 2")
        );
        assert_eq!(run(&cluster, &format!("{list} --count 3")).stderr, "");
    }
    assert!(
        run(&cluster, "schedule create s misspelt x --cron @daily")
            .stderr
            .contains("does not exist")
    );
    run_all(
        &cluster,
        &[
            "queue create keyed --retain latest-per-key",
            "queue update a --forward parked=b",
        ],
    );
    assert!(
        run(&cluster, "schedule create s keyed x --cron @daily")
            .stderr
            .contains("no key")
    );
    assert!(
        run(&cluster, "queue update b --forward expired=a")
            .stderr
            .contains("back to b")
    );
    assert!(
        run(&cluster, "queue delete b")
            .stderr
            .contains("a forwards to b")
    );
    assert!(
        run(&cluster, "queue show a")
            .stderr
            .contains("b, which does not exist")
    );
}

#[test]
fn import_accepts_export_output() {
    let [from, to] = [(); 2].map(|()| Cluster::start(1, &[]));
    run(&from, "namespace create shop");
    for line in [
        "queue create 1e3",
        "queue create null",
        "sub create null true",
        "sub delete null default",
    ] {
        run(&from, &format!("{line} --namespace shop"));
    }
    run_all(
        &from,
        &[
            "namespace update shop --max-subscriptions 1 --max-queues 1",
            "queue create dead",
        ],
    );
    run_all(
        &from,
        &[
            "queue create work --forward parked=dead",
            "queue delete dead",
        ],
    );
    let exported = run(&from, "export");
    assert!(
        exported
            .stderr
            .contains("omitted the rule from default/work/default to dead")
    );
    let import = |text: &str, flags: &[&str]| {
        to.command(&[&["import", "-"], flags].concat())
            .stdin(text.as_bytes())
            .run()
    };
    import(&exported.stdout, &[]).ok();
    assert_eq!(run(&to, "export").stdout, exported.stdout);

    let queues = |lines: &str| format!("namespaces:\n  big:\n    queues:\n{lines}");
    let rule = "      a: {subscriptions: {default: {forward: {parked: gone}}}}\n";
    import(&queues(rule), &[]).fails(
        1,
        &["gone, which is neither in the file nor in the cluster"],
    );
    assert!(
        !run(&to, "namespace list").stdout.contains("big"),
        "nothing was changed"
    );
    let aliases: String = (0..21_000)
        .map(|nth| format!("      q{nth}: *usual\n"))
        .collect();
    let head = "      bare:\n      first: &usual {ttl: 1h, subscriptions: {default: {order: key, max-attempts: 5}}}\n";
    assert!(
        import(&queues(&(head.to_owned() + &aliases)), &["--dry-run"])
            .ok()
            .stdout
            .ends_with("21003 changes to make\n")
    );
    import("namespaces: {}\n---\nusers: {}\n", &[]).fails(2, &["single YAML document"]);
}

#[test]
fn bad_input_files_are_diagnosed_and_print_config_masks_passwords() {
    let mut cluster = Cluster::prepare(1, &["--first-token-file", "misspelt.token"]);
    let packed = cluster.file("backup.gz", b"\x1f\x8b\x08\x00");
    cluster
        .quorate(&["backup", "verify", &packed])
        .fails(1, &["compressed with gzip"]);
    let printed = run(
        &cluster,
        "serve --otlp-endpoint http://user:SECRET@127.0.0.1:1 --print-config",
    )
    .stdout;
    assert!(printed.contains("http://***@127.0.0.1:1"), "{printed}");
    cluster.node(0).start();
    let is_logged = || {
        cluster.nodes()[0]
            .log_tail()
            .contains("nobody can log in")
            .then_some(())
    };
    crate::harness::poll_until(
        "the missing file is logged",
        crate::harness::s(30),
        is_logged,
    );
}
