//! Injects each kind of process, disk and network fault under load, and checks the client history.
//! Set `CHAOS_ROUNDS` for more than one round.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use crate::harness::network::{self, CLIENTS, Link, Network};
use crate::harness::{Cluster, Load, Node, QUORATE, SmallVolume, poll_until, s};

/// How long a pause, a full disk or a bad link lasts. It exceeds both an election and a lease.
const FAULT_DURATION: Duration = s(4);
/// The nodes' flags. The log limit is low, so that a node that was down may need a snapshot.
const FLAGS: [&str; 5] = [
    "--insecure",
    "--disk-reserve",
    "8MiB",
    "--log-bytes-max",
    "4MiB",
];

/// A fault's name and a function that injects it into a victim node. The function heals the fault
/// before it returns.
type Fault<'a> = (&'a str, &'a dyn Fn(&mut Cluster, usize));

/// Injects the faults in turn, targeting the leader on every other pass. Checks the history and
/// prints the publish gaps.
fn run_faults(cluster: &mut Cluster, load: Load, faults: &[Fault<'_>]) {
    let rounds =
        std::env::var("CHAOS_ROUNDS").map_or(faults.len(), |text| text.parse().expect("a number"));
    let mut gaps = BTreeMap::<_, Vec<Duration>>::new();
    for round in 0..rounds {
        let kind = round % faults.len();
        let leads = (round / faults.len()).is_multiple_of(2);
        // Pick the follower by the leader's term. The term depends on past elections, which makes
        // it random enough.
        let leader = cluster.leader();
        let victim = if leads {
            leader
        } else {
            (leader + 1 + cluster.replica(leader).term as usize % 2) % 3
        };
        let gap = load.measure_gap(|| {
            faults[kind].1(cluster, victim);
            let committed = cluster
                .status()
                .iter()
                .map(|one| one.applied)
                .max()
                .unwrap_or(0);
            poll_until(
                &format!("all nodes after {}", faults[kind].0),
                s(90),
                || {
                    sleep(Duration::from_millis(100));
                    cluster
                        .status()
                        .iter()
                        .all(|one| one.applied > committed)
                        .then_some(())
                },
            );
        });
        gaps.entry((kind, !leads)).or_default().push(gap);
    }
    load.verify(cluster);
    println!(
        "| fault | victim | rounds | median gap, ms | longest gap, ms |\n|---|---|---|---|---|"
    );
    for ((kind, follows), mut gaps) in gaps {
        gaps.sort();
        let [median, longest] = [gaps.len() / 2, gaps.len() - 1].map(|at| gaps[at].as_millis());
        let victim = if follows { "follower" } else { "leader" };
        println!(
            "| {} | {victim} | {} | {median} | {longest} |",
            faults[kind].0,
            gaps.len()
        );
    }
}

#[test]
#[ignore = "full tier: chaos, needs root"]
fn guarantees_hold_under_process_and_disk_faults() {
    let volumes = [192; 3].map(SmallVolume::mount);
    let mut cluster = Cluster::prepare(3, &FLAGS);
    (0..3).for_each(|node| cluster.node(node).data_dir = volumes[node].path().join("data"));
    cluster.start_all();
    // Each node moves between two IP addresses. Clients are given both, in place of a DNS name.
    let elsewhere = |addr: &str| match addr.contains("127.0.0.1") {
        true => addr.replace("127.0.0.1", "127.0.0.2"),
        false => addr.replace("127.0.0.2", "127.0.0.1"),
    };
    let load = Load::start(
        &cluster,
        &format!(
            "{},{}",
            cluster.endpoints(),
            elsewhere(&cluster.endpoints())
        ),
    );
    let fill = |volumes: &[SmallVolume]| {
        volumes.iter().for_each(SmallVolume::fill);
        sleep(FAULT_DURATION);
        volumes.iter().for_each(SmallVolume::free_space);
    };
    let faults: [Fault<'_>; 6] = [
        ("SIGKILL", &|cluster, victim| {
            cluster.kill(victim);
            sleep(s(1));
            cluster.restart(victim);
        }),
        ("SIGKILL of all", &|cluster, _| {
            cluster.kill_all();
            cluster.start_all();
        }),
        ("SIGSTOP", &|cluster, victim| {
            cluster.node(victim).freeze();
            sleep(FAULT_DURATION);
            cluster.node(victim).thaw();
        }),
        ("full disk", &|_, victim| fill(&volumes[victim..=victim])),
        ("all disks full", &|_, _| fill(&volumes)),
        ("other address", &|cluster, victim| {
            cluster.kill(victim);
            let Node {
                client_addr,
                peer_addr,
                ..
            } = cluster.node(victim);
            *client_addr = elsewhere(client_addr);
            *peer_addr = elsewhere(peer_addr);
            cluster.set_flags(&FLAGS);
            cluster.restart(victim);
        }),
    ];
    run_faults(&mut cluster, load, &faults);
}

#[test]
#[ignore = "full tier: chaos, needs root"]
fn guarantees_hold_under_network_faults() {
    Network::run(|network| {
        let mut cluster = Cluster::prepare(3, &[]);
        for host in 0..3 {
            let node = cluster.node(host);
            let address = network::address(host);
            node.client_addr = format!("{address}:7400");
            node.peer_addr = format!("{address}:7401");
            node.set_program(&["nsenter", &network.nsenter_option(host), QUORATE]);
        }
        cluster.set_flags(&FLAGS);
        cluster.start_all();
        let load = Load::start(&cluster, &cluster.endpoints());
        let during = |time, link, is_chosen: &dyn Fn(usize, usize) -> bool| {
            network.set_links(link, is_chosen);
            sleep(time);
            network.set_links(link, |_, _| false);
        };
        let losing = |loss_percent| Link {
            loss_percent,
            ..Link::default()
        };
        let cut = |is_chosen: &dyn Fn(usize, usize) -> bool| {
            during(FAULT_DURATION, losing(100), is_chosen)
        };
        let of = |host| move |from, to| from == host || to == host;
        let slow = Link {
            delay: Duration::from_millis(100),
            ..Link::default()
        };
        let faults: [Fault<'_>; 8] = [
            ("cut from all", &|_, victim| cut(&of(victim))),
            ("cut from its peers", &|_, victim| {
                cut(&|a, b| of(victim)(a, b) && !of(CLIENTS)(a, b))
            }),
            ("cut from one peer", &|_, victim| {
                cut(&|a, b| of(victim)(a, b) && of((victim + 1) % 3)(a, b))
            }),
            ("sends nothing", &|_, victim| cut(&|from, _| from == victim)),
            ("receives nothing", &|_, victim| cut(&|_, to| to == victim)),
            ("flapping", &|_, victim| {
                for down_ms in [100, 700, 300, 1500, 500] {
                    during(Duration::from_millis(down_ms), losing(100), &of(victim));
                    sleep(Duration::from_millis(300));
                }
            }),
            ("20 % loss", &|_, victim| {
                during(FAULT_DURATION, losing(20), &of(victim))
            }),
            ("50 to 100 ms delay", &|_, victim| {
                during(FAULT_DURATION, slow, &of(victim))
            }),
        ];
        run_faults(&mut cluster, load, &faults);
    });
}
