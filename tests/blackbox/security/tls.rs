//! Tests TLS authentication and certificate rotation under load.

use std::fs;
use std::io::{ErrorKind, Read as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::harness::curl::Curl;
use crate::harness::pages::{command_blocks, create_bin_dir};
use crate::harness::root;
use crate::harness::{Cluster, Command, Node, Output, poll_until, ports, s};

/// Three nodes that require certificates from clients and peers.
struct Secured {
    cluster: Cluster,
    dir: PathBuf,
}

/// Runs `quorate tls`.
fn run_tls_command(dir: &Path, args: &[&str]) {
    let dir = dir.to_str().expect("a path in UTF-8");
    Command::new("", &[&["tls"], args, &["--dir", dir]].concat())
        .run()
        .ok();
}

impl Secured {
    fn start() -> Self {
        Self::start_with(&[])
    }

    fn start_with(more: &[&str]) -> Self {
        let mut cluster = Cluster::prepare(3, more);
        let dir = cluster.dir().join("tls");
        run_tls_command(&dir, &["init"]);
        run_tls_command(&dir, &["issue", "app", "--client"]);
        // Keep the nodes' trusted CAs in a separate file, which the rotation test extends.
        fs::copy(dir.join("ca.crt"), dir.join("trusted.crt")).expect("a copy");
        let names: Vec<String> = cluster
            .nodes()
            .iter()
            .map(|node| node.name.clone())
            .collect();
        for (index, name) in names.iter().enumerate() {
            run_tls_command(&dir, &["issue", name]);
            let flags = [cluster.nodes()[index].flags(), &tls_flags(&dir, name)].concat();
            cluster.node(index).set_flags(flags);
            cluster.node(index).start();
        }
        (0..names.len()).for_each(|index| cluster.node(index).wait_ready());
        Self { cluster, dir }
    }

    /// Finds a follower. Polls, because a node is listed as unreachable until its first TLS
    /// handshake completes.
    fn follower(&self) -> &Node {
        poll_until("a follower", s(30), || {
            let status = self
                .quorate(&["cluster", "status", "-o", "json"])
                .ok()
                .lines();
            let name = &status.iter().find(|node| node["role"] == "follower")?["name"];
            self.cluster.nodes().iter().find(|node| name == &node.name)
        })
    }

    fn endpoints(&self) -> String {
        self.cluster.endpoints().replace("http://", "https://")
    }

    /// A command that trusts the CA certificate `trusted` and presents the client certificate
    /// `own`.
    fn command(&self, trusted: &str, own: Option<&str>, args: &[&str]) -> Command {
        let file = |name: String| self.dir.join(name);
        let command = Command::new(&self.endpoints(), args)
            .env("QUORATE_CA_CERT", &file(format!("{trusted}.crt")));
        match own {
            None => command,
            Some(own) => command
                .env("QUORATE_CLIENT_CERT", &file(format!("{own}.crt")))
                .env("QUORATE_CLIENT_KEY", &file(format!("{own}.key"))),
        }
    }

    fn quorate(&self, args: &[&str]) -> Output {
        self.command("ca", Some("app"), args).run()
    }

    fn member_count(&self) -> usize {
        self.quorate(&["cluster", "status", "-o", "json"])
            .ok()
            .lines()
            .len()
    }
}

fn tls_flags(dir: &Path, name: &str) -> Vec<String> {
    let file = |name: String| dir.join(name).to_str().expect("a path in UTF-8").to_owned();
    let cert = file(format!("{name}.crt"));
    let key = file(format!("{name}.key"));
    let trusted = file("trusted.crt".into());
    [
        "--tls-cert",
        &cert,
        "--tls-key",
        &key,
        "--tls-peer-ca",
        &trusted,
        "--tls-client-ca",
        &trusted,
    ]
    .map(str::to_owned)
    .to_vec()
}

/// Health probes and Prometheus have no client certificate. While certificates are required and no
/// users exist yet, such callers see node metrics but no queue metrics.
#[test]
fn metrics_hide_queue_names_from_clients_without_a_certificate() {
    assert_eq!(
        Command::of("sh", "", &["-c", "command -v curl"]).run().code,
        0,
        "this test needs curl"
    );
    let secured = Secured::start();
    secured.quorate(&["queue", "create", "secret"]).ok();
    let ca = secured.dir.join("ca.crt");
    for node in secured.cluster.nodes() {
        let address = format!("https://{}/metrics", node.http_addr);
        let ca = ca.to_str().expect("a path in UTF-8");
        let page = Command::of("curl", "", &["--silent", "--cacert", ca, &address])
            .run()
            .ok()
            .stdout;
        assert!(
            page.contains("quorate_ready") && !page.contains("secret"),
            "{page}"
        );
    }
}

#[test]
fn clients_and_peers_need_a_certificate_signed_by_the_cluster_ca() {
    let secured = Secured::start();
    secured.quorate(&["queue", "create", "q"]).ok();
    secured.quorate(&["publish", "q", "hello"]).ok();
    assert_eq!(
        secured
            .quorate(&["receive", "q", "--count", "1", "--body"])
            .ok()
            .stdout,
        "hello\n"
    );

    let ask = ["queue", "list", "--timeout", "2s"];
    // The detailed error depends on which side closes the connection first.
    secured
        .command("ca", None, &ask)
        .run()
        .fails(4, &["is unreachable"]);
    let others = secured.dir.join("others");
    run_tls_command(&others, &["init"]);
    run_tls_command(&others, &["issue", "app", "--client"]);
    secured
        .command("ca", Some("others/app"), &ask)
        .run()
        .fails(4, &["is unreachable"]);
    secured
        .command("others/ca", Some("app"), &ask)
        .run()
        .fails(4, &["an untrusted certificate authority"]);
    Command::new(&secured.cluster.endpoints(), &ask)
        .run()
        .fails(4, &["what to do:"]);

    // A node cannot join without a certificate, or with one from another CA.
    let seeds: Vec<String> = secured
        .cluster
        .nodes()
        .iter()
        .map(|node| node.peer_addr.clone())
        .collect();
    let join = vec!["--join".to_owned(), seeds.join(",")];
    run_tls_command(&others, &["issue", "n4"]);
    fs::copy(others.join("ca.crt"), others.join("trusted.crt")).expect("a copy");
    for more in [Vec::new(), tls_flags(&others, "n4")] {
        let mut stranger = Node::new("n4", &others);
        stranger.set_flags([join.clone(), more].concat());
        stranger.start();
        std::thread::sleep(s(3));
        assert!(!stranger.has_printed("ready"), "it is a member");
        assert_eq!(secured.member_count(), 3);
    }
    // A client certificate is not enough to join, even if the cluster's CA issued it. The node
    // fails before it contacts any peer.
    let mut stranger = Node::new("n4", &others);
    stranger.set_flags([join.clone(), tls_flags(&secured.dir, "app")].concat());
    stranger.start_expecting_exit().fails(
        2,
        &["does not identify this node", "quorate://CLUSTER/node/n4"],
    );
    run_tls_command(&secured.dir, &["issue", "n4"]);
    let mut fourth = Node::new("n4", &others);
    fourth.set_flags([join, tls_flags(&secured.dir, "n4")].concat());
    fourth.start();
    fourth.wait_ready();
    poll_until("the fourth node", s(30), || {
        let status = secured.quorate(&["cluster", "status"]).ok().stdout;
        status.contains("without replicas: n4").then_some(())
    });
}

#[test]
fn client_certificate_authenticates_the_user_named_in_the_certificate() {
    let secured = Secured::start();
    run_tls_command(&secured.dir, &["issue", "other", "--client"]);
    let token = secured.dir.join("ada.token");
    let to = token.to_str().expect("a path in UTF-8");
    secured
        .quorate(&[
            "user", "create", "ada", "--admin", "--token", "t", "--to", to,
        ])
        .ok();
    let whoami = || secured.quorate(&["whoami"]);
    whoami().fails(1, &["UNAUTHENTICATED"]);
    for line in [
        &["user", "create", "app"][..],
        &["grant", "add", "app", "manage", "app-*"],
    ] {
        secured
            .command("ca", Some("app"), line)
            .env("QUORATE_TOKEN_FILE", &token)
            .run()
            .ok();
    }
    assert!(
        whoami()
            .ok()
            .stdout
            .starts_with("app, authenticated with a client certificate")
    );
    secured.quorate(&["queue", "create", "app-1"]).ok();
    secured
        .quorate(&["queue", "create", "other"])
        .fails(1, &["PERMISSION_DENIED"]);
    secured
        .command("ca", Some("other"), &["whoami"])
        .run()
        .fails(1, &["UNAUTHENTICATED"]);
}

#[test]
fn request_forwarded_by_a_follower_runs_as_the_client_certificates_user() {
    // Nothing listens at the advertised address, so a redirect leads nowhere.
    let secured = Secured::start_with(&[
        "--advertise-client-addr",
        &format!("127.0.0.1:{}", ports::free()),
    ]);
    run_tls_command(&secured.dir, &["issue", "other", "--client"]);
    let follower = secured.follower();
    let endpoint = format!("https://{}", follower.client_addr);
    let run = |own, line: &str| {
        let args: Vec<&str> = line.split(' ').chain(["--endpoint", &endpoint]).collect();
        secured.command("ca", Some(own), &args).run()
    };
    let token = secured.dir.join("ada.token").display().to_string();
    run(
        "app",
        &format!("user create ada --admin --token t --to {token}"),
    )
    .ok();
    run("app", &format!("user create app --token-file {token}")).ok();
    run(
        "app",
        &format!("grant add app manage app-* --token-file {token}"),
    )
    .ok();
    assert!(
        run("app", "whoami")
            .ok()
            .stdout
            .starts_with("app, authenticated with a client certificate")
    );
    run("app", "queue create app-1").ok();
    run("app", "queue create other").fails(1, &["PERMISSION_DENIED"]);
    run("other", "queue create app-2").fails(1, &["UNAUTHENTICATED"]);
    let audit = run("app", &format!("audit -o json --token-file {token}"))
        .ok()
        .lines();
    assert!(
        audit
            .iter()
            .any(|record| record["subject"] == "app-1" && record["user"] == "app"),
        "{audit:?}"
    );
}

#[test]
fn http_api_authenticates_by_client_certificate_through_a_follower() {
    let secured = Secured::start();
    let follower = secured.follower();
    let file = |name: &str| secured.dir.join(name).display().to_string();
    let anyone =
        Curl::new(&format!("https://{}", follower.http_addr)).with(&["--cacert", &file("ca.crt")]);
    let app = anyone.with(&["--cert", &file("app.crt"), "--key", &file("app.key")]);
    anyone
        .call("GET /v1/queues", "")
        .fails(401, "client certificate");
    let grants = r#""grants":[{"namespace":"*","pattern":"*","permissions":["admin"]}]"#;
    app.ok(
        "PUT /v1/users/app",
        format!(r#"{{"password":"long enough",{grants}}}"#),
    );
    assert_eq!(app.get("/v1/session")["authenticated_by"], "certificate");
    anyone
        .with(&["-u", "app:long enough"])
        .call("GET /v1/queues", "")
        .fails(401, "client certificate");
    assert!(
        app.with(&["-u", "app:long enough"])
            .call("POST /v1/session", "")
            .head
            .contains("; secure")
    );
}

#[test]
fn stalled_tls_handshakes_are_evicted_instead_of_blocking_new_clients() {
    let secured = Secured::start();
    let addr = secured.cluster.nodes()[0].client_addr.clone();
    let silent: Vec<TcpStream> = (0..300)
        .map(|_| TcpStream::connect(&addr).expect("a connection"))
        .collect();
    let endpoint = format!("https://{addr}");
    secured
        .quorate(&[
            "cluster",
            "status",
            "--timeout",
            "3s",
            "--endpoint",
            &endpoint,
        ])
        .ok();
    // The oldest connection is closed long before its five-second timeout.
    silent[0].set_read_timeout(Some(s(2))).expect("a timeout");
    let is_closed = match (&silent[0]).read(&mut [0]) {
        Ok(read) => read == 0,
        Err(e) => e.kind() == ErrorKind::ConnectionReset,
    };
    assert!(is_closed, "more than 256 are under way");
}

/// Every port closes a connection that has not completed its handshake after 5 s.
#[test]
fn tls_handshake_times_out() {
    let secured = Secured::start();
    let node = &secured.cluster.nodes()[0];
    let begun = Instant::now();
    let silent: Vec<TcpStream> = [&node.client_addr, &node.peer_addr, &node.http_addr]
        .map(|addr| TcpStream::connect(addr.as_str()).expect("it listens"))
        .into();
    for mut connection in silent {
        connection.set_read_timeout(Some(s(60))).expect("a timeout");
        let ended = connection.read(&mut [0; 8]);
        assert!(
            ended.as_ref().map_or_else(
                |e| e.kind() != std::io::ErrorKind::WouldBlock,
                |read| *read == 0
            ),
            "{ended:?}"
        );
        assert!(
            begun.elapsed() > s(4),
            "closed before the handshake timeout"
        );
    }
}

/// Replaces all node certificates with ones from a new CA while a benchmark publishes.
#[test]
fn certificate_rotation_fails_no_requests() {
    let secured = Secured::start();
    let bench = [
        "bench",
        "publish",
        "--producers",
        "4",
        "--rate",
        "500",
        "--seconds",
        "8",
        "-o",
        "json",
    ];
    let load = secured.command("ca", Some("app"), &bench).start();
    let next = secured.dir.join("next");
    run_tls_command(&next, &["init"]);
    run_tls_command(&next, &["issue", "app", "--client"]);
    let both = ["ca.crt", "next/ca.crt"]
        .map(|name| fs::read(secured.dir.join(name)).expect("a certificate"));
    fs::write(secured.dir.join("trusted.crt"), both.concat()).expect("written");
    std::thread::sleep(Duration::from_millis(1500));
    for name in ["n1", "n2", "n3"] {
        run_tls_command(&next, &["issue", name]);
        for kind in ["key", "crt"] {
            let file = format!("{name}.{kind}");
            fs::rename(next.join(&file), secured.dir.join(&file)).expect("replaced");
        }
    }
    // A client that trusts only the new CA can reach all three nodes.
    let status = ["cluster", "status", "-o", "json", "--timeout", "2s"];
    poll_until("the new certificates", s(20), || {
        let seen = secured.command("next/ca", Some("next/app"), &status).run();
        let members = if seen.code == 0 {
            seen.lines()
        } else {
            Vec::new()
        };
        (members
            .iter()
            .filter(|line| line["role"] != "unreachable")
            .count()
            == 3)
            .then_some(())
    });
    let report = load.wait().ok().json();
    assert_eq!(
        (report["errors"].as_u64(), report["verified"].as_bool()),
        (Some(0), Some(true)),
        "{report}"
    );
}

#[test]
fn listening_on_a_public_address_without_tls_requires_the_insecure_flag() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::new("n1", dir.path());
    node.client_addr = node.client_addr.replace("127.0.0.1", "0.0.0.0");
    let alone = vec!["--bootstrap".to_owned(), format!("n1={}", node.peer_addr)];
    node.set_flags(alone.clone());
    node.start_expecting_exit().fails(
        2,
        &["without TLS and authentication", "--tls-cert", "--insecure"],
    );
    node.set_flags([alone, vec!["--insecure".to_owned()]].concat());
    node.start();
    node.wait_ready();
}

#[test]
fn documented_security_commands_work() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let path = format!(
        "{}:{}",
        create_bin_dir(scratch.path()).display(),
        std::env::var("PATH").unwrap_or_default()
    );
    let page = fs::read_to_string(root().join("docs/security.md")).expect("the page");
    let (page, _) = page
        .split_once("\n## Users\n")
        .expect("that has a test of its own");
    let commands: Vec<String> = command_blocks(page)
        .into_iter()
        .map(|block| block.commands)
        .collect();
    let [makes, serves, asks] = &commands[..] else {
        panic!("three blocks: {commands:?}")
    };
    let run = |line: &str| {
        let command = Command::of("sh", "", &["-e", "-c", line]).current_dir(scratch.path());
        command.env("PATH", Path::new(&path)).timeout(s(120))
    };
    run(makes).run().ok();
    let port = ports::free_range(3);
    let own = |more: u16| format!("127.0.0.1:{}", port + more);
    let client = own(0);
    let peer = own(1);
    let http = own(2);
    let serves = serves.replace("127.0.0.1:7401", &peer);
    let _node = run(&format!(
        "exec {serves} --client-addr {client} --peer-addr {peer} --http-addr {http}"
    ))
    .start();
    let asks = asks.replace("localhost:7400", &format!("localhost:{port}"));
    let listed = poll_until("an answer", s(60), || {
        Some(run(&asks).run()).filter(|answer| answer.code == 0)
    });
    assert!(listed.stdout.contains("safe"), "{}", listed.stdout);
}
