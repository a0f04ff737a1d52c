//! Starts, stops and restarts one `quorate serve` process, keeping its data directory.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::{QUORATE, command::Output, poll_until, ports, s};

/// A node of a cluster under test. Its process is killed on drop.
pub struct Node {
    /// The node's name.
    pub name: String,
    /// `host:port` of the client API.
    pub client_addr: String,
    /// `host:port` of the peer API.
    pub peer_addr: String,
    /// `host:port` of the HTTP API and health probes.
    pub http_addr: String,
    /// The data directory.
    pub data_dir: PathBuf,
    flags: Vec<String>,
    env: Vec<(String, String)>,
    /// The words of the command line that precede `serve`.
    program: Vec<String>,
    stdout: PathBuf,
    stderr: PathBuf,
    child: Option<Child>,
}

impl Node {
    /// Creates a node with its files under `dir`, without starting it.
    pub fn new(name: &str, dir: &Path) -> Self {
        let addr = || format!("127.0.0.1:{}", ports::free());
        Self {
            name: name.to_owned(),
            client_addr: addr(),
            peer_addr: addr(),
            http_addr: addr(),
            data_dir: dir.join(name),
            flags: Vec::new(),
            env: Vec::new(),
            program: vec![QUORATE.into()],
            stdout: dir.join(format!("{name}.out")),
            stderr: dir.join(format!("{name}.err")),
            child: None,
        }
    }

    /// Assigns new addresses, effective at the next start.
    pub fn relocate(&mut self) {
        let addr = || format!("127.0.0.1:{}", ports::free());
        self.client_addr = addr();
        self.peer_addr = addr();
        self.http_addr = addr();
    }

    /// Replaces the extra flags for `serve`.
    pub fn set_flags(&mut self, flags: Vec<String>) {
        self.flags = flags;
    }

    /// Limits the process's data memory (`RLIMIT_DATA`), effective at the next start.
    pub fn limit_data(&mut self, bytes: u64) {
        self.set_program(&[
            "sh",
            "-c",
            &format!("ulimit -d {}; exec \"$0\" \"$@\"", bytes / 1024),
            QUORATE,
        ]);
    }

    /// Sets the command line before `serve`, effective at the next start.
    pub fn set_program(&mut self, words: &[&str]) {
        self.program = words.iter().map(|&word| word.to_owned()).collect();
    }

    /// The extra flags for `serve`.
    pub fn flags(&self) -> &[String] {
        &self.flags
    }

    /// Sets extra environment variables, in addition to those inherited from the test.
    pub fn set_env(&mut self, env: Vec<(String, String)>) {
        self.env = env;
    }

    /// Starts the process and does not wait.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let stdout = File::create(&self.stdout).expect("a file for standard output");
        let stderr = File::options()
            .create(true)
            .append(true)
            .open(&self.stderr)
            .expect("a file for the log");
        let mut command = Command::new(&self.program[0]);
        command.args(&self.program[1..]);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        command.args([
            "serve",
            "--name",
            &self.name,
            "--client-addr",
            &self.client_addr,
        ]);
        command
            .args([
                "--peer-addr",
                &self.peer_addr,
                "--http-addr",
                &self.http_addr,
            ])
            .arg("--data-dir")
            .arg(&self.data_dir)
            .args(&self.flags);
        command.envs(self.env.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(stdout).stderr(stderr);
        self.child = Some(command.spawn().expect("the node's process starts"));
    }

    /// Waits for the node's ready line. Panics if the process exits first.
    pub fn wait_ready(&mut self) {
        let started = poll_until(&format!("the ready line of {}", self.name), s(60), || {
            if let Some(status) = self.child().try_wait().expect("a child can be waited for") {
                return Some(Err(status));
            }
            self.has_printed("ready").then_some(Ok(()))
        });
        if let Err(status) = started {
            panic!(
                "{} ended while it started ({status}):\n{}",
                self.name,
                self.log_tail()
            );
        }
    }

    /// Whether a line of standard output starts with `beginning`.
    pub fn has_printed(&self, beginning: &str) -> bool {
        let output = fs::read_to_string(&self.stdout).unwrap_or_default();
        output.ends_with('\n') && output.lines().any(|line| line.starts_with(beginning))
    }

    /// Starts a node that is expected to fail at startup, and waits for it to exit.
    pub fn start_expecting_exit(&mut self) -> Output {
        let before = self.log_bytes();
        self.start();
        self.wait_exit_since(before, s(30))
    }

    /// Waits for a running node to exit on its own.
    pub fn wait_exit(&mut self, within: Duration) -> Output {
        self.wait_exit_since(0, within)
    }

    /// Waits for the process to exit. Returns its output, with the log from byte offset `before`.
    fn wait_exit_since(&mut self, before: u64, within: Duration) -> Output {
        let what = format!("the end of {}", self.name);
        let status = poll_until(&what, within, || {
            self.child().try_wait().expect("a child can be waited for")
        });
        self.child = None;
        let log = fs::read(&self.stderr).unwrap_or_default();
        let since = log
            .get(usize::try_from(before).expect("a length in memory")..)
            .unwrap_or_default();
        let stdout = fs::read_to_string(&self.stdout).unwrap_or_default();
        let stdout = stdout
            .lines()
            .filter(|line| !line.starts_with("ready "))
            .collect();
        Output::of_node(
            &self.name,
            status.code().unwrap_or(-1),
            stdout,
            String::from_utf8_lossy(since).into_owned(),
        )
    }

    /// Sends SIGKILL without waiting.
    pub fn send_kill(&self) {
        self.signal(Signal::KILL);
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        self.send_kill();
        self.reap();
    }

    /// Sends SIGTERM, waits for the graceful shutdown and returns the exit code.
    pub fn stop(&mut self) -> i32 {
        self.signal(Signal::TERM);
        let what = format!("the orderly end of {}", self.name);
        let status = poll_until(&what, s(20), || {
            self.child().try_wait().expect("a child can be waited for")
        });
        self.child = None;
        status.code().unwrap_or(-1)
    }

    /// Waits for a process that was sent SIGKILL.
    pub fn reap(&mut self) {
        let mut child = self.child.take().expect("it runs");
        child.wait().expect("a child can be waited for");
    }

    /// Sends SIGSTOP, which leaves the process alive but unresponsive.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
        // Wait until the process has stopped. A signal takes effect only when one thread is
        // scheduled to handle it, and until then the other threads still respond.
        let child = WaitId::Pid(Pid::from_child(self.child.as_ref().expect("it runs")));
        let stands = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(child, stands).expect("a child can be waited for");
    }

    /// Sends SIGCONT.
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends an HTTP GET request and returns the status and body.
    pub fn get(&self, route: &str) -> (u16, String) {
        self.get_with(route, &[])
    }

    /// Like [`Self::get`], with extra headers.
    pub fn get_with(&self, route: &str, headers: &[(&str, &str)]) -> (u16, String) {
        let headers: String = headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}\r\n"))
            .collect();
        let mut connection = TcpStream::connect(&self.http_addr).expect("it listens");
        connection.set_read_timeout(Some(s(10))).expect("a socket");
        let request =
            format!("GET {route} HTTP/1.1\r\nhost: node\r\n{headers}connection: close\r\n\r\n");
        connection.write_all(request.as_bytes()).expect("it reads");
        let mut answer = String::new();
        connection.read_to_string(&mut answer).expect("an answer");
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok())
            .expect("a status");
        (status, body.to_owned())
    }

    /// Sends SIGHUP.
    pub fn send_sighup(&self) {
        self.signal(Signal::HUP);
    }

    /// Whether the process is running.
    pub fn is_running(&mut self) -> bool {
        self.child
            .as_mut()
            .is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// The process id. Panics if the node has not been started.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("it runs").id()
    }

    /// The size of the node's log output in bytes.
    pub fn log_bytes(&self) -> u64 {
        fs::metadata(&self.stderr).map_or(0, |meta| meta.len())
    }

    /// The last lines of the node's log output.
    pub fn log_tail(&self) -> String {
        let log = fs::read(&self.stderr).unwrap_or_default();
        let text = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    fn child(&mut self) -> &mut Child {
        self.child.as_mut().expect("it was started")
    }

    fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("it runs");
        kill_process(Pid::from_child(child), signal).expect("a signal reaches the node");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill(); // it may have exited already
            let _ = child.wait();
        }
        if std::thread::panicking() {
            eprintln!("--- the log of {}\n{}", self.name, self.log_tail());
        }
    }
}
