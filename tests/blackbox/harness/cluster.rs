//! A cluster of real `quorate serve` processes in a temporary directory.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_client::{Client, Role};
use serde_json::Value;
use tempfile::TempDir;

use super::{Command, Node, Output, poll_until, runtime, s};

/// A cluster under test. The field order matters: dropping the cluster must kill the nodes before
/// it removes their directory.
pub struct Cluster {
    nodes: Vec<Node>,
    dir: TempDir,
    /// The namespace for CLI commands, if not the default.
    namespace: Option<String>,
}

/// One line of `cluster status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The node's name.
    pub name: String,
    /// The shard's id.
    pub shard: u64,
    /// The member id assigned by the cluster.
    pub id: u64,
    /// `leader`, `follower`, `learner`, `candidate` or `unreachable`.
    pub role: String,
    /// The replica's Raft term.
    pub term: u64,
    /// The last index of the replica's log.
    pub last: u64,
    /// The applied index.
    pub applied: u64,
    /// Index and digest of the state.
    pub digest: String,
}

impl Cluster {
    /// Starts a cluster of `count` new nodes with these extra flags, and waits for a leader.
    pub fn start(count: usize, flags: &[&str]) -> Self {
        Self::prepare(count, flags).start_all_nodes()
    }

    fn start_all_nodes(mut self) -> Self {
        let cluster = &mut self;
        for node in &mut cluster.nodes {
            node.start();
        }
        for node in &mut cluster.nodes {
            node.wait_ready();
        }
        cluster.leader();
        self
    }

    /// Creates the nodes `n1`, `n2`, … and assigns their addresses, without starting them.
    pub fn prepare(count: usize, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let nodes = (1..=count)
            .map(|i| Node::new(&format!("n{i}"), dir.path()))
            .collect();
        let mut cluster = Self {
            nodes,
            dir,
            namespace: None,
        };
        cluster.set_flags(flags);
        cluster
    }

    /// Gives every node these flags and a bootstrap list of the current addresses, effective at its
    /// next start.
    pub fn set_flags(&mut self, flags: &[&str]) {
        let members: Vec<String> = self
            .nodes
            .iter()
            .map(|n| format!("{}={}", n.name, n.peer_addr))
            .collect();
        for node in &mut self.nodes {
            let bootstrap = ["--bootstrap".to_owned(), members.join(",")];
            node.set_flags(
                bootstrap
                    .into_iter()
                    .chain(flags.iter().map(|&f| f.to_owned()))
                    .collect(),
            );
        }
    }

    /// Adds a node that is configured to join, without starting it. Returns its index.
    pub fn add(&mut self, name: &str) -> usize {
        let mut node = Node::new(name, self.dir.path());
        let seeds: Vec<String> = self.nodes.iter().map(|n| n.peer_addr.clone()).collect();
        node.set_flags(vec!["--join".into(), seeds.join(",")]);
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Drops a node that is no longer a member. Its process must have exited.
    pub fn forget(&mut self, index: usize) -> Node {
        self.nodes.remove(index)
    }

    /// A temporary directory that is removed with the cluster.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Writes a file in the cluster's directory and returns its path.
    pub fn file(&self, name: &str, contents: impl AsRef<[u8]>) -> String {
        let path = self.dir.path().join(name);
        fs::write(&path, contents).expect("a file is written");
        path.to_str().expect("a path in UTF-8").to_owned()
    }

    /// The nodes.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// One node.
    pub fn node(&mut self, index: usize) -> &mut Node {
        &mut self.nodes[index]
    }

    /// The client endpoints of all nodes, separated by commas.
    pub fn endpoints(&self) -> String {
        let all: Vec<String> = self
            .nodes
            .iter()
            .map(|n| format!("http://{}", n.client_addr))
            .collect();
        all.join(",")
    }

    /// A client for the cluster with the given call timeout.
    pub fn client(&self, timeout: Duration) -> Client {
        let endpoints = self
            .nodes
            .iter()
            .map(|n| format!("http://{}", n.client_addr));
        Client::builder()
            .endpoints(endpoints)
            .timeout(timeout)
            .build()
            .expect("a client")
    }

    /// A `quorate` command with all nodes as its endpoints.
    pub fn command(&self, args: &[&str]) -> Command {
        let command = Command::new(&self.endpoints(), args);
        self.namespace.iter().fold(command, |command, name| {
            command.env("QUORATE_NAMESPACE", Path::new(name))
        })
    }

    /// Makes later commands and any new [`Load`](super::Load) use this namespace.
    pub fn use_namespace(&mut self, name: &str) {
        self.namespace = Some(name.into());
    }

    /// The namespace that commands use. See [`Self::use_namespace`].
    pub fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or("default")
    }

    /// Runs a command to completion.
    pub fn quorate(&self, args: &[&str]) -> Output {
        self.command(args).run()
    }

    /// Runs a command that must succeed, and returns its one line of JSON.
    #[track_caller]
    pub fn json(&self, args: &[&str]) -> Value {
        self.quorate(&[args, &["-o", "json"]].concat()).ok().json()
    }

    /// One numeric field of `quorate stat`.
    #[track_caller]
    pub fn stat(&self, queue: &str, figure: &str) -> u64 {
        self.json(&["stat", queue])[figure]
            .as_u64()
            .unwrap_or_else(|| panic!("stat has no {figure}"))
    }

    /// The status of every replica, as reported by `cluster status`.
    pub fn status(&self) -> Vec<Replica> {
        let text = |line: &Value, key: &str| line[key].as_str().unwrap_or_default().to_owned();
        let number = |line: &Value, key: &str| line[key].as_u64().unwrap_or_default();
        let replica = |line: &Value| Replica {
            name: text(line, "name"),
            shard: number(line, "shard"),
            id: number(line, "id"),
            role: text(line, "role"),
            term: number(line, "term"),
            last: number(line, "last"),
            applied: number(line, "applied"),
            digest: text(line, "digest"),
        };
        // Retry until the command succeeds. On a busy machine a member may answer too late once,
        // and the command then reports a lost quorum.
        let ask = || {
            Some(self.quorate(&["cluster", "status", "-o", "json"]))
                .filter(|status| status.code == 0)
        };
        poll_until("a status with a quorum", s(60), ask)
            .lines()
            .iter()
            .map(replica)
            .collect()
    }

    /// The name and purged log index of each reachable member. `cluster status` does not show this
    /// index.
    pub fn purged_indexes(&self) -> Vec<(String, u64)> {
        let client = self.client(s(10));
        let status = runtime()
            .block_on(async { client.cluster().status().await.expect("a member answers") });
        let there = status
            .into_iter()
            .filter(|replica| replica.role != Role::Unreachable);
        there
            .map(|replica| (replica.name, replica.purged))
            .collect()
    }

    /// The status of one member.
    pub fn replica(&self, index: usize) -> Replica {
        let found = self
            .status()
            .into_iter()
            .find(|r| r.name == self.nodes[index].name);
        found.expect("every member is listed")
    }

    /// The index of the leader. Waits for any election to finish.
    pub fn leader(&self) -> usize {
        poll_until("one leader", s(30), || {
            let status = self.quorate(&["cluster", "status", "-o", "json", "--timeout", "5s"]);
            let lines = if status.code == 0 {
                status.lines()
            } else {
                Vec::new()
            };
            let terms: Vec<u64> = lines
                .iter()
                .filter_map(|line| line["term"].as_u64())
                .collect();
            let newest = terms.into_iter().max()?;
            // A node that was cut off may still believe that it leads an older term.
            let leads =
                |line: &&Value| line["role"] == "leader" && line["term"].as_u64() == Some(newest);
            let name = lines.iter().find(leads)?["name"].as_str()?;
            self.nodes.iter().position(|node| node.name == name)
        })
    }

    /// The index of a node that is not the leader.
    pub fn follower(&self) -> usize {
        let leader = self.leader();
        (0..self.nodes.len())
            .find(|index| *index != leader)
            .expect("more than one node")
    }

    /// Kills one node with SIGKILL.
    pub fn kill(&mut self, index: usize) {
        self.nodes[index].kill();
    }

    /// Sends SIGKILL to all nodes before waiting for any of them.
    pub fn kill_all(&mut self) {
        self.nodes.iter().for_each(Node::send_kill);
        self.nodes.iter_mut().for_each(Node::reap);
    }

    /// Kills all nodes and deletes their data directories.
    pub fn destroy(&mut self) {
        self.kill_all();
        self.nodes
            .iter()
            .for_each(|node| std::fs::remove_dir_all(&node.data_dir).expect("it is removed"));
    }

    /// Starts all nodes, and waits until each of them votes.
    pub fn start_all(&mut self) {
        self.nodes.iter_mut().for_each(Node::start);
        self.nodes.iter_mut().for_each(Node::wait_ready);
        poll_until("a vote for every node", s(60), || {
            let voters = self
                .status()
                .into_iter()
                .filter(|one| ["leader", "follower"].contains(&one.role.as_str()));
            (voters.count() == self.nodes.len()).then_some(())
        });
    }

    /// The path of `name` in the cluster's directory.
    pub fn path(&self, name: &str) -> String {
        self.dir().join(name).display().to_string()
    }

    /// Starts a stopped node and waits until it is ready.
    pub fn restart(&mut self, index: usize) {
        self.nodes[index].start();
        self.nodes[index].wait_ready();
    }

    /// Waits until every member is reachable and has applied the same index. Then asserts that the
    /// digests match, which means the states are identical (P10).
    pub fn await_convergence(&self) -> Vec<Replica> {
        let mut seen = Vec::new();
        let what = "all members at the same index";
        let status = poll_until(what, s(60), || {
            seen = self.status();
            let first = |r: &Replica| {
                seen.iter()
                    .find(|other| other.shard == r.shard)
                    .expect("itself")
            };
            let last = |r: &Replica| {
                seen.iter()
                    .filter(|other| other.shard == r.shard)
                    .map(|other| other.last)
                    .max()
            };
            let index = |r: &Replica| r.digest.split(':').next().map(str::to_owned);
            let there = |r: &Replica| {
                r.role != "unreachable" && Some(r.applied) == last(r) && index(r) == index(first(r))
            };
            let count = |shard| seen.iter().filter(|r| r.shard == shard).count();
            let is_whole = match seen.iter().any(|r| r.shard != 0) {
                true => seen
                    .iter()
                    .all(|r| count(r.shard) >= self.nodes.len().min(3)),
                false => seen.len() == self.nodes.len(),
            };
            (is_whole && seen.iter().all(there)).then(|| seen.clone())
        });
        for replica in &status {
            assert!(
                replica
                    .digest
                    .split_once(':')
                    .is_some_and(|(_, hex)| !hex.is_empty()),
                "a digest: {status:#?}"
            );
            let is_same =
                |other: &Replica| other.shard != replica.shard || other.digest == replica.digest;
            assert!(
                status.iter().all(is_same),
                "P10: the same index, other states: {status:#?}"
            );
        }
        status
    }
}
