//! Tests the procedures in `docs/operations/` and the systemd integration.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use crate::harness::pages::{create_bin_dir, fenced_blocks};
use crate::harness::root;
use crate::harness::{Cluster, Command, S3, s};

#[test]
#[ignore = "full tier: needs an S3 server"]
fn commands_and_files_in_the_operations_docs_work() {
    let mut cluster = Cluster::start(3, &[]);
    let s3 = S3::start();
    cluster.quorate(&["queue", "create", "orders"]).ok();
    cluster.quorate(&["publish", "orders", "one"]).ok();
    std::os::unix::fs::symlink(&cluster.nodes()[2].data_dir, cluster.path("stopped"))
        .expect("a link");
    let path = format!(
        "{}:{}",
        create_bin_dir(cluster.dir()).display(),
        std::env::var("PATH").unwrap_or_default()
    );
    let env = [s3.env(), vec![("PATH".into(), path)]].concat();
    let pages = fs::read_dir(root().join("docs/operations"))
        .expect("the pages")
        .flatten();
    let mut pages: Vec<String> = pages
        .filter_map(|page| fs::read_to_string(page.path()).ok())
        .collect();
    pages.sort();
    assert!(pages.len() > 5);
    for block in pages.iter().flat_map(|page| fenced_blocks(page)) {
        let text = block.lines.join("\n");
        let script = match block.language.as_str() {
            "sh" => text,
            "toml" => format!(
                "quorate serve --print-config --config {}",
                cluster.file("quorate.toml", text)
            ),
            "yaml" => format!(
                "quorate import --dry-run {}",
                cluster.file("definitions.yaml", text)
            ),
            _ => continue,
        };
        let needs_a_stop = script.contains("./stopped");
        if needs_a_stop {
            cluster.await_convergence();
            cluster.node(2).stop();
        }
        let shell = Command::of("sh", &cluster.endpoints(), &["-e", "-c", &script])
            .current_dir(cluster.dir());
        env.iter()
            .fold(shell, |shell, (name, value)| {
                shell.env(name, Path::new(value))
            })
            .run()
            .ok();
        if needs_a_stop {
            cluster.restart(2);
            cluster.await_convergence();
        }
    }
}

#[test]
fn systemd_gets_ready_watchdog_and_stopping_notifications() {
    let mut cluster = Cluster::prepare(1, &[]);
    let path = cluster.path("notify");
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_read_timeout(Some(s(30))).expect("a timeout");
    cluster.node(0).set_env(vec![
        ("NOTIFY_SOCKET".into(), path),
        ("WATCHDOG_USEC".into(), "6000000".into()),
    ]);
    let hear = |state: &str| {
        let mut buffer = [0; 64];
        let heard = (0..20).any(|_| {
            systemd
                .recv(&mut buffer)
                .map(|n| buffer[..n].starts_with(state.as_bytes()))
                .expect(state)
        });
        assert!(heard, "{state}");
    };
    cluster.node(0).start();
    hear("READY=1");
    assert!(cluster.nodes()[0].has_printed("ready"));
    hear("WATCHDOG=1");
    assert_eq!(cluster.node(0).stop(), 0);
    hear("STOPPING=1");
}
