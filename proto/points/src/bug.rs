//! Bugs that the simulator can inject to verify that its checks detect them.
//!
//! Each is a plausible mistake of a few lines at one place in the product.

macro_rules! bugs {
    ($($(#[doc = $doc:literal])+ $variant:ident = $name:literal, $promise:literal;)*) => {
        /// A bug that the product must not have and that can be planted in a simulation.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug { $($(#[doc = $doc])+ #[doc = concat!("Breaks ", $promise, ".")] $variant,)*
            /// Has no effect, and is not among [`Bug::ALL`].
            #[deprecated = "openraft 0.10.2 restores a leader safely"]
            LeaderRestore,
        }

        #[allow(deprecated)]
        impl Bug {
            /// All of them.
            pub const ALL: &[Bug] = &[$(Bug::$variant),*];

            /// Its name on the command line.
            pub fn name(self) -> &'static str {
                match self { $(Bug::$variant => $name,)* Bug::LeaderRestore => "leader-restore" }
            }

            /// The promise that it breaks in the first place.
            pub fn promise(self) -> &'static str {
                match self { $(Bug::$variant => $promise,)* Bug::LeaderRestore => "P1" }
            }
        }
    };
}

bugs! {
    // The log.
    /// A write to the log is reported as durable before it is synced.
    AckBeforeSync = "ack-before-sync", "P1";
    /// A vote is promised and never written: a restarted node votes again.
    ForgetVote = "forget-vote", "P1";
    /// A log with a damaged record is cut off before it when it is opened, instead of refused.
    CutAtDamage = "cut-at-damage", "P11";
    /// The last batch of the log counts if its headers are whole, whatever became of its records.
    TornTailBelieved = "torn-tail-believed", "P1";
    /// The log goes on behind a batch that was torn, not in its place.
    TornTailKept = "torn-tail-kept", "P11";
    /// Batches of a segment's former use count when the log is opened.
    PastCounted = "past-counted", "P1";
    /// The numbers of batches begin again when the log is opened.
    NumbersBeginAgain = "numbers-begin-again", "P1";
    /// The zeros ahead of the next batch begin in the last one.
    ZerosOverBatch = "zeros-over-batch", "P1";
    /// A new segment is used before its name is on disk.
    SegmentNameNotSynced = "segment-name-not-synced", "P1";
    /// A purge gives back the segment with the first record that is needed, too.
    NeededSegmentReleased = "needed-segment-released", "P1";
    /// What is cut off from the log stays among its recent records.
    CutRecordsKept = "cut-records-kept", "P1";
    /// A batch for which there was no room is reported as durable.
    FullWriteBelieved = "full-write-believed", "P1";
    /// The log goes on after a write that failed, and reports it as durable.
    SyncErrorIgnored = "sync-error-ignored", "P1";
    /// Records and rows are believed without a look at their checksums.
    ChecksumIgnored = "checksum-ignored", "P11";
    /// No room is taken ahead of what is written, and a write that was cut short because the volume is full
    /// is taken for a disk that failed.
    ShortWriteFatal = "short-write-fatal", "P11";
    /// The reserve of the disk is given to whoever publishes.
    ReserveIgnored = "reserve-ignored", "P11";
    /// Whoever feeds the log does not ask whether it keeps up with what it has.
    ReadyIgnored = "ready-ignored", "P12";
    /// A node whose data directory is gone goes on.
    GoneIgnored = "gone-ignored", "P1";

    // Users.
    /// A command is carried out by what its user was permitted when it came in, not when it is applied.
    CallerNotHeld = "caller-not-held", "P13";
    /// A forward rule or a route goes on working after its owner has lost the permission.
    OwnerIgnored = "owner-ignored", "P13";
    /// The bindings and dead-letter exchanges of a deleted user stop.
    HeirIgnored = "heir-ignored", "P9";
    /// A dead letter or forwarded copy that its target cannot accept now is dropped.
    BlockedCopyDropped = "blocked-copy-dropped", "P9";
    /// A stopped binding misses the dead letters that another binding takes.
    StoppedBindingSkipped = "stopped-binding-skipped", "P9";
    /// A rate limit's whole burst is available again as soon as one delivery is.
    BurstRefilledEarly = "burst-refilled-early", "P12";
    /// The status of a message says that it was acknowledged, however it left.
    CancelledShownAsDone = "cancelled-shown-as-done", "P7";
    /// A follower redirects every client, also one that cannot reach the leader.
    FollowerNeverForwards = "follower-never-forwards", "P8";
    /// An open stream goes on after its user has changed.
    StreamsOutliveAccess = "streams-outlive-access", "P13";
    /// What a user may do is not looked at when a command comes in.
    PermissionIgnored = "permission-ignored", "P13";

    // The state.
    /// The state is flushed with entries that are not on this node's disk yet.
    FlushAheadOfLog = "flush-ahead-of-log", "P10";
    /// A flush writes the applied index first, and the rows that it stands for later.
    AppliedAheadOfRows = "applied-ahead-of-rows", "P1";
    /// A flush comes in two transactions: between them the disk holds a part of what an entry did.
    HalfAFlush = "half-a-flush", "P6";
    /// The log is purged up to what was applied, not to what was flushed.
    PurgeAboveFlushed = "purge-above-flushed", "P1";
    /// The log is purged although the state has bodies in it.
    PurgeIgnoresBodies = "purge-ignores-bodies", "P9";
    /// A snapshot leaves out one row in sixteen.
    SnapshotMissesRows = "snapshot-misses-rows", "P10";
    /// A snapshot claims to stand for entries that were applied after its rows were written.
    SnapshotClaimsTooMuch = "snapshot-claims-too-much", "P10";
    /// Receipts of producer sessions are not installed with a snapshot.
    ReceiptsNotInstalled = "receipts-not-installed", "P5";
    /// A snapshot takes the place of the state before it is synced.
    SwitchWithoutSync = "switch-without-sync", "P1";
    /// A snapshot takes the place of the state before its last rows are written.
    SwitchBeforeRows = "switch-before-rows", "P10";
    /// A torn batch stays on disk when the next one goes to another segment.
    TornBatchStays = "torn-batch-stays", "P1";
    /// A segment is used again with the first batch of its former use.
    FormerUseStays = "former-use-stays", "P1";
    /// A start does not look for what follows a last segment that has its summary.
    ContinuationIgnored = "continuation-ignored", "P1";
    /// A compacted state takes the place of the former one before it is synced.
    CompactionWithoutSync = "compaction-without-sync", "P1";
    /// A compacted state does not know which records of the log its rows need.
    CompactionForgetsLog = "compaction-forgets-log", "P9";
    /// A backup is made of what was flushed, without what was acknowledged since.
    BackupOfFlushed = "backup-of-flushed", "P14";

    // The replicas.
    /// Reads trust the leader's lease instead of asking a majority.
    LeaseRead = "lease-read", "P7";
    /// A read that passed the barrier does not wait until the state has caught up with it.
    StaleRead = "stale-read", "P7";
    /// Whoever believes to lead reads without any barrier.
    BarrierSkipped = "barrier-skipped", "P7";
    /// Nobody compares the digests of replicas while they run.
    DigestsNotCompared = "digests-not-compared", "P10";
    /// The active version is raised without a look at what the members read.
    RaisedTooEarly = "raised-too-early", "P8";
    /// The same, and whoever cannot read an entry goes on after it.
    UnreadableSkipped = "unreadable-skipped", "P10";
    /// A node whose directory was emptied comes back under its old id, and its peers let it.
    AmnesiaAccepted = "amnesia-accepted", "P8";

    /// The leader looks at its own disk only before it takes new bytes.
    RoomOfFollowersIgnored = "room-of-followers-ignored", "P11";
    /// A leader whose log stands still, or whose disk is full, goes on leading.
    StalledLeaderStays = "stalled-leader-stays", "P8";
    /// A leader whose log takes no more, since its disk hangs, goes on leading until that is stalled.
    BlockedLeaderStays = "blocked-leader-stays", "P8";
    /// The log is kept for a follower for as long as that takes.
    LaggardHoldsLog = "laggard-holds-log", "P12";
    /// A follower that nobody needs is sent entries until its disk is full to the last byte.
    FullFollowerFed = "full-follower-fed", "P11";
    /// A follower that is nearly full stores all that arrives before its leader has its report.
    FullFollowerHurries = "full-follower-hurries", "P11";
    /// Of two followers that are nearly full, the one with more room is fed, however much it lacks.
    FullFollowerPreferred = "full-follower-preferred", "P11";
    /// A new leader waits to learn where the log of a full follower ends, and so offers it no snapshot.
    FullFollowerForgotten = "full-follower-forgotten", "P11";

    // The machine.
    /// Deadlines fall due by the clock of the node that applies the tick.
    ExpireByLocalClock = "expire-by-local-clock", "P10";
    /// Replicated time follows a leader whose clock is behind.
    TimeGoesBack = "time-goes-back", "P4";
    /// A message notes when this node applied it, not when it was published.
    NondeterministicApply = "nondeterministic-apply", "P10";
    /// A publish that is repeated is answered from its receipts, and appended again all the same.
    DedupIgnored = "dedup-ignored", "P5";
    /// A transaction that is repeated is carried out again.
    TransactionRepeated = "transaction-repeated", "P6";
    /// A schedule publishes without a look whether that was done already.
    ScheduleUnguarded = "schedule-unguarded", "P6";
    /// A copy of a queue is published without a look at how far others have copied meanwhile.
    CopyUnguarded = "copy-unguarded", "P6";
    /// A transaction that is refused leaves what it had done until then.
    TransactionHalf = "transaction-half", "P6";
    /// A transaction that is refused leaves its messages in the chunk that it shares with others.
    RefusedStepPublishes = "refused-step-publishes", "P6";
    /// A transaction that is repeated in another entry does not find its receipt in the page.
    RegroupedStepRepeated = "regrouped-step-repeated", "P6";
    /// One of the acknowledgements that an entry has deferred is not written.
    DeferredRunLost = "deferred-run-lost", "P6";
    /// A producer session that was taken over still takes what its former holder sends.
    EpochNotChecked = "epoch-not-checked", "P5";
    /// A producer session that was taken over may be resumed by its former holder.
    FormerHolderResumes = "former-holder-resumes", "P5";
    /// A consumer session that was resumed still takes credit, and its end, from the stream before.
    GenerationNotChecked = "generation-not-checked", "P4";
    /// A settle is carried out whatever token it names.
    StaleSettleAccepted = "stale-settle-accepted", "P4";
    /// A message that is leased again takes tokens that the next lease takes, too.
    TokenReused = "token-reused", "P4";
    /// The tokens of a queue or subscription that is deleted and made again begin at 1 again.
    TokensBeginAgain = "tokens-begin-again", "P4";
    /// The positions of a queue that is deleted and made again begin at 1 again.
    PositionsBeginAgain = "positions-begin-again", "P2";
    /// Extending a lease is confirmed and does nothing.
    ExtendIgnored = "extend-ignored", "P4";
    /// Order `total`: a message that waits for its retry does not hold up those behind it.
    OrderLostOnRetry = "order-lost-on-retry", "P3";
    /// Order `key`: a message that waits for its retry does not hold up those of its key behind it.
    KeyLostOnRetry = "key-lost-on-retry", "P3";
    /// Order `total`: when a lease expires, those behind it stay with their holder.
    RunNotRevoked = "run-not-revoked", "P3";
    /// Giving a message back counts as a failure.
    AttemptCountedOnRelease = "attempt-counted-on-release", "P9";
    /// A message whose lease expires is done.
    DroppedOnExpiry = "dropped-on-expiry", "P9";
    /// What a consumer holds does not count against its credit.
    CreditIgnored = "credit-ignored", "P12";
    /// What a tick has no room for of a batch that expires never does.
    RestOfExpiryForgotten = "rest-of-expiry-forgotten", "P9";
    /// What a session that ended held and its entry had no room to release stays with it.
    RestOfSessionForgotten = "rest-of-session-forgotten", "P9";
    /// The length of a queue leaves out what waits for a retry.
    LengthMiscounted = "length-miscounted", "P7";

    // What is proposed.
    /// Commands are packed into an entry as if each took 128 bytes, and nobody looks at how long it has
    /// become.
    EntryCapIgnored = "entry-cap-ignored", "P8";
    /// Commands are proposed whatever they say: only applying them finds what is unlawful.
    CheckSkipped = "check-skipped", "P12";
    /// A refusal is foreseen from a state that may be older than what was acknowledged.
    ForeseenWithoutBarrier = "foreseen-without-barrier", "P7";

    // The server.
    /// A stream that resumes its session is also sent the leases of the session that was attached before it.
    TwoHolders = "two-holders", "P4";
    /// A publish whose leader was lost is refused for good, although it may have been stored.
    UnknownReportedAsRefused = "unknown-reported-as-refused", "P11";
    /// A settle is answered when it was proposed.
    SettleAnsweredEarly = "settle-answered-early", "P1";
    /// Answers to the commands of an entry come in the wrong order.
    AnswersMixedUp = "answers-mixed-up", "P5";
    /// A new leader knows nothing of sessions that do not come back: their leases stay with them.
    SessionsNotAdopted = "sessions-not-adopted", "P8";
    /// No tick is proposed after the third term.
    TickerStops = "ticker-stops", "P8";

    /// Whatever clients send is let in, however much has no answer yet.
    AdmissionUnbounded = "admission-unbounded", "P12";
    /// Small requests wait for the memory that large, half-sent ones hold.
    RequestBudgetShared = "request-budget-shared", "P12";

    // The members.
    /// The id of a new member is one above the highest that there is, though a removed member may have had
    /// it.
    NodeIdUsedAgain = "node-id-used-again", "P8";
    /// A new leader does not finish a change of the voters that it finds half done.
    ChangeLeftHalfDone = "change-left-half-done", "P8";
    /// Whoever had the name of a new member stays a voter beside it.
    FormerKeepsItsVote = "former-keeps-its-vote", "P8";

    // Operations.
    /// A node that leads right after its start takes time to its own clock.
    OwnClockBelieved = "own-clock-believed", "P4";
    /// A snapshot that loses its stream is sent again from its beginning.
    SnapshotBeginsAgain = "snapshot-begins-again", "P8";
    /// A node starts in a directory whose restore was interrupted.
    HalfRestoreStarts = "half-restore-starts", "P14";
    /// A member that is starting answers that it is a new node.
    MemberSaysNew = "member-says-new", "P8";
    /// After a restore or a recovery, numbers go on where the surviving data ends.
    LostNumbersReused = "lost-numbers-reused", "P4";
    /// A node that is drained stands for election and leads like any other.
    DrainIgnored = "drain-ignored", "P8";
    /// A member is only looked for where it was.
    NewAddressIgnored = "new-address-ignored", "P8";

    // The client.
    /// A producer forgets what has no receipt when it loses its stream, and gives its numbers to what
    /// follows.
    ClientForgetsUnanswered = "client-forgets-unanswered", "P9";
    /// A producer sends what has no receipt in reverse when it has lost its stream.
    ClientReordersOnReconnect = "client-reorders-on-reconnect", "P3";
    /// A producer numbers what has no receipt anew when it has lost its stream, also what was stored.
    ClientResendsUnderNewSeq = "client-resends-under-new-seq", "P5";
    /// A follower waits for the election timeout although the leader refuses its connections.
    RefusalIgnored = "refusal-ignored", "P8";
    /// A new leader writes a scheduled backup at once, although the last one is recent.
    LastBackupIgnored = "last-backup-ignored", "P14";
    /// A transaction without an answer is sent again under another number.
    ClientTransactsAnew = "client-transacts-anew", "P6";
    /// A consumer that has lost its stream never attaches again.
    StopAfterLeaderLoss = "stop-after-leader-loss", "P8";
    /// A consumer hands out what has arrived, although its lease is over by its own clock.
    OverHandedOut = "over-handed-out", "P4";

    // Exchanges and the AMQP gateway.
    /// A message that goes to a dead-letter exchange stays parked too.
    DeadLetterStays = "dead-letter-stays", "P9";
    /// The gateway confirms a publish before the cluster has it.
    ConfirmBeforeCommit = "confirm-before-commit", "P1";
    /// The gateway commits the publishes of a transaction without its acknowledgements, which follow later.
    CommitInParts = "commit-in-parts", "P6";

    // Shards.
    /// A data shard serves requests before its copy of the catalogue is as new as its node's.
    ServesBeforeSync = "serves-before-sync", "P13";
    /// A leader whose node has an older catalogue than its shard copies that over the newer one.
    OlderCatalogueApplied = "older-catalogue-applied", "P13";
    /// A revocation is confirmed before every shard has applied it.
    RevokeReturnsEarly = "revoke-returns-early", "P13";
    /// A node that has lost its replica founds the shard again, and the catalogue follows it.
    ShardFoundedTwice = "shard-founded-twice", "P1";
    /// A node deletes a replica that the catalogue omits, though it is still a member.
    DeletedOnCatalogueAlone = "deleted-on-catalogue-alone", "P1";
    /// A move removes the old voter before the new one votes.
    VoterRemovedFirst = "voter-removed-first", "P1";
    /// Replicas are placed without regard to zones.
    ZoneIgnored = "zone-ignored", "P11";
    /// An upgrade is finalized without asking the data nodes.
    FinalizeSkipsDataNode = "finalize-skips-data-node", "P11";
    /// A restarted node is ready while replicas of data shards are still behind.
    ReadyBeforeAllReplicas = "ready-before-all-replicas", "P11";
    /// A partition deletes messages in transit when it sends them, before their target has them.
    OutboxTrimmedEarly = "outbox-trimmed-early", "P1";
    /// A partition stores a relayed message again when it is sent again.
    RelayRepeatStored = "relay-repeat-stored", "P5";
    /// A publish is confirmed while its messages are still in transit.
    ConfirmedBeforeRelay = "confirmed-before-relay", "P2";
    /// A partition drops relayed messages for a queue whose definition has not arrived yet.
    RelayOvertakesDefinition = "relay-overtakes-definition", "P9";
    /// Partition 0 forgets which relayed messages it has taken when their queue is deleted.
    MarkerDiesWithQueue = "marker-dies-with-queue", "P5";
    /// A source sends nothing new while partition 0 still has to pass an earlier message on.
    OnwardBlocksSource = "onward-blocks-source", "P8";
    /// A fan-in is counted in whichever partition a child runs.
    FanInStaysLocal = "fan-in-stays-local", "P6";
    /// An event is recorded in whichever partition its waiter or signal runs.
    EventStaysLocal = "event-stays-local", "P9";
    /// A backup opens the shards' snapshots while relays go on.
    BackupWithoutPause = "backup-without-pause", "P6";
    /// A consumer with less credit than partitions gives none to the last ones.
    PartitionStarved = "partition-starved", "P11";
    /// A partition adopts the outdated definition of a partition 0 that has lost data.
    StaleDefinitionAdopted = "stale-definition-adopted", "P1";
    /// A committed step keeps its handler waiting while its messages are in transit.
    TransitHoldsHandler = "transit-holds-handler", "P8";
    /// A Kafka fetch of committed records returns those of an open transaction.
    FetchPastStable = "fetch-past-stable", "P15";
    /// A partition stores a late batch of a Kafka transaction that has ended.
    AppendAfterResolve = "append-after-resolve", "P15";
    /// A member of an earlier generation of a Kafka group commits offsets.
    StaleGenerationCommits = "stale-generation-commits", "P4";
    /// Compaction lets an aborted record replace a committed one.
    AbortedRecordSupersedes = "aborted-record-supersedes", "P9";
    /// Kafka transactions are decided while a backup opens its snapshots.
    DecisionDuringBackup = "decision-during-backup", "P15";
}

impl Bug {
    /// The bug of that name.
    #[allow(deprecated)]
    pub fn from_name(name: &str) -> Option<Bug> {
        Bug::ALL
            .iter()
            .copied()
            .chain([Bug::LeaderRestore])
            .find(|bug| bug.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_injectable_bug_declares_its_name_and_the_guarantee_it_violates() {
        assert!(Bug::ALL.len() >= 24);
        for bug in Bug::ALL {
            assert_eq!(Bug::from_name(bug.name()), Some(*bug), "{bug:?}");
            let promise = bug
                .promise()
                .strip_prefix('P')
                .and_then(|number| number.parse::<u32>().ok());
            assert!(
                promise.is_some_and(|number| (1..=15).contains(&number)),
                "{bug:?}"
            );
        }
        assert_eq!(Bug::from_name("none"), None);
        assert_eq!(
            Bug::from_name("leader-restore").map(Bug::name),
            Some("leader-restore")
        );
    }
}
