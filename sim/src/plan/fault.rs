//! Defines the kinds of fault that the simulator can inject, and their parameters.

use std::fmt;
use std::time::Duration;

use super::Action;
use crate::disk::Loss;
use crate::world::Latency;

/// The node that a fault targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// A specific node.
    Node(usize),
    /// The leader when the fault begins, or any node if there is none.
    Leader,
    /// Any node other than the leader.
    Follower,
}

/// How the nodes are cut off from one another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Separates these nodes from the others. Each client reaches one side or both.
    Halves(Vec<usize>),
    /// Isolates one node from the others, and from the clients if `clients` is set.
    One { whom: Target, clients: bool },
    /// Each node reaches a majority, and no two reach the same one.
    Ring,
    /// Two halves, and one node that reaches both.
    Bridge { bridge: usize, half: Vec<usize> },
    /// Every node reaches only the target node. Only the target could win an election, but it
    /// starts none, because it still gets the old leader's heartbeats.
    Star(Target),
    /// Drops everything that one node sends.
    Mute(Target),
    /// Drops everything that is sent to one node.
    Deaf(Target),
    /// Cuts each direction of each client-node link with this probability.
    Clients { percent: u64 },
}

/// What happens to the clock of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClockFault {
    /// Jumps by this many milliseconds, and back when the fault ends.
    Jump(i64),
    /// Drifts by this many parts per million.
    Drift(i64),
    /// Jumps back and forth by `by_ms`.
    Strobe { by_ms: i64, every: Duration },
}

/// The files that a fault corrupts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Victim {
    /// The log's segments.
    Log,
    /// The state's database file.
    State,
    /// One copy of the node's identity file.
    OneIdentity,
    /// Both copies of the node's identity file.
    BothIdentities,
}

/// How a stopped node's files are corrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Damage {
    /// Flips this many bits.
    Flip(u32),
    /// Truncates the file to this many thousandths of its written length.
    Truncate(u64),
    /// Overwrites some values or batches with others from the same file.
    Stale,
}

/// A fault to inject, with its parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Drops this many messages per million.
    Loss { per_million: u32 },
    /// The links of one host are slow.
    Slow { whom: Target, latency: Latency },
    /// Gives each link its own latency, which reorders messages across connections.
    Spread { greatest: Duration },
    /// A network partition.
    Partition(Shape),
    /// An intermittent partition.
    Flap { shape: Shape, every: Duration },
    /// Holds the messages of one node, or of all hosts, until the fault ends.
    Hold(Option<Target>),
    /// The process dies or the power fails after `ops` more disk operations. The node restarts when
    /// the fault ends.
    Crash {
        whom: Target,
        ops: u64,
        after: bool,
        loss: Loss,
    },
    /// All nodes crash, each at its own disk operation.
    CrashAll { ops_max: u64, loss: Loss },
    /// A node crashes repeatedly during startup.
    CrashAtStart {
        whom: Target,
        ops_max: u64,
        loss: Loss,
    },
    /// The nodes restart gracefully, one at a time.
    Rolling { apart: Duration },
    /// A node pauses.
    Pause(Target),
    /// A clock goes wrong.
    Clock { node: usize, what: ClockFault },
    /// The leader is repeatedly asked to transfer leadership.
    HandOver { every: Duration },
    /// Nodes are repeatedly asked to take a snapshot.
    Snapshots { every: Duration },
    /// A sync fails.
    FailSync(Target),
    /// Files cannot grow.
    Full(Target),
    /// A disk is slow.
    SlowDisk { whom: Target, latency: Latency },
    /// The node crashes, and its disk is corrupted before it restarts. This fault targets only the
    /// plan's damageable nodes, as do `Rot`, `Lies` and `LostDisk`.
    AtRest {
        node: usize,
        victim: Victim,
        damage: Damage,
        loss: Loss,
    },
    /// Bits of values that are in use flip while the node runs.
    Rot {
        node: usize,
        victim: Victim,
        bits: u32,
    },
    /// Writes are acknowledged and lost, or land elsewhere; then the power fails.
    Lies {
        node: usize,
        lost: u32,
        misdirected: u32,
    },
    /// A node's disk is wiped while few nodes have the newest entries. First, a minority is cut off
    /// for the duration `behind`, so that it lags. Other up-to-date nodes then go down at the same
    /// time as the wipe.
    LostDisk {
        node: usize,
        behind: Duration,
        loss: Loss,
    },
    /// The leader is cut off from its peers but not from clients. The peers restart, so they forget
    /// the leader's lease. Their connections to the leader are refused.
    Depose { loss: Loss },
    /// Writes to the Raft log stall while writes to the state continue. Then the power fails.
    LogStalls { whom: Target, loss: Loss },
    /// A running or crashed member is removed, and rejoins as a new one.
    Remove { whom: Target, dead: Option<Loss> },
    /// The nodes restart gracefully with the next version, one at a time. Meanwhile the leader is
    /// repeatedly asked to raise the active version.
    Upgrade { apart: Duration },
    /// Each node's disk has only `left` bytes free. The write that runs out of space is cut short.
    Scarce { left: Vec<u64> },
    /// A running node's disk stops responding.
    Hang(Target),
    /// A running node's data directory is deleted.
    Gone { node: usize },
    /// A node stays down for the duration `away`, and then crashes repeatedly while it receives a
    /// snapshot. Each crash comes within `ops_max` disk operations.
    CrashInstalling {
        whom: Target,
        away: Duration,
        ops_max: u64,
        loss: Loss,
    },
    /// A client process pauses. `nth` is its index, modulo the number of clients.
    PauseClient { nth: u64 },
    /// One node or all nodes restart with new addresses.
    Move { whom: Option<Target>, loss: Loss },
    /// An operator action.
    Operate(Action),
}

/// The kinds of fault, used to enable and count them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Messages are lost.
    Loss,
    /// The links of a host are slow.
    Slow,
    /// Messages overtake one another across connections.
    #[deprecated = "use `Kind::UnevenLatency`"]
    Spread,
    /// Some hosts cannot reach some others.
    Partition,
    /// A partition appears and heals repeatedly.
    Flap,
    /// Messages wait and arrive late, all at once.
    Hold,
    /// A process is killed, or its host loses power, at any disk operation.
    Crash,
    /// All nodes lose power at once.
    CrashAll,
    /// A process dies while it starts.
    CrashAtStart,
    /// The nodes restart one at a time.
    Rolling,
    /// A node pauses for a while.
    Pause,
    /// A clock jumps, drifts or oscillates.
    Clock,
    /// The leader transfers leadership.
    HandOver,
    /// Nodes take snapshots.
    Snapshots,
    /// A sync fails.
    FailSync,
    /// A disk is full.
    #[deprecated = "use `Kind::FullDisk`"]
    Full,
    /// A disk is slow.
    SlowDisk,
    /// Files are damaged or cut short while their node is down.
    #[deprecated = "use `Kind::DamageAtRest`"]
    AtRest,
    /// Bits flip in files that are in use.
    #[deprecated = "use `Kind::BitRot`"]
    Rot,
    /// A disk loses or misdirects writes.
    #[deprecated = "use `Kind::LostWrites`"]
    Lies,
    /// A disk is replaced by an empty one.
    LostDisk,
    /// The leader is cut off from the other nodes while they restart.
    Depose,
    /// A log's device stalls before the power fails.
    LogStalls,
    /// A member is removed and comes back as a new one.
    Remove,
    /// The nodes are upgraded to the next version, one at a time.
    Upgrade,
    /// Each disk has a different small amount of free space, and writes are cut short.
    #[deprecated = "use `Kind::LowDiskSpace`"]
    Scarce,
    /// A running node's disk stops responding for a long time.
    Hang,
    /// A data directory is removed while it is in use.
    #[deprecated = "use `Kind::DeletedDirectory`"]
    Gone,
    /// A node crashes repeatedly while it installs a snapshot.
    CrashInstalling,
    /// A client process pauses for a while.
    PauseClient,
    /// Nodes restart with new addresses.
    #[deprecated = "use `Kind::ChangeAddress`"]
    Move,
}

// Clearer names for some variants. Renaming the variants would break programs that import them.
#[expect(deprecated, non_upper_case_globals)]
impl Kind {
    /// Messages overtake one another across connections.
    pub const UnevenLatency: Self = Self::Spread;
    /// A disk is full.
    pub const FullDisk: Self = Self::Full;
    /// Files are damaged or cut short while their node is down.
    pub const DamageAtRest: Self = Self::AtRest;
    /// Bits flip in files that are in use.
    pub const BitRot: Self = Self::Rot;
    /// A disk loses or misdirects writes.
    pub const LostWrites: Self = Self::Lies;
    /// Each disk has a different small amount of free space, and writes are cut short.
    pub const LowDiskSpace: Self = Self::Scarce;
    /// A data directory is removed while it is in use.
    pub const DeletedDirectory: Self = Self::Gone;
    /// Nodes restart with new addresses.
    pub const ChangeAddress: Self = Self::Move;
}

impl Kind {
    /// All kinds. Append new ones at the end, or existing seeds would change meaning.
    pub(crate) const ALL: [Kind; 31] = [
        Kind::Loss,
        Kind::Slow,
        Kind::UnevenLatency,
        Kind::Partition,
        Kind::Flap,
        Kind::Hold,
        Kind::Crash,
        Kind::CrashAll,
        Kind::CrashAtStart,
        Kind::Rolling,
        Kind::Pause,
        Kind::Clock,
        Kind::HandOver,
        Kind::Snapshots,
        Kind::FailSync,
        Kind::FullDisk,
        Kind::SlowDisk,
        Kind::DamageAtRest,
        Kind::BitRot,
        Kind::LostWrites,
        Kind::LostDisk,
        Kind::Depose,
        Kind::LogStalls,
        Kind::Remove,
        Kind::Upgrade,
        Kind::LowDiskSpace,
        Kind::Hang,
        Kind::DeletedDirectory,
        Kind::CrashInstalling,
        Kind::PauseClient,
        Kind::ChangeAddress,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Loss => "loss",
            Kind::Slow => "slow",
            Kind::UnevenLatency => "spread",
            Kind::Partition => "partition",
            Kind::Flap => "flap",
            Kind::Hold => "hold",
            Kind::Crash => "crash",
            Kind::CrashAll => "crash-all",
            Kind::CrashAtStart => "crash-at-start",
            Kind::Rolling => "rolling",
            Kind::Pause => "pause",
            Kind::Clock => "clock",
            Kind::HandOver => "hand-over",
            Kind::Snapshots => "snapshots",
            Kind::FailSync => "fail-sync",
            Kind::FullDisk => "full",
            Kind::SlowDisk => "slow-disk",
            Kind::DamageAtRest => "damage-at-rest",
            Kind::BitRot => "rot",
            Kind::LostWrites => "lies",
            Kind::LostDisk => "lost-disk",
            Kind::Depose => "depose",
            Kind::LogStalls => "log-stalls",
            Kind::Remove => "remove",
            Kind::Upgrade => "upgrade",
            Kind::LowDiskSpace => "scarce",
            Kind::Hang => "hang",
            Kind::DeletedDirectory => "gone",
            Kind::CrashInstalling => "crash-installing",
            Kind::PauseClient => "pause-client",
            Kind::ChangeAddress => "move",
        }
    }

    /// Whether this kind of fault can destroy data that a node has made durable.
    pub(crate) fn can_destroy_data(self) -> bool {
        matches!(
            self,
            Kind::DamageAtRest
                | Kind::BitRot
                | Kind::LostWrites
                | Kind::LostDisk
                | Kind::DeletedDirectory
        )
    }
}

impl Fault {
    pub(crate) fn name(&self) -> &'static str {
        self.kind().map_or_else(Action::name, Kind::name)
    }

    /// The fault's kind, or `Err` with the action if it is an operator action.
    pub(crate) fn kind(&self) -> Result<Kind, Action> {
        Ok(match self {
            Fault::Loss { .. } => Kind::Loss,
            Fault::Slow { .. } => Kind::Slow,
            Fault::Spread { .. } => Kind::UnevenLatency,
            Fault::Partition(_) => Kind::Partition,
            Fault::Flap { .. } => Kind::Flap,
            Fault::Hold(_) => Kind::Hold,
            Fault::Crash { .. } => Kind::Crash,
            Fault::CrashAll { .. } => Kind::CrashAll,
            Fault::CrashAtStart { .. } => Kind::CrashAtStart,
            Fault::Rolling { .. } => Kind::Rolling,
            Fault::Pause(_) => Kind::Pause,
            Fault::Clock { .. } => Kind::Clock,
            Fault::HandOver { .. } => Kind::HandOver,
            Fault::Snapshots { .. } => Kind::Snapshots,
            Fault::FailSync(_) => Kind::FailSync,
            Fault::Full(_) => Kind::FullDisk,
            Fault::SlowDisk { .. } => Kind::SlowDisk,
            Fault::AtRest { .. } => Kind::DamageAtRest,
            Fault::Rot { .. } => Kind::BitRot,
            Fault::Lies { .. } => Kind::LostWrites,
            Fault::LostDisk { .. } => Kind::LostDisk,
            Fault::Depose { .. } => Kind::Depose,
            Fault::LogStalls { .. } => Kind::LogStalls,
            Fault::Remove { .. } => Kind::Remove,
            Fault::Upgrade { .. } => Kind::Upgrade,
            Fault::Scarce { .. } => Kind::LowDiskSpace,
            Fault::Hang(_) => Kind::Hang,
            Fault::Gone { .. } => Kind::DeletedDirectory,
            Fault::CrashInstalling { .. } => Kind::CrashInstalling,
            Fault::PauseClient { .. } => Kind::PauseClient,
            Fault::Move { .. } => Kind::ChangeAddress,
            Fault::Operate(action) => return Err(*action),
        })
    }

    /// The node that this fault damages.
    #[cfg(test)]
    pub(crate) fn damaged_node(&self) -> Option<usize> {
        match self {
            Fault::AtRest { node, .. }
            | Fault::Rot { node, .. }
            | Fault::Lies { node, .. }
            | Fault::LostDisk { node, .. }
            | Fault::Gone { node } => Some(*node),
            _ => None,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {self:?}", self.name())
    }
}

/// A fault with its start and end times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Scheduled {
    /// The fault's number in the plan. The number seeds the fault's random choices, and stays the
    /// same when other faults are left out.
    pub(crate) number: usize,
    /// When the fault begins, measured from the start of the fault schedule.
    pub(crate) at: Duration,
    pub(crate) until: Duration,
    pub(crate) fault: Fault,
}

impl fmt::Display for Scheduled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.at.as_secs_f64();
        let until = self.until.as_secs_f64();
        write!(
            f,
            "{:>4} {at:>9.3} to {until:>9.3}  {}",
            self.number, self.fault
        )
    }
}
