//! Calls the HTTP API with curl.

use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::Value;

/// A node's HTTP API, with the curl options that every call gets.
#[derive(Clone)]
pub struct Curl {
    base: String,
    options: Vec<String>,
}

/// A response. The status is 0 if there was none.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// The status line and headers, in lower case.
    pub head: String,
    pub body: String,
}

impl Curl {
    /// `address` is `host:port`, or a URL.
    pub fn new(address: &str) -> Self {
        let scheme = if address.contains("://") {
            ""
        } else {
            "http://"
        };
        Self {
            base: format!("{scheme}{address}"),
            options: Vec::new(),
        }
    }

    pub fn with(&self, options: &[&str]) -> Self {
        let options = self
            .options
            .iter()
            .cloned()
            .chain(options.iter().map(|it| (*it).to_owned()));
        Self {
            base: self.base.clone(),
            options: options.collect(),
        }
    }

    pub fn header(&self, header: &str) -> Self {
        self.with(&["-H", header])
    }

    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base)
    }

    /// `request` is a method and a path, such as `GET /v1/queues`. An empty body is not sent.
    pub fn call(&self, request: &str, body: impl AsRef<[u8]>) -> Reply {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let body = body.as_ref();
        let mut curl = Command::new("curl");
        curl.args([
            "-sig",
            "--noproxy",
            "*",
            "-m",
            "60",
            "-H",
            "Expect:",
            "-X",
            method,
        ])
        .args(&self.options);
        if !body.is_empty() {
            curl.args(["--data-binary", "@-"]);
        }
        let mut child = curl
            .arg(self.url(path))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("curl");
        child
            .stdin
            .take()
            .expect("a pipe")
            .write_all(body)
            .expect("curl reads the body");
        let output = child.wait_with_output().expect("curl ends");
        let text = String::from_utf8_lossy(&output.stdout);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok());
        let status = status.filter(|_| output.status.success()).unwrap_or(0);
        Reply {
            status,
            head: head.to_lowercase(),
            body: body.into(),
        }
    }

    /// The JSON body of a request that has to succeed; `null` if it has none.
    #[track_caller]
    pub fn ok(&self, request: &str, body: impl AsRef<[u8]>) -> Value {
        let reply = self.call(request, body);
        assert!((200..300).contains(&reply.status), "{request}: {reply:?}");
        reply.json()
    }

    #[track_caller]
    pub fn get(&self, path: &str) -> Value {
        self.ok(&format!("GET {path}"), "")
    }

    /// Posts each body with its headers, 32 at a time. Returns the response bodies in the order of
    /// the requests.
    pub fn post_all(
        &self,
        path: &str,
        requests: impl Iterator<Item = (Vec<String>, String)>,
    ) -> Vec<Value> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let output = |nth: usize| dir.path().join(nth.to_string());
        let section = |(nth, (headers, body)): (usize, (Vec<String>, String))| {
            let headers: String = headers
                .iter()
                .map(|header| format!("header = {header:?}\n"))
                .collect();
            format!(
                "url = {:?}\n{headers}data = {body:?}\nnoproxy = *\noutput = {:?}\n",
                self.url(path),
                output(nth)
            )
        };
        let sections: Vec<String> = requests.enumerate().map(section).collect();
        let config = dir.path().join("config");
        std::fs::write(&config, sections.join("next\n")).expect("a file");
        let mut curl = Command::new("curl");
        let ran = curl
            .args([
                "-s",
                "-Z",
                "--parallel-immediate",
                "--parallel-max",
                "32",
                "-K",
            ])
            .arg(config)
            .output();
        assert!(ran.expect("curl").status.success());
        let read = |nth| {
            serde_json::from_slice(&std::fs::read(output(nth)).expect("a response")).expect("JSON")
        };
        (0..sections.len()).map(read).collect()
    }
}

impl Reply {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// Asserts that the response is a JSON problem document with this status, and that it contains
    /// `text`.
    #[track_caller]
    pub fn fails(&self, status: u16, text: &str) {
        assert!(
            self.status == status && self.body.contains(text),
            "expected {status} with {text:?}: {self:?}"
        );
        assert!(
            self.head.contains("content-type: application/problem+json"),
            "{self:?}"
        );
    }
}
