//! Runs a command in a pseudo-terminal and captures its output.

use std::fs::File;
use std::io::Read as _;
use std::os::fd::OwnedFd;
use std::process::{Child, Command as Process};
use std::time::Duration;

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use super::{QUORATE, poll_until};

/// A command running on a pseudo-terminal. It is killed on drop.
pub struct Terminal {
    child: Child,
    master: File,
    output: Vec<u8>,
}

impl Terminal {
    /// Starts `quorate` on a terminal with `rows` rows and these extra environment variables.
    pub fn start(endpoints: &str, args: &[&str], rows: u16, env: &[(&str, &str)]) -> Self {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
        grantpt(&master)
            .and_then(|()| unlockpt(&master))
            .expect("a terminal to open");
        let size = Winsize {
            ws_row: rows,
            ws_col: 200,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        tcsetwinsize(&master, size).expect("a terminal has a size");
        fcntl_setfl(&master, OFlags::RDWR | OFlags::NONBLOCK).expect("reads that do not wait");
        let name = ptsname(&master, Vec::new()).expect("a terminal has a name");
        let open = || -> OwnedFd {
            let mut options = File::options();
            options
                .read(true)
                .write(true)
                .open(name.to_str().expect("a path in UTF-8"))
                .expect("it opens")
                .into()
        };
        let mut process = Process::new(QUORATE);
        for name in ["NO_COLOR", "CLICOLOR_FORCE", "CLICOLOR", "RUST_LOG"] {
            process.env_remove(name);
        }
        process
            .env("QUORATE_ENDPOINT", endpoints)
            .env("TERM", "xterm")
            .envs(env.iter().copied())
            .args(args);
        let child = process
            .stdin(open())
            .stdout(open())
            .stderr(open())
            .spawn()
            .expect("the command starts");
        Self {
            child,
            master: master.into(),
            output: Vec::new(),
        }
    }

    /// What the command has written so far.
    pub fn output(&mut self) -> String {
        let mut chunk = [0; 4096];
        // Reads fail once the child has closed the terminal, so keep the output read so far.
        while let Ok(read @ 1..) = self.master.read(&mut chunk) {
            self.output.extend_from_slice(&chunk[..read]);
        }
        String::from_utf8_lossy(&self.output).into_owned()
    }

    /// Waits until the output contains `part`.
    pub fn wait_for(&mut self, part: &str, timeout: Duration) -> String {
        poll_until(&format!("{part:?} on the terminal"), timeout, || {
            Some(self.output()).filter(|output| output.contains(part))
        })
    }

    /// Types a line.
    pub fn type_line(&mut self, line: &str) {
        std::io::Write::write_all(&mut self.master, format!("{line}\n").as_bytes())
            .expect("it is typed");
    }

    /// Sends SIGINT, like Ctrl-C.
    pub fn interrupt(&self) {
        kill_process(Pid::from_child(&self.child), Signal::INT)
            .expect("a signal reaches the command");
    }

    /// Waits for the command to exit, and returns its exit code and full output.
    pub fn wait_exit(mut self, timeout: Duration) -> (i32, String) {
        let status = poll_until("the end of a command on a terminal", timeout, || {
            self.output();
            self.child.try_wait().expect("a child can be waited for")
        });
        (status.code().unwrap_or(-1), self.output())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill(); // it may have exited already
        let _ = self.child.wait();
    }
}
