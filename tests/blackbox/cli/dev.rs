//! Tests `quorate dev`, and how a build identifies itself.

use std::net::TcpStream;

use rustix::process::Signal;
use serde_json::json;

use crate::harness::curl::Curl;
use crate::harness::network::{Network, address};
use crate::harness::{Command, Dev, Running, poll_until, ports, s};

fn curl(url: &str) -> String {
    Command::of("curl", "", &["-sSf", "--noproxy", "*", url])
        .run()
        .ok()
        .stdout
}

#[test]
fn version_flag_and_metrics_report_the_same_git_commit_and_format_versions() {
    let commit = env!("QUORATE_BUILD_COMMIT");
    let formats = format!("1-{}", quorate_machine::FORMAT_VERSION);
    let version = Command::new("", &["--version"]).run().ok().stdout;
    assert_eq!(
        version,
        format!(
            "quorate {} (commit {commit}, formats {formats})\n",
            env!("CARGO_PKG_VERSION")
        )
    );
    let scratch = tempfile::tempdir().unwrap();
    let dev = Dev::start(1, &["--ephemeral"], scratch.path());
    let metrics = curl(&format!("{}metrics", dev.console()));
    assert!(
        metrics.contains(&format!("commit=\"{commit}\",formats=\"{formats}\"}} 1")),
        "{metrics}"
    );
}

#[test]
fn dev_and_bench_warn_about_an_unoptimised_build() {
    let scratch = tempfile::tempdir().unwrap();
    let dev = Dev::start(1, &["--ephemeral"], scratch.path());
    let bench = dev.quorate(&[
        "bench",
        "publish",
        "--rate",
        "50",
        "--seconds",
        "1",
        "--warmup",
        "100ms",
    ]);
    for output in [bench, dev.interrupt()] {
        assert_eq!(
            output.ok().stderr.contains("not optimised"),
            cfg!(debug_assertions)
        );
    }
}

#[test]
fn dev_server_needs_authentication_or_the_insecure_flag_to_listen_beyond_loopback() {
    // Use an unusable data directory as a safeguard. Even if the address check were missing, the
    // node would then fail before it listened on a public address.
    for ip in ["0.0.0.0", "::", "[::]"] {
        let dev = Command::new("", &["dev", "--data-dir", "/dev/null/data", "--listen", ip]);
        dev.run()
            .fails(2, &["refusing to listen", "--secure", "--insecure"]);
    }
}

#[test]
fn dev_server_keeps_its_data_when_restarted_on_another_listen_address() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().to_str().unwrap();
    let amqp = ports::free().to_string();
    let ca = format!("--ca-cert={dir}/tls/ca.crt");
    let token = format!("--token-file={dir}/admin.token");
    for (ip, action) in [("127.0.0.1", "create"), ("127.0.0.2", "show")] {
        let dev = Dev::start(
            1,
            &[
                "--secure",
                "--data-dir",
                dir,
                "--amqp",
                &amqp,
                "--listen",
                ip,
            ],
            scratch.path(),
        );
        assert!(dev.endpoints.contains(ip) && dev.console().contains(ip));
        dev.quorate(&["queue", action, "orders", &ca, &token]).ok();
        TcpStream::connect(format!("{ip}:{amqp}")).unwrap();
        dev.interrupt().ok();
    }
}

#[test]
#[ignore = "full tier: needs root"]
fn dev_server_listening_on_all_addresses_exposes_client_ports_but_not_the_peer_port() {
    Network::run(|_| {
        let scratch = tempfile::tempdir().unwrap();
        let dev = Dev::start(
            3,
            &[
                "--ephemeral",
                "--listen",
                "0.0.0.0",
                "--insecure",
                "--http-hosts",
                "broker",
            ],
            scratch.path(),
        );
        let host = address(crate::harness::network::CLIENTS);
        Command::new(
            &dev.endpoints.replace("127.0.0.1", &host),
            &["queue", "create", "orders"],
        )
        .run()
        .ok();
        assert!(
            curl(&format!(
                "{}v1/queues",
                dev.console().replace("127.0.0.1", &host)
            ))
            .contains("orders")
        );
        let port: u16 = dev.endpoints.rsplit(':').next().unwrap().parse().unwrap();
        assert!(TcpStream::connect((host, port + 1)).is_err());
        let api = Curl::new(&dev.console());
        let statuses = ["Host: broker", "Host: other"]
            .map(|host| api.header(host).call("GET v1/queues", "").status);
        assert_eq!(statuses, [200, 403]);
        assert!(
            dev.interrupt()
                .stderr
                .contains("listening on 0.0.0.0 without TLS")
        );
    });
}

#[test]
fn dev_cluster_warns_if_restarted_with_fewer_nodes() {
    let scratch = tempfile::tempdir().unwrap();
    let flags = ["--data-dir", scratch.path().to_str().unwrap()];
    let first = Dev::start(3, &flags, scratch.path());
    first.quorate(&["queue", "create", "orders"]).ok();
    let stderr = first.interrupt().ok().stderr;
    assert!(
        !stderr.contains("is down") && !stderr.contains("holds 3 nodes"),
        "{stderr}"
    );
    assert!(
        Dev::start(1, &["--ephemeral", flags[0], flags[1]], scratch.path())
            .interrupt()
            .stderr
            .contains("is not used")
    );
    let port = ports::free_range(10).to_string();
    let alone = Command::new(
        "",
        &[
            "dev",
            "--nodes",
            "1",
            "--port-base",
            &port,
            flags[0],
            flags[1],
        ],
    )
    .start();
    poll_until("the warning", s(30), || {
        alone.error_output().contains("holds 3 nodes").then_some(())
    });
}

#[test]
fn dev_and_serve_report_a_data_directory_of_the_other_command() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().to_str().unwrap();
    let node = scratch.path().join("n1");
    Dev::start(1, &["--data-dir", dir], scratch.path())
        .interrupt()
        .ok();
    let dev = Command::new(
        "",
        &[
            "dev",
            "--port-base",
            "0",
            "--data-dir",
            node.to_str().unwrap(),
        ],
    );
    dev.run().fails(2, &["single node", "quorate serve"]);
    assert!(!node.join("n1").exists());

    let base = ports::free_range(3);
    let [client, peer, http] = [0, 1, 2].map(|nth| format!("127.0.0.1:{}", base + nth));
    let addresses = [
        "--client-addr",
        &client,
        "--peer-addr",
        &peer,
        "--http-addr",
        &http,
    ];
    let own = [
        "serve",
        "--name",
        "n1",
        "--data-dir",
        dir,
        "--bootstrap",
        &format!("n1={peer}"),
    ];
    let serve = Command::new("", &[&own[..], &addresses].concat()).start();
    poll_until("the warning", s(30), || {
        serve
            .error_output()
            .contains("run `quorate dev` instead")
            .then_some(())
    });
}

#[test]
fn secure_dev_server_tells_the_user_about_its_admin_token_file() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("my data");
    let flags = ["--secure", "--data-dir", dir.to_str().unwrap()];
    let output = Dev::start(1, &flags, scratch.path())
        .interrupt()
        .ok()
        .stdout;
    assert!(
        output.contains(&format!("QUORATE_TOKEN_FILE='{}/admin.token'", flags[2])),
        "{output}"
    );
    std::fs::remove_file(dir.join("admin.token")).unwrap();
    let again = Command::new(
        "",
        &[&["dev", "--nodes", "1", "--port-base", "0"], &flags[..]].concat(),
    );
    again.run().fails(1, &["already has users", "admin.token"]);
}

#[test]
fn ephemeral_dev_cluster_runs_three_nodes_and_cleans_up() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(3, &["--ephemeral"], scratch.path());
    assert_eq!(dev.endpoints.split(',').count(), 3, "{}", dev.endpoints);
    dev.quorate(&["queue", "create", "q"]).ok();
    dev.quorate(&["publish", "q", "hello"]).ok();
    assert_eq!(
        dev.quorate(&["receive", "q", "--count", "1", "--body"])
            .ok()
            .stdout,
        "hello\n"
    );
    assert_eq!(
        dev.quorate(&["cluster", "status", "-o", "json"])
            .ok()
            .lines()
            .len(),
        3
    );
    let left = || {
        std::fs::read_dir(scratch.path())
            .expect("a directory")
            .count()
    };
    assert_eq!(left(), 1, "its data is there while it runs");
    dev.interrupt().ok();
    assert_eq!(left(), 0, "and gone when it has ended");
}

/// Concurrent clusters with `--port-base 0` get distinct ports, and keep their data when the ports
/// change.
#[test]
fn concurrent_dev_clusters_choose_distinct_ports() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let start = |dir: &str| {
        let args = ["dev", "--port-base", "0", "--data-dir", dir];
        Command::new("", &args)
            .current_dir(scratch.path())
            .timeout(s(600))
            .start()
    };
    let ready = |running: &Running| {
        let output = poll_until("the ready line of dev", s(60), || {
            let output = running.output();
            output
                .contains("health and metrics at 127.0.0.1:")
                .then_some(output)
        });
        output
            .lines()
            .next()
            .and_then(|line| line.strip_prefix("ready "))
            .expect("the endpoints")
            .to_owned()
    };
    let both = [start("a"), start("b")];
    let endpoints = [ready(&both[0]), ready(&both[1])];
    for (endpoints, queue) in endpoints.iter().zip(["first", "second"]) {
        assert_eq!(endpoints.split(',').count(), 3, "{endpoints}");
        Command::new(endpoints, &["queue", "create", queue])
            .run()
            .ok();
    }
    for running in both {
        running.signal(Signal::INT);
        running.wait().ok();
    }
    let again = start("a");
    let listed = Command::new(&ready(&again), &["queue", "list", "-o", "json"])
        .run()
        .ok()
        .lines();
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0]["name"], json!("first"));
}

#[test]
fn dev_cluster_keeps_data_across_restarts() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let data = scratch.path().join("data");
    let flags = ["--data-dir", data.to_str().expect("a path in UTF-8")];
    let dev = Dev::start(1, &flags, scratch.path());
    dev.quorate(&["queue", "create", "q"]).ok();
    dev.quorate(&["publish", "q", "kept"]).ok();
    dev.interrupt().ok();
    let dev = Dev::start(1, &flags, scratch.path());
    assert_eq!(
        dev.quorate(&["receive", "q", "--count", "1", "--body"])
            .ok()
            .stdout,
        "kept\n"
    );
    dev.interrupt().ok();
}
