//! Runs a test once more, as a process in namespaces of its own: what it changes there, ends with it.

use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::Command;
use std::{env, fs, panic, process};

use chart::{last_words, program, tools};

use super::Kubernetes;

/// Names the directory of the test to the process that does the work.
const DIR: &str = "QUORATE_CHART_DIR";
/// What a pod's host has to be able to do.
const TRIAL: &str = "mount -t tmpfs tmpfs /run && ip netns add trial && ip link add bridge type bridge
    && ip link add host type veth peer name pod netns trial
    && unshare --user --map-user=65532 --map-group=65532 true";

/// Runs the test of this name in a Kubernetes of its own.
pub fn kubernetes(test: &str, scenario: impl AsyncFnOnce(Kubernetes)) {
    if let Some(dir) = env::var_os(DIR) {
        return work(Path::new(&dir), &program(), scenario);
    }
    let trial = unshare().args(["sh", "-c", &TRIAL.replace('\n', " ")]).output();
    assert!(
        trial.as_ref().is_ok_and(|trial| trial.status.success()),
        "this test needs root and iproute2: {trial:?}"
    );
    tools(); // there is no network inside
    let dir = tempfile::tempdir().expect("a directory");
    let own = env::current_exe().expect("the path of this program");
    let (said, says) = io::pipe().expect("a pipe");
    let mut again = unshare();
    again.arg(own).args([test, "--exact", "--ignored", "--nocapture"]).env(DIR, dir.path());
    again.stdout(says.try_clone().expect("a second handle")).stderr(says);
    let mut running = again.spawn().expect("the test as a process of its own");
    drop(again); // and with it our end of the pipe
    let mut has_passed = false;
    for line in BufReader::new(said).lines() {
        let line = line.expect("a line");
        has_passed |= line.contains("1 passed");
        println!("{line}");
    }
    let status = running.wait().expect("its end");
    assert!(status.success() && has_passed, "it failed in its namespaces, or there is no test {test}");
}

/// `unshare`, which ends with whoever started it, and with it every process inside.
fn unshare() -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig=KILL", "unshare", "--net", "--mount", "--pid", "--fork"]);
    command.args(["--kill-child", "--mount-proc"]);
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    command
}

fn work(dir: &Path, program: &Path, scenario: impl AsyncFnOnce(Kubernetes)) {
    // In memory: how long a publish takes says something of the pods, and not of who else uses this disk.
    super::system("mount", &["-t", "tmpfs", "tmpfs", super::text(dir)]);
    let before = panic::take_hook();
    let logs = dir.join("logs");
    fs::create_dir(&logs).expect("a directory");
    // Half of the work is done by tasks, and whoever waits for them must not wait in vain.
    panic::set_hook(Box::new(move |panic| {
        before(panic);
        last_words(&logs);
        process::exit(101);
    }));
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(4).enable_all().build().expect("a runtime");
    runtime.block_on(async { scenario(Kubernetes::start(dir, program).await).await });
}
