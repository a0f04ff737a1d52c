//! Manages a `quorate dev` process.

use std::path::Path;

use rustix::process::Signal;

use super::{Command, Output, Running, ports, s, until};

/// Distance between the ports of two nodes of `dev`.
const PORTS_PER_NODE: u16 = 10;

/// A whole cluster in one process. It ends when this is dropped.
pub struct Dev {
    running: Running,
    /// The nodes' client APIs, as its ready line tells them.
    pub endpoints: String,
}

impl Dev {
    /// Starts `dev` with these flags on ports that are free, with its temporary files below `scratch`, and
    /// waits for its ready line.
    pub fn start(nodes: u16, flags: &[&str], scratch: &Path) -> Self {
        let port_base = ports::free_row(nodes * PORTS_PER_NODE).to_string();
        let nodes = nodes.to_string();
        let own = ["dev", "--nodes", &nodes, "--port-base", &port_base];
        let command = Command::new("", &[&own[..], flags].concat())
            .env("TMPDIR", scratch)
            .timeout(s(600));
        let mut running = command.start();
        let line = until("the ready line of dev", s(60), || {
            assert!(running.is_running(), "dev ended before it was ready");
            running
                .said()
                .lines()
                .find(|line| line.starts_with("ready "))
                .map(str::to_owned)
        });
        let endpoints = line.trim_start_matches("ready ").to_owned();
        Self { running, endpoints }
    }

    /// Runs a command against it.
    pub fn quorate(&self, args: &[&str]) -> Output {
        Command::new(&self.endpoints, args).run()
    }

    /// The address of the console, as it prints it.
    pub fn console(&self) -> String {
        let address = |line: &str| {
            line.strip_prefix("console and HTTP API at ")
                .map(str::to_owned)
        };
        until("the console's address", s(10), || {
            self.running.complained().lines().find_map(address)
        })
    }

    /// Its standard output so far.
    pub fn said(&self) -> String {
        self.running.said()
    }

    /// Ctrl-C, and what it left.
    pub fn interrupt(self) -> Output {
        self.running.signal(Signal::INT);
        self.running.wait()
    }
}
