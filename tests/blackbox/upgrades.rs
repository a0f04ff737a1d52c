//! Two programs in one cluster, and the data directories that former programs have left.

use std::process::Command;

use quorate_machine::Versions;

use crate::examples::built;
use crate::harness::root;
use crate::harness::{Cluster, Load, QUORATE, s, until};

fn until_state(cluster: &Cluster, state: &str) {
    until(state, s(60), || (cluster.json(&["cluster", "upgrade", "status"])["state"] == state).then_some(()));
}

#[test]
fn under_load_an_upgrade_can_be_undone_until_it_is_finalized() {
    let next = built("next_version").display().to_string();
    let mut cluster = Cluster::start(3, &[]);
    let load = Load::start(&cluster, &cluster.endpoints());
    let install = |cluster: &mut Cluster, node: usize, program: &str| {
        assert_eq!(cluster.node(node).stop(), 0);
        cluster.node(node).set_program(&[program]);
        cluster.node(node).set_flags(Vec::new());
    };
    for (program, state) in [(next.as_str(), "ready"), (QUORATE, "done"), (&next, "ready")] {
        for node in 0..3 {
            install(&mut cluster, node, program);
            load.gap(|| cluster.restart(node));
            if node == 0 {
                until_state(&cluster, "rolling");
                cluster.quorate(&["cluster", "upgrade", "finalize"]).fails(1, &["VERSION_NOT_READ"]);
            }
        }
        until_state(&cluster, state);
    }
    load.gap(|| drop(cluster.quorate(&["cluster", "upgrade", "finalize"]).ok()));
    until_state(&cluster, "done");
    install(&mut cluster, 0, QUORATE);
    cluster.node(0).start_in_vain().fails(7, &["version 2"]);
    cluster.node(0).set_program(&[&next]);
    load.gap(|| cluster.restart(0));
    load.judge(&cluster);
}

/// `QUORATE_GOLDEN=write` adds the directory of a new version. One that is there is never written again.
#[test]
fn a_node_starts_from_the_data_of_each_version_that_it_reads() {
    for version in Versions::OWN.reads_from..=Versions::OWN.reads_to {
        let archive = root().join(format!("tests/blackbox/golden/v{version}.data.tar.gz"));
        let mut cluster = Cluster::prepare(1, &[]);
        let tar = |cluster: &Cluster, how: &[&str]| {
            let done =
                Command::new("tar").args(how).arg(&archive).arg("n1").current_dir(cluster.dir()).status();
            assert!(done.is_ok_and(|status| status.success()), "{}", archive.display());
        };
        let run =
            |cluster: &Cluster, line: &str| cluster.quorate(&line.split(' ').collect::<Vec<_>>()).ok().stdout;
        if !archive.exists() && std::env::var("QUORATE_GOLDEN").is_ok_and(|what| what == "write") {
            cluster.start_all();
            for line in [
                "queue create q --max-attempts 1",
                "publish q failed",
                "receive q --count 1 --retry --reason broken",
                "publish q flushed --key k --header a=b",
                "kv put k kept",
            ] {
                run(&cluster, line);
            }
            cluster.node(0).stop();
            cluster.start_all();
            run(&cluster, "publish q logged");
            cluster.kill(0);
            tar(&cluster, &["--numeric-owner", "--remove-files", "-Sczf"]);
        }
        tar(&cluster, &["-xzf"]);
        cluster.start_all();
        run(&cluster, "cluster scrub");
        run(&cluster, "publish q new");
        assert_eq!(run(&cluster, "receive q --count 3 --body"), "flushed\nlogged\nnew\n");
        assert!(
            run(&cluster, "parked list q").contains("broken") && run(&cluster, "kv get k").contains("kept")
        );
    }
}
