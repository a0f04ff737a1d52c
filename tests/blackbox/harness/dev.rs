//! Manages a `quorate dev` process.

use std::path::Path;

use rustix::process::Signal;

use super::{Command, Output, Running, poll_until, ports, s};

/// Distance between the ports of two nodes of `dev`.
const PORTS_PER_NODE: u16 = 10;

/// A whole cluster in one process, which is killed on drop.
pub struct Dev {
    running: Running,
    /// The client endpoints from the ready line.
    pub endpoints: String,
}

impl Dev {
    /// Starts `dev` on free ports with its temporary files under `scratch`, and waits for the ready
    /// line.
    pub fn start(nodes: u16, flags: &[&str], scratch: &Path) -> Self {
        let port_base = ports::free_range(nodes * PORTS_PER_NODE).to_string();
        let nodes = nodes.to_string();
        let own = ["dev", "--nodes", &nodes, "--port-base", &port_base];
        let command = Command::new("", &[&own[..], flags].concat())
            .env("TMPDIR", scratch)
            .timeout(s(600));
        let mut running = command.start();
        let line = poll_until("the ready line of dev", s(60), || {
            assert!(running.is_running(), "dev ended before it was ready");
            running
                .output()
                .lines()
                .find(|line| line.starts_with("ready "))
                .map(str::to_owned)
        });
        let endpoints = line.trim_start_matches("ready ").to_owned();
        Self { running, endpoints }
    }

    /// Runs a command against this cluster.
    pub fn quorate(&self, args: &[&str]) -> Output {
        Command::new(&self.endpoints, args).run()
    }

    /// The console address that `dev` printed.
    pub fn console(&self) -> String {
        let address = |line: &str| {
            line.strip_prefix("console and HTTP API at ")
                .map(str::to_owned)
        };
        poll_until("the console's address", s(10), || {
            self.running.error_output().lines().find_map(address)
        })
    }

    /// The process's standard output so far.
    pub fn output(&self) -> String {
        self.running.output()
    }

    /// Sends SIGINT and returns the output.
    pub fn interrupt(self) -> Output {
        self.running.signal(Signal::INT);
        self.running.wait()
    }
}
