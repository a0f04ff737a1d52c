//! Runs the user's commands, each in a process group that ends with it.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, waitpgid, waitpid};

/// Starts a watchdog in the group, and then becomes the command. The watchdog kills the group when our end of
/// its pipe closes, even if we are killed. While it lives, the group's id cannot go to another process.
const WRAPPER: &str = r#"exec 3<&0 </dev/null
( (trap '' HUP INT TERM; read -r _ <&3; kill -s KILL 0) >/dev/null 2>&1 & )
exec "$@" 3<&-"#;

/// The developer's own credentials and namespace must not reach the temporary cluster.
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

/// Dropping it kills its processes.
pub(super) struct Group {
    leader: Child,
}

impl Group {
    /// Without a log, the output goes to our standard error.
    pub(super) fn start(command: &[OsString], env: &Environment, log: Option<&Path>) -> io::Result<Self> {
        let output = || -> io::Result<Stdio> {
            log.map_or_else(
                || Ok(io::stderr().into()),
                |log| Ok(File::options().create(true).append(true).open(log)?.into()),
            )
        };
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", WRAPPER, "quorate chaos"]).args(command).process_group(0);
        CLEARED.iter().fold(&mut shell, |shell, name| shell.env_remove(format!("QUORATE_{name}")));
        shell.envs(env.iter().cloned()).stdin(Stdio::piped()).stdout(output()?).stderr(output()?);
        Ok(Self { leader: shell.spawn()? })
    }

    pub(super) fn signal(&self, signal: Signal) {
        // It fails only if the group has ended.
        let _ = kill_process_group(Pid::from_child(&self.leader), signal);
    }

    /// The exit status as a shell reports it, once the command has ended.
    pub(super) fn status(&mut self) -> Option<u8> {
        let status = self.leader.try_wait().ok().flatten()?;
        Some(status.code().or_else(|| Some(128 + status.signal()?)).unwrap_or(1) as u8)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        drop(self.leader.wait());
        while let Ok(Some(_)) = waitpgid(Pid::from_child(&self.leader), WaitOptions::empty()) {}
    }
}

pub(super) fn shell(line: &str) -> Vec<OsString> {
    ["/bin/sh", "-c", line].map(OsString::from).into()
}

/// Makes orphaned descendants our children, so that [`kill_orphans`] finds those that left their group.
pub(super) fn adopt_orphans() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    Ok(())
}

/// Kills our children in other sessions and groups, such as daemons. `spared` were there before the tests.
pub(super) fn kill_orphans(spared: &[Pid]) {
    while let Some(child) = children().into_iter().find(|child| !spared.contains(child)) {
        if kill_process(child, Signal::KILL)
            .and_then(|()| waitpid(Some(child), WaitOptions::empty()))
            .is_err()
        {
            return;
        }
    }
}

/// Our child processes, on Linux.
pub(super) fn children() -> Vec<Pid> {
    let own = std::process::id().to_string();
    let child = |entry: io::Result<std::fs::DirEntry>| {
        let entry = entry.ok()?;
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let stat = std::fs::read(entry.path().join("stat")).ok()?;
        // The fields after the command's name are its state and its parent.
        (String::from_utf8_lossy(&stat).rsplit_once(") ")?.1.split(' ').nth(1)? == own).then_some(pid)
    };
    std::fs::read_dir("/proc").into_iter().flatten().filter_map(child).collect()
}
