//! Scripted tests of how the cluster handles a disk that hangs or fills up while a client
//! publishes. Each can also run with that handling disabled, to show that the test then fails.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use quorate_client::{Compression, OnFull, QueueSettings};
use quorate_simpoint::Bug;

use super::divergence::step_until;
use super::leader;
use crate::interpose;
use crate::plan::{Kind, Plan};
use crate::probe::Points;
use crate::world::{ClientHost, World};

const MIB: u64 = 1 << 20;
/// The length of each message body.
const BYTES: usize = 64 << 10;
/// The log's size limit.
const LOG_BYTES_MAX: u64 = MIB;
/// `STALL` is how long a log write may block before the log counts as stalled. `BLOCKED_MAX` is the
/// deadline for another node to take over if the leader's write queue is also full. It allows a
/// tenth of `STALL`, plus the time for a leadership transfer.
const STALL: Duration = Duration::from_secs(5);
const BLOCKED_MAX: Duration = Duration::from_millis(1500);
/// How long the disk fault lasts.
const FAULT_DURATION: Duration = Duration::from_secs(20);

/// A disk fault scenario, with its expected result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ill {
    /// The leader's disk hangs, and another node must take over.
    LeaderHangs,
    /// The leader's disk hangs and its write queue fills up, and another node must take over at
    /// once.
    LeaderBlocked,
    /// A follower's disk hangs, and the leader's log must stay within its limit.
    FollowerHangs,
    /// A follower's free space is down to its disk reserve, and replication must not fill its disk.
    FollowerFull,
    /// Both followers have little more free space than their disk reserve, and the leader must
    /// reject publishes in time.
    FollowersFull,
}

impl Ill {
    /// Parses a scenario's name.
    pub fn named(name: &str) -> Option<Ill> {
        [
            ("leader-hangs", Ill::LeaderHangs),
            ("leader-blocked", Ill::LeaderBlocked),
            ("follower-hangs", Ill::FollowerHangs),
            ("follower-full", Ill::FollowerFull),
            ("followers-full", Ill::FollowersFull),
        ]
        .into_iter()
        .find_map(|(known, ill)| (known == name).then_some(ill))
    }

    /// How many messages the queue keeps. In scenarios where the log must not grow, the limit is
    /// very low, so that log entries can soon be purged.
    fn retained_messages(self) -> Option<u64> {
        matches!(
            self,
            Ill::LeaderHangs | Ill::LeaderBlocked | Ill::FollowerHangs
        )
        .then_some(4)
    }

    /// The planted bug that disables the handling of this fault.
    fn bug(self) -> Bug {
        match self {
            Ill::LeaderHangs => Bug::StalledLeaderStays,
            Ill::LeaderBlocked => Bug::BlockedLeaderStays,
            Ill::FollowerHangs => Bug::LaggardHoldsLog,
            Ill::FollowerFull => Bug::FullFollowerFed,
            Ill::FollowersFull => Bug::RoomOfFollowersIgnored,
        }
    }

    /// Describes how the observations violate the scenario's expectation, if they do.
    fn find_problem(self, world: &World, seen: &Observations) -> Option<String> {
        let Observations {
            led,
            most,
            left,
            waits,
            ..
        } = *seen;
        match self {
            Ill::LeaderBlocked if seen.led_for.is_none_or(|led_for| led_for > BLOCKED_MAX) => {
                Some(format!(
                    "the blocked leader was not replaced in time: {:?}",
                    seen.led_for
                ))
            }
            Ill::LeaderHangs if leader(world).is_none_or(|now| now == led) => {
                Some("no other node became leader".into())
            }
            Ill::FollowerHangs if most > 24 * LOG_BYTES_MAX => {
                Some(format!("the leader's log grew to {} MiB", most / MIB))
            }
            Ill::FollowerFull | Ill::FollowersFull if waits || left < MIB => Some(format!(
                "the follower has {} KiB free; its log is waiting for space: {waits}",
                left >> 10
            )),
            _ => None,
        }
    }
}

/// Observations made during the disk fault.
struct Observations {
    /// The leader when the fault began.
    led: usize,
    /// How long the original leader kept its leadership.
    led_for: Option<Duration>,
    /// The peak size of the original leader's log, in bytes.
    most: u64,
    /// The follower's free bytes.
    left: u64,
    /// Whether the follower's log is waiting for disk space for its next write.
    waits: bool,
}

/// Publishes to a queue that keeps at most `most` messages.
pub(super) async fn publish(host: Rc<ClientHost>, most: Option<u64>) {
    let Ok(client) = host.connect(Duration::from_secs(2)) else {
        return;
    };
    let on_full = most.map(|_| OnFull::DropOldest);
    let settings = QueueSettings {
        max_length: most,
        on_full,
        ..QueueSettings::default()
    };
    while client.queues().create("q", settings.clone()).await.is_err() {}
    while client
        .queues()
        .set_compression("q", Compression::None)
        .await
        .is_err()
    {}
    loop {
        // Reopen the producer after any error, such as a leader change.
        let Ok(producer) = client.queue::<String>("q").producer().open().await else {
            continue;
        };
        while let Ok(pending) = producer.send("x".repeat(BYTES)).await {
            if pending.await.is_err() {
                break;
            }
        }
    }
}

/// Runs a scenario on three nodes. If `unseen` is set, a planted bug disables Quorate's handling of
/// the fault.
///
/// # Errors
/// If the cluster does not behave as the scenario expects.
pub fn run(ill: Ill, unseen: bool, dir: &Path) -> Result<String, String> {
    interpose::arm(1).map_err(|e| e.to_string())?;
    let mut plan = Plan::of_kinds(1, 3, &[] as &[Kind], Duration::ZERO);
    // Disable thin provisioning, because a thin-provisioned disk's free space does not predict how
    // much it can still store.
    plan.thin_disks.clear();
    plan.raft.log_bytes_max = LOG_BYTES_MAX;
    plan.raft.log_stall_after = STALL;
    let mut world = World::new(&plan.world_options(dir, 1));
    let bugs = unseen.then(|| ill.bug()).into_iter().collect();
    let points = Points::with_bugs(1, false, bugs, || 1, |_, _| {});
    let _scope = quorate_simpoint::install(points as Rc<dyn quorate_simpoint::Probe>);
    let client = Rc::clone(&world.clients[0]);
    world.clients[0].assign(move || publish(Rc::clone(&client), ill.retained_messages()));
    (0..3).for_each(|node| world.start(node));
    world.start_client(0);
    step_until(&mut world, "a leader", |world| leader(world).is_some())?;
    // Wait before injecting the fault, because a newly elected leader is not asked to step down
    // right away.
    let began = world.elapsed() + STALL + Duration::from_secs(2);
    step_until(&mut world, "the warm-up", |world| {
        world.elapsed() >= began && leader(world).is_some()
    })?;
    let led = leader(&world).ok_or("no leader")?;
    let follower = (led + 1) % 3;
    match ill {
        Ill::LeaderHangs | Ill::LeaderBlocked => world.nodes[led].stall_disk(true),
        Ill::FollowerHangs => world.nodes[follower].stall_disk(true),
        Ill::FollowerFull => world.nodes[follower].space.limit_free_bytes(16 * MIB),
        Ill::FollowersFull => {
            let followers = world
                .nodes
                .iter()
                .enumerate()
                .filter(|(node, _)| *node != led);
            followers.for_each(|(_, node)| node.space.limit_free_bytes(24 * MIB));
        }
    }
    let ill_from = world.elapsed();
    let most = Cell::new(0);
    let led_for = Cell::new(None);
    step_until(&mut world, "a fixed delay", |world| {
        if led_for.get().is_none() && leader(world).is_some_and(|now| now != led) {
            led_for.set(Some(world.elapsed() - ill_from));
        }
        if let Some(shard) = world.nodes[led].shard() {
            most.set(most.get().max(shard.replica.log().bytes()));
        }
        world.elapsed() >= ill_from + FAULT_DURATION
    })?;
    let room = world.nodes[follower]
        .shard()
        .map(|shard| shard.replica.log().room());
    let (left, waits) = room.map_or((0, false), |room| (room.free_bytes, room.waiting));
    let seen = Observations {
        led,
        led_for: led_for.get(),
        most: most.get(),
        left,
        waits,
    };
    let summary = format!(
        "the leader was replaced after {:?}, and its log peaked at {} KiB; a follower has {} KiB \
         free",
        seen.led_for,
        seen.most >> 10,
        left >> 10
    );
    ill.find_problem(&world, &seen).map_or(Ok(summary), Err)
}
