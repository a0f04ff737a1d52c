//! Runs moto, a mock S3 server, on loopback.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use super::{Command, Running, poll_until, ports, python, s};

/// A mock S3 server with the bucket `backups`. It is killed on drop.
pub struct S3 {
    _server: Running,
    endpoint: String,
}

fn python_command(args: &[&str]) -> Command {
    static PYTHON: LazyLock<PathBuf> =
        LazyLock::new(|| python::ensure_venv("tests/blackbox/harness/s3.txt", "s3-python"));
    Command::of(PYTHON.to_str().expect("a path in UTF-8"), "", args)
        .env("no_proxy", Path::new("127.0.0.1"))
}

impl S3 {
    /// Starts the server and waits until it answers.
    pub fn start() -> Self {
        let port = ports::free();
        let server = python_command(&[
            "-m",
            "moto.server",
            "-H",
            "127.0.0.1",
            "-p",
            &port.to_string(),
        ])
        .start();
        poll_until("moto listens", s(120), || {
            TcpStream::connect(("127.0.0.1", port)).ok()
        });
        let s3 = Self {
            _server: server,
            endpoint: format!("http://127.0.0.1:{port}"),
        };
        s3.request("PUT");
        s3
    }

    /// The environment variables that point a process at this server.
    pub fn env(&self) -> Vec<(String, String)> {
        Self::env_for(&self.endpoint)
    }

    /// The environment variables that point a process at any S3 endpoint.
    pub fn env_for(endpoint: &str) -> Vec<(String, String)> {
        let all = [
            ("AWS_ENDPOINT", endpoint),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("NO_PROXY", "127.0.0.1"),
        ];
        all.map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into()
    }

    /// The keys in the bucket, in order.
    pub fn keys(&self) -> Vec<String> {
        self.request("GET")
            .split("<Key>")
            .skip(1)
            .filter_map(|rest| Some(rest.split_once('<')?.0.to_owned()))
            .collect()
    }

    fn request(&self, method: &str) -> String {
        let program = "import sys, urllib.request as u; print(u.urlopen(u.Request(sys.argv[1], method=sys.argv[2])).read())";
        python_command(&["-c", program, &format!("{}/backups", self.endpoint), method])
            .run()
            .ok()
            .stdout
    }
}
