//! Checks that every subcommand's help has examples, and runs them.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::Signal;

use crate::fixture;
use crate::harness::ports::free_addr;
use crate::harness::{
    Cluster, Command, Page, Postgres, QUORATE, Running, pages, poll_until, ports, runtime, s,
};
use crate::shards::with_shard_on;

/// The narrowest terminal in common use.
const WIDTH: usize = 80;
/// How many polls to wait before interrupting a command that prints nothing and never exits.
const QUIET_POLLS: u32 = 100;
/// The help pages whose examples mention specific message positions or lease tokens. A recreated
/// queue never reuses positions or tokens, so each of these pages needs a new cluster.
const POSITION_PAGES: [&str; 6] = [
    "quorate parked move",
    "quorate transact",
    "quorate delayed",
    "quorate delayed cancel",
    "quorate delayed reschedule",
    "quorate sub seek",
];
/// This help page's examples need a cluster that has lost its majority.
const RECOVER_PAGE: &str = "quorate cluster recover apply";
const MOVE_PAGE: &str = "quorate shard move";
const UNPIN_PAGE: &str = "quorate shard unpin";
/// This help page's examples split shards, which needs every node to be up.
const REBALANCE_PAGE: &str = "quorate cluster rebalance";
const SPLIT_PAGE: &str = "quorate shard split";
const REFOUND_PAGE: &str = "quorate shard refound";
const TRANSACTIONS_PAGE: &str = "quorate transactions";
/// This help page's examples run a benchmark. It would time out on the shared cluster, where other
/// examples leave extra shards and a stopped node behind.
const BENCH_PAGE: &str = "quorate bench pipeline";
/// These commands query every member, so they run before the examples that remove one.
const NEED_ALL_MEMBERS: [&str; 5] = [
    "quorate debug",
    "quorate cluster version",
    "quorate cluster upgrade",
    "quorate cluster compact",
    "quorate cluster scrub",
];

#[test]
fn every_help_page_has_examples_and_lists_command_options_before_global_options() {
    for page in pages() {
        let name = page.name();
        let examples = page.examples();
        assert!(
            (2..=4).contains(&examples.len()),
            "{name}: 2 to 4 examples, and not {examples:?}"
        );
        let own = |example: &&String| example.contains(&name) || page.verb.is_empty();
        assert!(
            examples.iter().filter(own).count() >= 1,
            "{name}: an example of its own: {examples:?}"
        );
        let wide: Vec<&str> = page
            .example_lines()
            .filter(|line| line.starts_with("    ") && line.chars().count() > WIDTH)
            .collect();
        assert!(
            wide.is_empty(),
            "{name}: what is to be copied must not be wrapped: {wide:?}"
        );
        let undescribed = page
            .text
            .lines()
            .zip(page.text.lines().skip(1))
            .find(|(line, next)| {
                line.trim_start().starts_with('-')
                    && line.starts_with("  ")
                    && !next.starts_with("          ")
                    && !line.contains("   ")
                    && !next.starts_with("  -")
                    && !next.trim().is_empty()
            });
        assert!(
            undescribed.is_none(),
            "{name}: every option says what it is for: {undescribed:?}"
        );
        if let Some(connection) = page.text.find("\nConnection and output:\n") {
            let options = page
                .text
                .find("\nOptions:\n")
                .expect("options of its own, --help at least");
            assert!(options < connection, "{name}: its own options stand first");
            assert!(
                !page.text[options..connection].contains("--endpoint"),
                "{name}"
            );
            assert!(
                page.text[connection..].contains("--timeout <DURATION>"),
                "{name}"
            );
        }
    }
}

/// The examples refer to the fixture, which is reset for each page.
#[test]
#[ignore = "full tier: slow"]
fn every_help_example_runs() {
    let mut pages = pages();
    // The `kv delete` page runs first, because its example relies on key versions starting at 1.
    // The page that removes a member runs last.
    let turn = |page: &Page| match page.name().as_str() {
        "quorate kv delete" => 0,
        name if NEED_ALL_MEMBERS.iter().any(|verb| name.starts_with(verb)) => 1,
        "quorate cluster remove" => 3,
        _ => 2,
    };
    pages.sort_by_key(turn);
    let apart = |page: &&Page| {
        let name = page.name();
        let needs_own = [
            RECOVER_PAGE,
            MOVE_PAGE,
            UNPIN_PAGE,
            REBALANCE_PAGE,
            SPLIT_PAGE,
            REFOUND_PAGE,
            BENCH_PAGE,
            TRANSACTIONS_PAGE,
        ]
        .contains(&name.as_str());
        POSITION_PAGES.contains(&name.as_str()) || needs_own || is_about_users(&name)
    };
    let (apart, together): (Vec<&Page>, Vec<&Page>) = pages.iter().partition(apart);
    let mut wrong: Vec<String> = {
        let mut sandbox = Sandbox::new(Cluster::start(3, &[]));
        together
            .into_iter()
            .flat_map(|page| sandbox.run(page))
            .collect()
    };
    wrong.extend(
        apart
            .into_iter()
            .flat_map(|page| Sandbox::new(cluster_for(page)).run(page)),
    );
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn cluster_for(page: &Page) -> Cluster {
    match page.name().as_str() {
        MOVE_PAGE | UNPIN_PAGE | SPLIT_PAGE => with_shard_on(1, [0, 1, 2]),
        REFOUND_PAGE => with_shard_on(3, [3, 4, 5]),
        TRANSACTIONS_PAGE => cluster_with_open_kafka_transaction(),
        _ => Cluster::start(3, &[]),
    }
}

/// Starts a cluster in which a Kafka producer has died in the middle of a transaction.
fn cluster_with_open_kafka_transaction() -> Cluster {
    let kafka = free_addr();
    let cluster = Cluster::start(1, &["--kafka-addr", &kafka]);
    let mut producer = std::process::Command::new("kcat")
        .args(["-P", "-b", &kafka, "-t", "invoices"])
        .args(["-X", "transactional.id=billing-1"])
        .args(["-X", "transaction.timeout.ms=600000"])
        .stdin(Stdio::piped())
        .spawn()
        .expect("this test needs kcat");
    // kcat reads in blocks, and commits when its input ends.
    let input = producer.stdin.as_mut().expect("a pipe");
    input
        .write_all("invoice\n".repeat(1000).as_bytes())
        .expect("a running producer");
    poll_until("an open transaction", s(60), || {
        let listed = cluster.quorate(&["transactions"]).stdout;
        listed.contains("billing-1").then_some(())
    });
    producer
        .kill()
        .and_then(|()| producer.wait())
        .expect("its end");
    cluster
}

/// Whether this help page is about users. Such pages must be kept apart: creating the first user
/// turns on authentication, which would break the other pages' examples.
fn is_about_users(page: &str) -> bool {
    let verb = page.split(' ').nth(1);
    verb.is_some_and(|verb| ["user", "token", "grant", "whoami", "can", "login"].contains(&verb))
}

/// The environment for the examples: a cluster, a home directory, and a `PATH` with `quorate`.
struct Sandbox {
    cluster: Cluster,
    dir: PathBuf,
    path: String,
    /// Set only while the examples of an `outbox` help page run.
    database: Option<Postgres>,
}

impl Sandbox {
    fn new(cluster: Cluster) -> Self {
        let dir = cluster.dir().join("home");
        let bin = cluster.dir().join("bin");
        for below in [
            ".local/share/bash-completion/completions",
            ".zfunc",
            ".config/fish/completions",
        ] {
            fs::create_dir_all(dir.join(below)).expect("a directory that shells have");
        }
        fs::create_dir_all(&bin).expect("a directory for the command");
        std::os::unix::fs::symlink(QUORATE, bin.join("quorate")).expect("a link to the command");
        if Command::of("sh", "", &["-c", "command -v man"]).run().code != 0 {
            std::os::unix::fs::symlink("/bin/cat", bin.join("man"))
                .expect("a stand-in for a program that is not here");
        }
        let lines =
            "{\"customer\":\"anna\",\"id\":\"o-1\"}\n{\"customer\":\"bert\",\"id\":\"o-2\"}\n";
        fs::write(dir.join("orders.jsonl"), lines).expect("a file of orders");
        let definitions = r#"{"queues":[{"name":"mail","durable":true}],
            "policies":[{"name":"limits","pattern":"^mail$","definition":{"max-length":10}}]}"#;
        fs::write(dir.join("definitions.json"), definitions).expect("a file");
        fs::write(
            dir.join("quorate.toml"),
            "name = \"n1\"\nheartbeat = \"50ms\"\n",
        )
        .expect("a file of settings");
        let path = format!(
            "{}:{}",
            bin.display(),
            std::env::var("PATH").unwrap_or_default()
        );
        Self {
            cluster,
            dir,
            path,
            database: None,
        }
    }

    /// Runs a page's examples in order and returns the failures.
    fn run(&mut self, page: &Page) -> Vec<String> {
        if page.name() == RECOVER_PAGE {
            [0, 2]
                .into_iter()
                .for_each(|index| self.cluster.kill(index));
        }
        if [RECOVER_PAGE, TRANSACTIONS_PAGE].contains(&page.name().as_str()) {
            return page
                .examples()
                .iter()
                .filter_map(|example| self.run_example(example).err())
                .collect();
        }
        if page.name() == REFOUND_PAGE {
            (3..6).for_each(|index| self.cluster.kill(index));
            // Retry, because the command is rejected until the cluster has noticed that the shard
            // is lost.
            for example in page.examples() {
                poll_until(&example, s(60), || self.run_example(&example).ok());
            }
            return Vec::new();
        }
        let runtime = runtime();
        let client = self.cluster.client(s(30));
        let empty = page
            .examples()
            .iter()
            .any(|example| example.starts_with("quorate queue create"));
        let held = runtime.block_on(async {
            if empty {
                fixture::delete_all_data(&client).await;
                return None;
            }
            fixture::reset(&client).await;
            match page.name().as_str() {
                "quorate transact" => Some(fixture::lease_first_message(&client).await),
                _ => None,
            }
        });
        if page.name().starts_with("quorate namespace") {
            runtime.block_on(fixture::reset_namespaces(
                &client,
                &page.examples().concat(),
            ));
        }
        if page.name() == "quorate workflow list" {
            runtime.block_on(fixture::add_parked_run(&client));
        }
        if page.name().starts_with("quorate workflow") {
            runtime.block_on(fixture::add_runs(&client));
        }
        if page.name().starts_with("quorate outbox") {
            self.database = Some(Postgres::start());
            self.run_example("quorate outbox init --postgres \"$DATABASE_URL\"")
                .expect("the tables");
        }
        if page.name() == "quorate inspect" {
            let stopped = "quorate cluster backup - | quorate cluster restore - --data-dir stopped";
            self.run_example(stopped).expect("a data directory");
        }
        if page.name() == "quorate amqp policies" {
            self.run_example("quorate amqp import definitions.json")
                .expect("a policy");
        }
        if page.name() == "quorate cluster convert" {
            crate::storage::convert::unpack_old_cluster("stopped", &self.dir);
        }
        if is_about_users(&page.name()) {
            runtime.block_on(fixture::create_users(
                &self.cluster.endpoints(),
                &self.dir,
                &page.examples().concat(),
            ));
        }
        let failed = |example: &String| self.run_example(example).err();
        let wrong = page
            .examples()
            .iter()
            .filter_map(failed)
            .map(|why| format!("{}: {why}", page.name()))
            .collect();
        drop(held);
        self.database.take().into_iter().for_each(Postgres::stop);
        wrong
    }

    fn run_example(&self, line: &str) -> Result<(), String> {
        let serves = ["quorate dev", "quorate serve"]
            .iter()
            .any(|verb| line.starts_with(verb));
        let line = if serves {
            self.rewrite_with_free_ports(line)
        } else {
            line.to_owned()
        };
        let follows = ["--follow", "--watch", "outbox run", "quorate push"]
            .iter()
            .any(|flag| line.contains(flag));
        let endless = follows || serves && !line.contains("--print-config");
        // `exec` makes signals reach the command instead of its shell.
        let script = if endless {
            format!("exec {line}")
        } else {
            line.clone()
        };
        let database = self
            .database
            .as_ref()
            .map(Postgres::address)
            .unwrap_or_default();
        let command = Command::of("sh", &self.cluster.endpoints(), &["-e", "-c", &script])
            .env("PATH", Path::new(&self.path))
            .env("HOME", &self.dir)
            .env("XDG_CONFIG_HOME", &self.dir.join(".config"))
            .env("QUORATE_CLIENT_ADDR", Path::new(&free_addr()))
            .env("QUORATE_HTTP_ADDR", Path::new(&free_addr()))
            .env("DATABASE_URL", Path::new(&database))
            .env("HOOK_URL", Path::new(&format!("http://{}", free_addr())))
            .current_dir(&self.dir);
        let started = command.start();
        if endless {
            interrupt_after_output(&started, serves);
        }
        let ended = started.wait();
        match ended.code {
            0 if !ended.stdout.is_empty() || line.contains('>') || follows => Ok(()),
            0 => Err(format!("{line}: it says nothing")),
            code => Err(format!(
                "{line}: ended with {code}: {}{}",
                ended.stdout, ended.stderr
            )),
        }
    }

    /// Rewrites a server command to listen on free ports and to join this cluster.
    fn rewrite_with_free_ports(&self, line: &str) -> String {
        let line = line.replace(
            "--join 127.0.0.1:7401",
            &format!("--join {}", self.cluster.nodes()[0].peer_addr),
        );
        if line.contains("--port-base") {
            return line;
        }
        if line.starts_with("quorate dev") {
            return format!("{line} --port-base {}", ports::free_range(30));
        }
        let mut line = line;
        for port in ["7400", "7401", "7402", "7430", "7431", "7432"] {
            let free = ports::free().to_string();
            line = line.replace(&format!("127.0.0.1:{port}"), &format!("127.0.0.1:{free}"));
            if port == "7401" && line.contains("--bootstrap") && !line.contains("--peer-addr") {
                line += &format!(" --peer-addr 127.0.0.1:{free}"); // the default port may be in use
            }
        }
        line
    }
}

/// Interrupts a server once it is ready. Any other command is interrupted once it prints something
/// or has been quiet for a while.
fn interrupt_after_output(running: &Running, serves: bool) {
    let mut polls = 0;
    poll_until("something to interrupt", s(60), || {
        polls += 1;
        let output = running.output();
        let ready = if serves {
            output.contains("ready")
        } else {
            !output.is_empty() || polls > QUIET_POLLS
        };
        ready.then_some(())
    });
    running.signal(Signal::INT);
}
