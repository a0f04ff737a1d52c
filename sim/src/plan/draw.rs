//! Chooses the random parameters of one injected fault, such as its target node and its severity.

use std::time::Duration;

use super::fault::{ClockFault, Damage, Fault, Kind, Shape, Target, Victim};
use crate::disk::Loss;
use crate::seed::Rng;

fn draw_duration_ms(rng: &mut Rng, low: u64, high: u64) -> Duration {
    Duration::from_millis(rng.magnitude(low, high))
}

fn draw_target(rng: &mut Rng, nodes: usize) -> Target {
    match rng.below(4) {
        0 => Target::Leader,
        1 => Target::Follower,
        _ => Target::Node(rng.below(nodes as u64) as usize),
    }
}

fn target_or_random(rng: &mut Rng, nodes: usize, target: Option<Target>) -> Target {
    target.unwrap_or_else(|| draw_target(rng, nodes))
}

fn draw_crash_loss(rng: &mut Rng) -> Loss {
    *rng.pick(&[Loss::Nothing, Loss::Unsynced, Loss::Torn])
}

fn draw_power_loss(rng: &mut Rng) -> Loss {
    *rng.pick(&[Loss::Unsynced, Loss::Torn])
}

/// Picks a non-empty proper subset of the nodes, or the only node.
fn random_subset(rng: &mut Rng, nodes: usize) -> Vec<usize> {
    let mut all: Vec<usize> = (0..nodes).collect();
    rng.shuffle(&mut all);
    all.truncate(rng.between(1, (nodes as u64 - 1).max(1)) as usize);
    all.sort_unstable();
    all
}

fn draw_partition_shape(rng: &mut Rng, nodes: usize, target: Option<Target>) -> Shape {
    if let Some(whom) = target {
        return Shape::One {
            whom,
            clients: false,
        };
    }
    match rng.below(9) {
        0 => Shape::Halves(random_subset(rng, nodes)),
        1 => Shape::One {
            whom: Target::Leader,
            clients: rng.percent(50),
        },
        2 => Shape::One {
            whom: draw_target(rng, nodes),
            clients: rng.percent(50),
        },
        3 => Shape::Ring,
        4 => {
            let half = random_subset(rng, nodes);
            let others: Vec<usize> = (0..nodes).filter(|node| !half.contains(node)).collect();
            let bridge = if others.is_empty() {
                half[0]
            } else {
                *rng.pick(&others)
            };
            Shape::Bridge { bridge, half }
        }
        5 => Shape::Star(Target::Follower),
        6 => Shape::Mute(draw_target(rng, nodes)),
        7 => Shape::Deaf(draw_target(rng, nodes)),
        _ => Shape::Clients {
            percent: rng.between(20, 100),
        },
    }
}

fn draw_clock_fault(rng: &mut Rng) -> ClockFault {
    let sign = if rng.percent(50) { 1 } else { -1 };
    let by_ms = sign * rng.magnitude(1, super::CLOCK_OFF_MS_MAX) as i64;
    match rng.below(3) {
        0 => ClockFault::Jump(by_ms),
        1 => ClockFault::Drift(sign * rng.magnitude(50, 200_000) as i64),
        _ => ClockFault::Strobe {
            by_ms: by_ms / 4,
            every: draw_duration_ms(rng, 5, 500),
        },
    }
}

fn draw_damage_at_rest(rng: &mut Rng, node: usize) -> Fault {
    let data = [Victim::Log, Victim::Log, Victim::State];
    let any = [
        Victim::Log,
        Victim::State,
        Victim::OneIdentity,
        Victim::BothIdentities,
    ];
    let (victim, damage) = match rng.below(7) {
        0..3 => (*rng.pick(&any), Damage::Flip(rng.magnitude(1, 16) as u32)),
        3..5 => (*rng.pick(&any), Damage::Truncate(rng.below(1000))),
        _ => (*rng.pick(&data), Damage::Stale),
    };
    Fault::AtRest {
        node,
        victim,
        damage,
        loss: draw_crash_loss(rng),
    }
}

/// Draws a fault of the given kind. Only the nodes in `damageable` may lose data.
pub(super) fn fault(
    kind: Kind,
    rng: &mut Rng,
    nodes: usize,
    damageable: &[usize],
    target: Option<Target>,
) -> Fault {
    let whom = |rng: &mut Rng, nodes| target_or_random(rng, nodes, target);
    match kind {
        Kind::Loss => Fault::Loss {
            per_million: rng.magnitude(50, 20_000) as u32,
        },
        Kind::Slow => draw_slow_network(rng, nodes, target),
        Kind::UnevenLatency => Fault::Spread {
            greatest: draw_duration_ms(rng, 5, 500),
        },
        Kind::Partition => Fault::Partition(draw_partition_shape(rng, nodes, target)),
        Kind::Flap => Fault::Flap {
            shape: draw_partition_shape(rng, nodes, target),
            every: draw_duration_ms(rng, 20, 2000),
        },
        Kind::Hold => Fault::Hold(rng.percent(70).then(|| whom(rng, nodes))),
        Kind::Crash => draw_crash(rng, nodes, target),
        Kind::CrashAll => Fault::CrashAll {
            ops_max: rng.magnitude(1, 100),
            loss: draw_power_loss(rng),
        },
        Kind::CrashAtStart => Fault::CrashAtStart {
            whom: whom(rng, nodes),
            ops_max: rng.magnitude(1, 60),
            loss: draw_crash_loss(rng),
        },
        Kind::Rolling => Fault::Rolling {
            apart: draw_duration_ms(rng, 50, 3000),
        },
        Kind::Pause => Fault::Pause(whom(rng, nodes)),
        Kind::Clock => Fault::Clock {
            node: rng.below(nodes as u64) as usize,
            what: draw_clock_fault(rng),
        },
        Kind::HandOver => Fault::HandOver {
            every: draw_duration_ms(rng, 100, 4000),
        },
        Kind::Snapshots => Fault::Snapshots {
            every: draw_duration_ms(rng, 10, 1000),
        },
        Kind::FailSync => Fault::FailSync(whom(rng, nodes)),
        Kind::FullDisk => Fault::Full(whom(rng, nodes)),
        Kind::SlowDisk => draw_slow_disk(rng, nodes, target),
        Kind::DamageAtRest => draw_damage_at_rest(rng, *rng.clone().pick(damageable)),
        Kind::BitRot => draw_bit_rot(rng, damageable),
        Kind::LostWrites => draw_lost_writes(rng, damageable),
        Kind::LogStalls => Fault::LogStalls {
            whom: whom(rng, nodes),
            loss: draw_power_loss(rng),
        },
        Kind::Remove => Fault::Remove {
            whom: whom(rng, nodes),
            dead: rng.percent(50).then(|| draw_crash_loss(rng)),
        },
        Kind::Upgrade => Fault::Upgrade {
            apart: draw_duration_ms(rng, 50, 2000),
        },
        Kind::LowDiskSpace => draw_low_disk_space(rng, nodes),
        Kind::Hang => Fault::Hang(whom(rng, nodes)),
        Kind::DeletedDirectory => Fault::Gone {
            node: *rng.pick(damageable),
        },
        Kind::CrashInstalling => draw_crash_installing(rng, nodes, target),
        Kind::Depose => Fault::Depose {
            loss: draw_crash_loss(rng),
        },
        Kind::PauseClient => Fault::PauseClient { nth: rng.below(64) },
        Kind::ChangeAddress => Fault::Move {
            whom: rng.percent(50).then(|| whom(rng, nodes)),
            loss: draw_power_loss(rng),
        },
        Kind::LostDisk => Fault::LostDisk {
            node: *rng.pick(damageable),
            behind: draw_duration_ms(rng, 50, 3000),
            loss: draw_crash_loss(rng),
        },
    }
}

fn draw_slow_network(rng: &mut Rng, nodes: usize, target: Option<Target>) -> Fault {
    let least = draw_duration_ms(rng, 1, 300);
    Fault::Slow {
        whom: target_or_random(rng, nodes, target),
        latency: (least, least + draw_duration_ms(rng, 1, 1000)),
    }
}

fn draw_crash(rng: &mut Rng, nodes: usize, target: Option<Target>) -> Fault {
    let ops = if rng.percent(30) {
        0
    } else {
        rng.magnitude(1, 200)
    };
    Fault::Crash {
        whom: target_or_random(rng, nodes, target),
        ops,
        after: rng.percent(50),
        loss: draw_crash_loss(rng),
    }
}

fn draw_crash_installing(rng: &mut Rng, nodes: usize, target: Option<Target>) -> Fault {
    Fault::CrashInstalling {
        whom: target_or_random(rng, nodes, target),
        away: draw_duration_ms(rng, 200, 5000),
        ops_max: rng.magnitude(2, 80),
        loss: draw_crash_loss(rng),
    }
}

fn draw_slow_disk(rng: &mut Rng, nodes: usize, target: Option<Target>) -> Fault {
    let least = draw_duration_ms(rng, 5, 5000);
    // Limit the latency. An operation that starts during the fault stays slow after the fault ends,
    // and must still finish before the deadline for the nodes to converge.
    Fault::SlowDisk {
        whom: target_or_random(rng, nodes, target),
        latency: (least, least + draw_duration_ms(rng, 1, 10_000)),
    }
}

fn draw_low_disk_space(rng: &mut Rng, nodes: usize) -> Fault {
    let about = rng.magnitude(1 << 10, 8 << 20);
    Fault::Scarce {
        left: (0..nodes)
            .map(|_| about * rng.between(50, 150) / 100)
            .collect(),
    }
}

fn draw_bit_rot(rng: &mut Rng, damageable: &[usize]) -> Fault {
    Fault::Rot {
        node: *rng.pick(damageable),
        victim: *rng.pick(&[Victim::Log, Victim::State]),
        bits: rng.magnitude(1, 64) as u32,
    }
}

fn draw_lost_writes(rng: &mut Rng, damageable: &[usize]) -> Fault {
    let lost = rng.below(8) as u32;
    Fault::Lies {
        node: *rng.pick(damageable),
        lost,
        misdirected: rng.below(8) as u32 + u32::from(lost == 0),
    }
}
