//! Tests single-threaded nodes (`serve --threads`).

use std::fs;

use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};

use crate::harness::{Cluster, Node, poll_until, s};

fn worker_thread_count(node: &Node) -> usize {
    let threads = fs::read_dir(format!("/proc/{}/task", node.pid())).expect("its threads");
    let names = threads
        .flatten()
        .filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok());
    names.filter(|name| name.starts_with("tokio")).count()
}

#[test]
fn single_threaded_nodes_serve_requests_and_fail_over() {
    let mut cluster = Cluster::start(3, &["--threads", "1"]);
    assert_eq!(
        worker_thread_count(&cluster.nodes()[0]),
        0,
        "the main thread does the work"
    );
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "before"]).ok();
    let leader = cluster.leader();
    assert_eq!(cluster.node(leader).stop(), 0);
    cluster.quorate(&["publish", "q", "after"]).ok();
    assert_eq!(cluster.stat("q", "length"), 2);

    cluster.set_flags(&["--threads", "1025"]);
    assert!(
        cluster
            .node(leader)
            .start_expecting_exit()
            .stderr
            .contains("0 to 1024")
    );
    cluster.set_flags(&["--threads", "5"]);
    cluster.restart(leader);
    cluster.await_convergence();
    assert_eq!(worker_thread_count(&cluster.nodes()[leader]), 5);
}

/// Replacing a file with a FIFO simulates a hung disk.
#[test]
fn single_threaded_node_hung_in_a_read_exits_on_sigterm() {
    let mut cluster = Cluster::start(1, &["--threads", "1"]);
    let node = cluster.node(0);
    node.kill();
    let file = node.data_dir.join("identity.a");
    fs::remove_file(&file).expect("its identity");
    mkfifoat(CWD, &file, Mode::RWXU).expect("a pipe");
    node.start();
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let _silent = poll_until("the node's read", s(30), || {
        open(&file, flags, Mode::empty()).ok()
    });
    assert_eq!(node.stop(), 6);
}
