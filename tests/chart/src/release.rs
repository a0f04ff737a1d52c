//! Renders the chart with a given release name and values.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::tools::{Tools, root};
use crate::{Object, tools};

/// A Helm release to install or upgrade, with its values.
#[derive(Debug, Clone)]
pub struct Release {
    name: String,
    chart: PathBuf,
    arguments: Vec<String>,
}

impl Release {
    /// A release of the chart with its default values, in the namespace `default`.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            chart: root().join("helm/quorate"),
            arguments: Vec::new(),
        }
    }

    /// Uses a [copy](copy_chart) of the chart.
    #[must_use]
    pub fn of(mut self, chart: &Path) -> Self {
        self.chart = chart.into();
        self
    }

    /// Adds a values file.
    #[must_use]
    pub fn values(self, file: &Path) -> Self {
        self.with_arguments(&["--values", file.to_str().expect("a path in UTF-8")])
    }

    /// Adds values in the syntax of `helm --set`, such as `replicaCount=5`.
    #[must_use]
    pub fn set(self, values: &[&str]) -> Self {
        values.iter().fold(self, |release, value| {
            release.with_arguments(&["--set", value])
        })
    }

    /// Sets the Kubernetes version, such as `1.33`.
    #[must_use]
    pub fn on(self, version: &str) -> Self {
        self.with_arguments(&["--kube-version", version])
    }

    /// Sets the namespace.
    #[must_use]
    pub fn namespace(self, name: &str) -> Self {
        self.with_arguments(&["--namespace", name])
    }

    /// Renders an upgrade of an existing release.
    #[must_use]
    pub fn upgrade(self) -> Self {
        self.with_arguments(&["--is-upgrade"])
    }

    /// Lets the chart's `lookup` calls query the Kubernetes API server at this address.
    #[must_use]
    pub fn asking(self, address: SocketAddr) -> Self {
        let api = format!("http://{address}");
        self.with_arguments(&[
            "--dry-run=server",
            "--disable-openapi-validation",
            "--kube-apiserver",
            &api,
        ])
    }

    fn with_arguments(mut self, arguments: &[&str]) -> Self {
        self.arguments
            .extend(arguments.iter().map(|&argument| argument.to_owned()));
        self
    }

    /// The text that Helm renders, with hooks and tests.
    ///
    /// # Errors
    /// Helm's error output, if it fails.
    pub fn text(&self) -> Result<String, String> {
        self.run(&["template"], &[])
    }

    /// The objects that Helm renders, with hooks and tests.
    ///
    /// # Panics
    /// If rendering or parsing fails.
    #[track_caller]
    pub fn objects(&self) -> Vec<Object> {
        let objects = self.text().and_then(|text| Object::read_all(&text));
        objects.unwrap_or_else(|error| panic!("{self:?}: {error}"))
    }

    /// The notes that Helm shows after an installation.
    ///
    /// # Errors
    /// Helm's error output, if it fails.
    pub fn notes(&self) -> Result<String, String> {
        let printed = self.run(&["install"], &["--dry-run=client"])?;
        Ok(printed
            .split_once("\nNOTES:\n")
            .map(|(_, notes)| notes.to_owned())
            .unwrap_or_default())
    }

    fn run(&self, verb: &[&str], more: &[&str]) -> Result<String, String> {
        let Tools { helm, .. } = tools();
        let mut command = Command::new(helm);
        command
            .args(verb)
            .arg(&self.name)
            .arg(&self.chart)
            .args(&self.arguments)
            .args(more);
        // Never query or change the user's own cluster.
        command.env("KUBECONFIG", "/dev/null");
        let output = command.output().expect("helm");
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        if output.status.success() {
            Ok(text(output.stdout))
        } else {
            Err(text(output.stderr))
        }
    }
}

/// Copies the chart into a directory, so that a test can modify it.
pub fn copy_chart(to: &Path) {
    copy(&root().join("helm/quorate"), to);
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("the chart") {
        let path = entry.expect("an entry").path();
        let copied = to.join(path.file_name().expect("a name"));
        if path.is_dir() {
            copy(&path, &copied);
        } else {
            fs::copy(&path, copied).expect("a copy");
        }
    }
}
