//! Installs the programs that the full tier needs, or names those that are missing.

use crate::run::{cargo, command, run, succeeds};

/// Debian packages, each with a shell command that checks whether it is installed.
const PACKAGES: [(&str, &str); 12] = [
    ("bubblewrap", "command -v bwrap"),
    ("chromium", "command -v chromium"),
    ("curl", "command -v curl"),
    ("default-jdk-headless", "command -v javac"),
    ("g++", "command -v c++"),
    ("iproute2", "command -v ip"),
    ("kcat", "command -v kcat"),
    ("make", "command -v make"),
    ("npm", "command -v npm"),
    ("postgresql", "ls /usr/lib/postgresql/*/bin/postgres"),
    ("prometheus", "command -v prometheus && command -v promtool"),
    ("zlib1g-dev", "test -e /usr/include/zlib.h"),
];

fn missing_packages() -> Vec<&'static str> {
    PACKAGES
        .iter()
        .filter(|(_, test)| !succeeds(test))
        .map(|(package, _)| *package)
        .collect()
}

pub fn install() -> bool {
    if !succeeds("test $(id -u) = 0") {
        eprintln!(
            "the full tier needs root: it mounts file systems and creates network namespaces"
        );
        return false;
    }
    if !missing_packages().is_empty()
        && succeeds("command -v apt-get")
        && run(command("apt-get").arg("update"))
    {
        let mut install = command("apt-get");
        install.env("DEBIAN_FRONTEND", "noninteractive");
        run(install
            .args(["install", "--yes", "--no-install-recommends"])
            .args(missing_packages()));
    }
    if !missing_packages().is_empty() {
        eprintln!(
            "the full tier needs these Debian packages, or their programs: {}",
            missing_packages().join(" ")
        );
        return false;
    }
    succeeds("cargo deny --version") || cargo("install --locked --debug cargo-deny", &[])
}
