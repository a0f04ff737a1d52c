//! Runs the user's commands, and signals each together with all its descendants.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use quorate_node::random::{Random as _, SystemRandom};
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, waitpgid, waitpid,
};
use tempfile::TempDir;

/// A shell script that starts a watchdog in the process group, then execs the command with the
/// random marker `$1` in its environment. The watchdog waits until `quorate` closes the pipe to it
/// or dies. It then kills the group and every process that has the marker. While the watchdog
/// lives, no other process can get the group's id.
const WRAPPER: &str = r#"exec 3<&0 </dev/null
( (trap '' HUP INT TERM; read -r _ <&3
   kill -s KILL $(grep -lsF "$1" /proc/[0-9]*/environ | cut -d/ -f3) 0) >/dev/null 2>&1 & )
export "$1"; shift
exec "$@" 3<&-"#;

/// Environment variables to clear, so that the developer's own credentials and namespace do not
/// reach the temporary cluster.
const CLEARED: [&str; 9] = [
    "CA_CERT",
    "CLIENT_CERT",
    "CLIENT_KEY",
    "CONTEXT",
    "NAMESPACE",
    "PASSWORD",
    "TOKEN",
    "TOKEN_FILE",
    "USER",
];

pub(super) type Environment = Vec<(&'static str, OsString)>;

/// A command and its descendants. Dropping it kills them.
pub(super) struct Group {
    leader: Child,
    mark: String,
    /// Whether the process group's leader has been reaped. After that, another process may reuse
    /// the leader's id.
    has_ended: bool,
}

impl Group {
    /// Starts a command. Without a log file, its output goes to our standard error.
    pub(super) fn start(
        command: &[OsString],
        env: &Environment,
        log: Option<&Path>,
    ) -> io::Result<Self> {
        let output = || -> io::Result<Stdio> {
            match log {
                Some(log) => Ok(File::options().create(true).append(true).open(log)?.into()),
                None => Ok(io::stderr().into()),
            }
        };
        let mark = format!(
            "QUORATE_CHAOS_PROCESS={}",
            quorate_raft::hex(&SystemRandom.id())
        );
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", WRAPPER, "quorate chaos", &mark])
            .args(command)
            .process_group(0);
        CLEARED.iter().fold(&mut shell, |shell, name| {
            shell.env_remove(format!("QUORATE_{name}"))
        });
        shell
            .envs(env.iter().cloned())
            .stdin(Stdio::piped())
            .stdout(output()?)
            .stderr(output()?);
        Ok(Self {
            leader: shell.spawn()?,
            mark,
            has_ended: false,
        })
    }

    /// Signals the command and its descendants. Errors are ignored: they occur only if a process
    /// has ended.
    pub(super) fn signal(&self, signal: Signal) {
        let group = Pid::from_child(&self.leader);
        // Signal the process group first, because finding descendants outside it takes time. For
        // `KILL`, only stop the group for now, so that those descendants can still be found through
        // their parents.
        let _ = kill_process_group(
            group,
            if signal == Signal::KILL {
                Signal::STOP
            } else {
                signal
            },
        );
        for other in self.escaped_descendants() {
            let _ = kill_process(other, signal);
        }
        let _ = kill_process_group(group, signal);
    }

    /// The command's descendants in other process groups, such as those of `timeout` or of a
    /// daemon.
    fn escaped_descendants(&self) -> Vec<Pid> {
        let all = list_processes();
        let group = Pid::from_child(&self.leader).as_raw_pid();
        let is_marked = |pid| {
            let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            environment
                .split(|byte| *byte == 0)
                .any(|entry| entry == self.mark.as_bytes())
        };
        // Orphaned descendants are reparented to this process, so the search starts at its
        // children.
        let is_root = |pid: i32, its: &Process| {
            its.parent == getpid().as_raw_pid()
                && (its.group == group || pid == group && !self.has_ended || is_marked(pid))
        };
        let mut found = Vec::from_iter(
            all.iter()
                .filter(|(pid, its)| is_root(**pid, its))
                .map(|it| *it.0),
        );
        let mut next = 0;
        while let Some(parent) = found.get(next).copied() {
            found.extend(
                all.iter()
                    .filter(|(_, its)| its.parent == parent)
                    .map(|it| *it.0),
            );
            next += 1;
        }
        found
            .into_iter()
            .filter(|pid| all[pid].group != group)
            .filter_map(Pid::from_raw)
            .collect()
    }

    /// The exit status as a shell reports it, once the command has ended.
    pub(super) fn status(&mut self) -> Option<u8> {
        let status = self.leader.try_wait().ok().flatten()?;
        self.has_ended = true;
        Some(
            status
                .code()
                .or_else(|| Some(128 + status.signal()?))
                .unwrap_or(1) as u8,
        )
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        drop(self.leader.wait());
        while let Ok(Some(_)) = waitpgid(Pid::from_child(&self.leader), WaitOptions::empty()) {}
    }
}

/// A temporary directory that is deleted even if we are killed.
pub(super) struct Workspace {
    directory: TempDir,
    janitor: Child,
}

impl Workspace {
    pub(super) fn new() -> io::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("quorate-chaos-")
            .tempdir()?;
        let mut shell = Command::new("/bin/sh");
        // The `sleep` gives the watchdogs time to kill processes that still write to the directory.
        shell
            .args(["-c", r#"read -r _; sleep 1; rm -rf "$0""#])
            .arg(directory.path())
            .process_group(0);
        let janitor = shell
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { directory, janitor })
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        drop(self.janitor.kill().and_then(|()| self.janitor.wait()));
    }
}

pub(super) fn shell_command(line: &str) -> Vec<OsString> {
    ["/bin/sh", "-c", line].map(OsString::from).into()
}

/// Makes this process the parent of its orphaned descendants, so that it can find and kill them.
pub(super) fn adopt_orphans() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(getpid()))?;
    Ok(())
}

/// Kills and reaps leftover child processes. `spared` lists the children to keep: those started
/// before the user's commands.
pub(super) fn kill_orphans(spared: &[Pid]) {
    while let Some(child) = list_child_pids()
        .into_iter()
        .find(|child| !spared.contains(child))
    {
        if kill_process(child, Signal::KILL)
            .and_then(|()| waitpid(Some(child), WaitOptions::empty()))
            .is_err()
        {
            return;
        }
    }
}

pub(super) fn list_child_pids() -> Vec<Pid> {
    let own = list_processes()
        .into_iter()
        .filter(|(_, its)| its.parent == getpid().as_raw_pid());
    own.filter_map(|(pid, _)| Pid::from_raw(pid)).collect()
}

struct Process {
    parent: i32,
    group: i32,
}

/// All processes by id; empty on systems without `/proc`.
fn list_processes() -> BTreeMap<i32, Process> {
    let read = |entry: io::Result<fs::DirEntry>| {
        let entry = entry.ok()?;
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let stat = String::from_utf8_lossy(&fs::read(entry.path().join("stat")).ok()?).into_owned();
        // In `/proc/PID/stat`, the command's name is followed by its state, parent and process
        // group.
        let mut fields = stat
            .rsplit_once(") ")?
            .1
            .split(' ')
            .skip(1)
            .map(|field| field.parse().ok());
        Some((
            pid,
            Process {
                parent: fields.next()??,
                group: fields.next()??,
            },
        ))
    };
    fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .filter_map(read)
        .collect()
}
