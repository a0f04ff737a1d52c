//! Runs clusters of real node processes on local ports.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use chart::until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::host_faults::Machine;

/// The time for nodes to start and elect a leader, even on a busy host.
const START_MAX: Duration = Duration::from_secs(30);

/// Nodes that are scraped as one job.
pub struct Cluster {
    /// The binary for the nodes and for CLI commands.
    pub program: PathBuf,
    /// The environment variables of CLI commands.
    pub variables: Vec<(String, String)>,
    /// The nodes, named `n1`, `n2` and so on.
    pub nodes: Vec<Node>,
}

/// One node of a [`Cluster`].
pub struct Node {
    /// Controls the node's clock and disk faults.
    pub machine: Machine,
    /// The port that serves its metrics.
    pub http_port: u16,
    client_port: u16,
    /// The data directory.
    dir: PathBuf,
    log: PathBuf,
    arguments: Vec<String>,
    running: Mutex<Option<Child>>,
}

impl Cluster {
    /// Configures `count` nodes without starting them. `dir` is shared with other clusters.
    pub fn prepare(dir: &Path, name: &str, program: &Path, count: usize, options: &[&str]) -> Self {
        let ports: Vec<[u16; 3]> = (0..count)
            .map(|_| [free_port(), free_port(), free_port()])
            .collect();
        let members = ports
            .iter()
            .enumerate()
            .map(|(index, [_, peer, _])| format!("n{}={}", index + 1, local_addr(*peer)));
        let members = members.collect::<Vec<_>>().join(",");
        let nodes = ports
            .iter()
            .enumerate()
            .map(|(index, [client, peer, http])| {
                let node = format!("n{}", index + 1);
                let own = format!("{name}-n{}", index + 1);
                let dir = dir.join(&own);
                let arguments = [
                    &[
                        "serve",
                        "--name",
                        &node,
                        "--data-dir",
                        dir.to_str().expect("a path in UTF-8"),
                    ][..],
                    &[
                        "--client-addr",
                        &local_addr(*client),
                        "--peer-addr",
                        &local_addr(*peer),
                        "--http-addr",
                        &local_addr(*http),
                    ],
                    &["--bootstrap", &members],
                    options,
                ];
                Node {
                    machine: Machine::new(dir.parent().expect("the directory of all"), &own),
                    http_port: *http,
                    client_port: *client,
                    arguments: arguments.concat().into_iter().map(str::to_owned).collect(),
                    log: dir.with_file_name("logs").join(&own),
                    dir,
                    running: Mutex::default(),
                }
            });
        let nodes: Vec<Node> = nodes.collect();
        let endpoints = nodes
            .iter()
            .map(|node| format!("http://{}", local_addr(node.client_port)));
        let endpoints = endpoints.collect::<Vec<_>>().join(",");
        let variables = vec![("QUORATE_ENDPOINT".to_owned(), endpoints)];
        Self {
            program: program.to_owned(),
            variables,
            nodes,
        }
    }

    /// Starts the nodes with these indices, and waits for a leader.
    pub async fn start(&self, indices: &[usize]) {
        indices
            .iter()
            .for_each(|index| self.nodes[*index].start(&self.program, &[]));
        self.retry_until_success("health").await;
    }

    /// Repeats a command until it succeeds.
    pub async fn retry_until_success(&self, line: &str) {
        let done = async || {
            self.command(line)
                .status()
                .await
                .expect("a process")
                .success()
                .then_some(())
        };
        until(line, START_MAX, done).await;
    }

    /// Checks each node's metrics for duplicate series, which Prometheus 2.42 does not report.
    pub async fn assert_no_duplicate_series(&self) {
        for node in &self.nodes {
            // Wait until the node is a member: just after a restart it has few metrics.
            let is_member = |page: &String| page.contains(r#"quorate_ready{check="member"} 1"#);
            let metrics = async || {
                get(node.http_port, "/metrics")
                    .await
                    .into_iter()
                    .find(is_member)
            };
            let page = until("the metrics of a member", START_MAX, metrics).await;
            let mut seen = BTreeSet::new();
            for line in page.lines().filter(|line| !line.starts_with('#')) {
                let (series, _) = line.rsplit_once(' ').expect("a series and its value");
                assert!(seen.insert(series), "{series} is there twice");
            }
            assert!(seen.len() > 100, "the figures are there: {page}");
        }
    }

    /// Runs a CLI command and asserts that it succeeds. Arguments cannot contain spaces.
    pub async fn quorate(&self, line: &str) {
        let output = self.command(line).output().await.expect("a process");
        assert!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    /// Starts a CLI command, which is killed when its handle is dropped.
    pub fn spawn(&self, line: &str) -> Child {
        self.command(line).spawn().expect("a process")
    }

    /// Builds a CLI command without starting it.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(line.split_whitespace())
            .envs(self.variables.iter().cloned());
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }
}

impl Node {
    /// Starts this node with the given binary and extra options.
    pub fn start(&self, program: &Path, options: &[&str]) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log)
            .expect("a log");
        let mut command = Command::new(program);
        command
            .args(&self.arguments)
            .args(options)
            .envs(self.machine.variables())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log);
        *self.running.lock().expect("nobody panicked") = Some(command.spawn().expect("a process"));
    }

    /// Kills the node's process.
    pub async fn kill(&self) {
        let running = self.running.lock().expect("nobody panicked").take();
        running.expect("it runs").kill().await.expect("it ends");
    }

    /// Deletes the node's data. It must be stopped.
    pub fn delete_data(&self) {
        fs::remove_dir_all(&self.dir).expect("its directory is removed");
    }

    /// Reads the value of one of the node's metrics.
    pub async fn metric(&self, name: &str) -> Option<f64> {
        let page = get(self.http_port, "/metrics").await.ok()?;
        let line = page
            .lines()
            .find(|line| line.split('{').next() == Some(name))?;
        line.rsplit(' ').next()?.parse().ok()
    }
}

/// Sends an HTTP GET to a local port, and returns the response body.
pub async fn get(port: u16, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream
        .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
        .await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer
        .split_once("\r\n\r\n")
        .map(|(_, body)| body.to_owned())
        .unwrap_or_default())
}

fn local_addr(port: u16) -> String {
    format!("{}:{port}", Ipv4Addr::LOCALHOST)
}

/// An unused port below the ephemeral range, so that a stopped node still finds it free when it
/// restarts.
pub fn free_port() -> u16 {
    static NEXT_OFFSET: AtomicU16 = AtomicU16::new(0);
    let first = 10_000 + u16::try_from(std::process::id() % 200).expect("less than 200") * 100;
    loop {
        let port = first + NEXT_OFFSET.fetch_add(1, Ordering::Relaxed);
        if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok() {
            return port;
        }
    }
}
