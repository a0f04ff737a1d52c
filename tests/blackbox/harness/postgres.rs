//! Starts a private PostgreSQL server for a test.

use std::path::{Path, PathBuf};

use rustix::process::{Signal, getuid};
use tempfile::TempDir;

use super::{Command, Running, poll_until, s};

/// Debian installs the binaries here, in one directory per version.
const INSTALLED: &str = "/usr/lib/postgresql";

/// A server that listens on a socket in its own directory.
pub struct Postgres {
    bin: PathBuf,
    server: Running,
    dir: TempDir,
}

impl Postgres {
    /// Starts a server with an empty database.
    pub fn start() -> Self {
        let bin = newest_bin_dir().expect("this test needs the Debian package postgresql");
        let dir = tempfile::tempdir().expect("a temporary directory");
        let own = dir.path().to_str().expect("a path in UTF-8");
        let data = format!("{own}/data");
        // PostgreSQL refuses to run as root, so use the account that its package created.
        let user = if getuid().is_root() {
            Command::of("chown", "", &["postgres", own]).run().ok();
            vec![
                "setpriv",
                "--reuid=postgres",
                "--regid=postgres",
                "--clear-groups",
            ]
        } else {
            vec!["env"]
        };
        let command = |program: &str, args: &[&str]| {
            let program = bin.join(program);
            let words = [
                &user[1..],
                &[program.to_str().expect("a path in UTF-8")],
                args,
            ]
            .concat();
            Command::of(user[0], "", &words).current_dir(dir.path())
        };
        let args = [
            "-D",
            &data,
            "-U",
            "postgres",
            "-A",
            "trust",
            "-E",
            "UTF8",
            "--locale=C",
            "--no-sync",
        ];
        command("initdb", &args).run().ok();
        // Tests kill processes but never the machine, so fsync can be off.
        let server = command("postgres", &["-D", &data, "-k", own, "-h", "", "-F"]);
        // The timeout limits the server's whole lifetime. It is long because a test may compile an
        // example while the server runs.
        let server = server.timeout(s(1800)).start();
        let database = Self { bin, server, dir };
        poll_until("PostgreSQL to answer", s(60), || {
            (database.psql("SELECT 1").run().code == 0).then_some(())
        });
        database
    }

    /// The libpq connection string.
    pub fn address(&self) -> String {
        format!("host={} user=postgres", self.dir.path().display())
    }

    /// A command that runs these statements.
    pub fn psql(&self, statements: &str) -> Command {
        let psql = self.bin.join("psql");
        let args = [
            "-X",
            "-A",
            "-t",
            "-q",
            "-d",
            &self.address(),
            "-c",
            statements,
        ];
        Command::of(psql.to_str().expect("a path in UTF-8"), "", &args)
    }

    /// Asks the server for an immediate shutdown, because SIGKILL would leak a shared memory
    /// segment.
    pub fn stop(self) {
        self.server.signal(Signal::QUIT);
        self.server.wait();
    }
}

/// The `bin` directory of the newest installed version.
fn newest_bin_dir() -> Option<PathBuf> {
    let versions = Path::new(INSTALLED)
        .read_dir()
        .ok()?
        .filter_map(|entry| Some(entry.ok()?.path()));
    let number = |path: &PathBuf| path.file_name()?.to_str()?.parse::<u32>().ok();
    let newest = versions
        .filter(|path| path.join("bin/postgres").exists())
        .max_by_key(number)?;
    Some(newest.join("bin"))
}
