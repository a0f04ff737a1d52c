//! Bugs that the simulator can inject to verify that its checks detect them.
//!
//! Each is a plausible mistake of a few lines at one place in the product.

macro_rules! bugs {
    ($($(#[doc = $doc:literal])+ $variant:ident = $name:literal, $promise:literal;)*) => {
        /// A bug that the product must not have and that can be planted in a simulation.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug { $($(#[doc = $doc])+ #[doc = concat!("Breaks ", $promise, ".")] $variant,)*
            /// A bug that no longer has any effect. It is not in [`Bug::ALL`].
            #[deprecated = "openraft 0.10.2 restores a leader safely"]
            LeaderRestore,
        }

        #[allow(deprecated)]
        impl Bug {
            /// Every bug that can be planted.
            pub const ALL: &[Bug] = &[$(Bug::$variant),*];

            /// Its name on the command line.
            pub fn name(self) -> &'static str {
                match self { $(Bug::$variant => $name,)* Bug::LeaderRestore => "leader-restore" }
            }

            /// The guarantee that it primarily breaks.
            pub fn promise(self) -> &'static str {
                match self { $(Bug::$variant => $promise,)* Bug::LeaderRestore => "P1" }
            }
        }
    };
}

bugs! {
    // Bugs in the Raft log's storage.
    /// A write to the log is reported as durable before it is synced.
    AckBeforeSync = "ack-before-sync", "P1";
    /// A Raft vote is granted but never persisted, so a restarted node votes again.
    ForgetVote = "forget-vote", "P1";
    /// Opening a log with a damaged record truncates it there, instead of failing.
    CutAtDamage = "cut-at-damage", "P11";
    /// The log's last batch is accepted if its headers are intact, even if its records are not.
    TornTailBelieved = "torn-tail-believed", "P1";
    /// The log continues after a torn batch, instead of overwriting it.
    TornTailKept = "torn-tail-kept", "P11";
    /// Opening the log accepts batches left over from a recycled segment's previous use.
    PastCounted = "past-counted", "P1";
    /// Batch numbers restart when the log is opened.
    NumbersBeginAgain = "numbers-begin-again", "P1";
    /// The zeros written ahead of the next batch overwrite the end of the last one.
    ZerosOverBatch = "zeros-over-batch", "P1";
    /// A new segment is used before its name is on disk.
    SegmentNameNotSynced = "segment-name-not-synced", "P1";
    /// A purge also frees the segment with the first record that is still needed.
    NeededSegmentReleased = "needed-segment-released", "P1";
    /// Truncated records stay in the log's cache of recent records.
    CutRecordsKept = "cut-records-kept", "P1";
    /// A batch that failed for lack of disk space is reported as durable.
    FullWriteBelieved = "full-write-believed", "P1";
    /// The log continues after a failed write, and reports it as durable.
    SyncErrorIgnored = "sync-error-ignored", "P1";
    /// The checksums of records and rows are not verified.
    ChecksumIgnored = "checksum-ignored", "P11";
    /// Disk space is not preallocated, and a short write on a full volume is treated as a disk
    /// failure.
    ShortWriteFatal = "short-write-fatal", "P11";
    /// Publishes may use the disk reserve.
    ReserveIgnored = "reserve-ignored", "P11";
    /// Writers ignore the log's backpressure.
    ReadyIgnored = "ready-ignored", "P12";
    /// A node keeps running after its data directory has disappeared.
    GoneIgnored = "gone-ignored", "P1";

    // Bugs in users, permissions and forwarding.
    /// A command is authorized only when it arrives, not again when it is applied.
    CallerNotHeld = "caller-not-held", "P13";
    /// A forward rule or a route keeps working after its owner has lost a permission that it needs.
    OwnerIgnored = "owner-ignored", "P13";
    /// A deleted user's bindings and dead-letter exchanges stop working. They should pass to the
    /// administrator who deleted the user.
    HeirIgnored = "heir-ignored", "P9";
    /// A dead letter or forwarded copy that its target cannot accept now is dropped.
    BlockedCopyDropped = "blocked-copy-dropped", "P9";
    /// A dead letter that matches several bindings skips one whose owner has lost a permission, and
    /// goes only to the others.
    StoppedBindingSkipped = "stopped-binding-skipped", "P9";
    /// A rate limit refills its whole burst as soon as it allows a single delivery.
    BurstRefilledEarly = "burst-refilled-early", "P12";
    /// A finished message's status says that it was acknowledged, even if it ended another way.
    CancelledShownAsDone = "cancelled-shown-as-done", "P7";
    /// A follower redirects every client, also one that cannot reach the leader.
    FollowerNeverForwards = "follower-never-forwards", "P8";
    /// An open stream continues after its user was changed.
    StreamsOutliveAccess = "streams-outlive-access", "P13";
    /// Permissions are not checked when a command arrives.
    PermissionIgnored = "permission-ignored", "P13";

    // Bugs in state storage, snapshots and backups.
    /// The state is flushed with entries that are not on this node's disk yet.
    FlushAheadOfLog = "flush-ahead-of-log", "P10";
    /// A flush writes the applied index before the rows that it covers.
    AppliedAheadOfRows = "applied-ahead-of-rows", "P1";
    /// A flush uses two transactions, so between them the disk holds only part of an entry's
    /// changes.
    HalfAFlush = "half-a-flush", "P6";
    /// The log is purged up to what was applied, not to what was flushed.
    PurgeAboveFlushed = "purge-above-flushed", "P1";
    /// The log is purged although the state refers to bodies in it.
    PurgeIgnoresBodies = "purge-ignores-bodies", "P9";
    /// A snapshot leaves out one row in sixteen.
    SnapshotMissesRows = "snapshot-misses-rows", "P10";
    /// A snapshot claims to cover entries that were applied after its rows were written.
    SnapshotClaimsTooMuch = "snapshot-claims-too-much", "P10";
    /// Receipts of producer sessions are not installed with a snapshot.
    ReceiptsNotInstalled = "receipts-not-installed", "P5";
    /// A snapshot replaces the state before it is synced.
    SwitchWithoutSync = "switch-without-sync", "P1";
    /// A snapshot replaces the state before its last rows are written.
    SwitchBeforeRows = "switch-before-rows", "P10";
    /// A torn batch stays on disk when the next one goes to another segment.
    TornBatchStays = "torn-batch-stays", "P1";
    /// A recycled segment keeps the first batch of its previous use.
    FormerUseStays = "former-use-stays", "P1";
    /// Startup does not search for a further log segment, although the last one that it found ends
    /// with a final summary.
    ContinuationIgnored = "continuation-ignored", "P1";
    /// A compacted state replaces the old one before it is synced.
    CompactionWithoutSync = "compaction-without-sync", "P1";
    /// A compacted state file forgets which log records its rows still refer to.
    CompactionForgetsLog = "compaction-forgets-log", "P9";
    /// A backup is made of what was flushed, without what was acknowledged since.
    BackupOfFlushed = "backup-of-flushed", "P14";

    // Bugs in replication and reads.
    /// Reads trust the leader's lease instead of asking a majority.
    LeaseRead = "lease-read", "P7";
    /// A read that passed the barrier does not wait until the state has caught up with it.
    StaleRead = "stale-read", "P7";
    /// A node that believes it leads reads without any barrier.
    BarrierSkipped = "barrier-skipped", "P7";
    /// Replicas' digests are not compared while they run.
    DigestsNotCompared = "digests-not-compared", "P10";
    /// The active version is raised without checking which versions the members can read.
    RaisedTooEarly = "raised-too-early", "P8";
    /// Like `RaisedTooEarly`, and a node that cannot read an entry skips it.
    UnreadableSkipped = "unreadable-skipped", "P10";
    /// A node whose directory was wiped rejoins under its old id, and its peers accept it.
    AmnesiaAccepted = "amnesia-accepted", "P8";

    /// The leader checks only its own disk space before accepting more data.
    RoomOfFollowersIgnored = "room-of-followers-ignored", "P11";
    /// A leader whose log is stalled, or whose disk is full, does not step down.
    StalledLeaderStays = "stalled-leader-stays", "P8";
    /// A leader whose log is blocked by a hung disk keeps leading until the log counts as stalled.
    BlockedLeaderStays = "blocked-leader-stays", "P8";
    /// The log is kept indefinitely for a lagging follower.
    LaggardHoldsLog = "laggard-holds-log", "P12";
    /// A follower that the quorum does not need is sent entries until its disk is completely full.
    FullFollowerFed = "full-follower-fed", "P11";
    /// A nearly full follower stores every entry that arrives before the leader learns of its disk
    /// state.
    FullFollowerHurries = "full-follower-hurries", "P11";
    /// Of two nearly full followers, the one with more disk space gets the entries, however far
    /// behind it is.
    FullFollowerPreferred = "full-follower-preferred", "P11";
    /// A new leader keeps waiting to learn the last log index of a follower whose disk is full. It
    /// therefore never offers that follower a snapshot.
    FullFollowerForgotten = "full-follower-forgotten", "P11";

    // Bugs in the state machine.
    /// Deadlines fall due by the clock of the node that applies the tick.
    ExpireByLocalClock = "expire-by-local-clock", "P10";
    /// Replicated time follows a leader whose clock is behind.
    TimeGoesBack = "time-goes-back", "P4";
    /// A message records when this node applied it, not when it was published.
    NondeterministicApply = "nondeterministic-apply", "P10";
    /// A repeated publish is answered from its receipts, but is also appended again.
    DedupIgnored = "dedup-ignored", "P5";
    /// A repeated transaction is applied again.
    TransactionRepeated = "transaction-repeated", "P6";
    /// A schedule publishes without checking whether that occurrence was already published.
    ScheduleUnguarded = "schedule-unguarded", "P6";
    /// A queue copy publishes without checking how far others have copied meanwhile.
    CopyUnguarded = "copy-unguarded", "P6";
    /// A refused transaction keeps the changes that it had already made.
    TransactionHalf = "transaction-half", "P6";
    /// A refused transaction leaves its messages in the stored batch that it shares with others.
    RefusedStepPublishes = "refused-step-publishes", "P6";
    /// A transaction that is retried in another log entry does not find its stored receipt, and is
    /// applied again.
    RegroupedStepRepeated = "regrouped-step-repeated", "P6";
    /// A log entry defers the writes of several acknowledgements, and one of them is lost.
    DeferredRunLost = "deferred-run-lost", "P6";
    /// A producer session that was taken over still accepts requests from its previous holder.
    EpochNotChecked = "epoch-not-checked", "P5";
    /// A producer session that was taken over may be resumed by its former holder.
    FormerHolderResumes = "former-holder-resumes", "P5";
    /// A resumed consumer session still accepts credit and a detach from its previous stream.
    GenerationNotChecked = "generation-not-checked", "P4";
    /// A settle is applied whatever its token is.
    StaleSettleAccepted = "stale-settle-accepted", "P4";
    /// A redelivery does not advance the token counter, so the next lease gets the same tokens.
    TokenReused = "token-reused", "P4";
    /// Tokens restart at 1 when a queue or subscription is deleted and recreated.
    TokensBeginAgain = "tokens-begin-again", "P4";
    /// Positions restart at 1 when a queue is deleted and recreated.
    PositionsBeginAgain = "positions-begin-again", "P2";
    /// Extending a lease is confirmed and does nothing.
    ExtendIgnored = "extend-ignored", "P4";
    /// Order `total`: a message that waits for its retry does not block later messages.
    OrderLostOnRetry = "order-lost-on-retry", "P3";
    /// Order `key`: a message that waits for its retry does not block later messages with its key.
    KeyLostOnRetry = "key-lost-on-retry", "P3";
    /// Order `total`: when a lease expires, the consumer keeps its leases on later messages.
    RunNotRevoked = "run-not-revoked", "P3";
    /// Releasing a message counts as a failure.
    AttemptCountedOnRelease = "attempt-counted-on-release", "P9";
    /// A message whose lease expires counts as done, instead of being redelivered.
    DroppedOnExpiry = "dropped-on-expiry", "P9";
    /// A consumer's leases do not count against its credit.
    CreditIgnored = "credit-ignored", "P12";
    /// If a tick's budget covers only part of an expiring batch, the rest never expires.
    RestOfExpiryForgotten = "rest-of-expiry-forgotten", "P9";
    /// If an entry's budget covers only part of an ended session's leases, the rest are never
    /// released.
    RestOfSessionForgotten = "rest-of-session-forgotten", "P9";
    /// A queue's length omits messages that are waiting for a retry.
    LengthMiscounted = "length-miscounted", "P7";

    // Bugs in proposing commands.
    /// Commands are packed into an entry as if each took 128 bytes, and the entry's real size is
    /// not checked.
    EntryCapIgnored = "entry-cap-ignored", "P8";
    /// Commands are proposed without validation, so invalid ones are refused only when applied.
    CheckSkipped = "check-skipped", "P12";
    /// A precheck refuses a command based on a state that may be older than acknowledged writes.
    ForeseenWithoutBarrier = "foreseen-without-barrier", "P7";

    // Bugs in the server.
    /// A stream that resumes its consumer session is also sent the leases of the previous consumer.
    TwoHolders = "two-holders", "P4";
    /// A publish whose leader was lost is reported as definitely refused, although it may have been
    /// stored.
    UnknownReportedAsRefused = "unknown-reported-as-refused", "P11";
    /// A settle is confirmed as soon as it is proposed.
    SettleAnsweredEarly = "settle-answered-early", "P1";
    /// The replies to an entry's commands are returned in the wrong order.
    AnswersMixedUp = "answers-mixed-up", "P5";
    /// A new leader ignores sessions that do not reconnect, so they keep their leases.
    SessionsNotAdopted = "sessions-not-adopted", "P8";
    /// The leader proposes no timer entries (ticks) after the third Raft term.
    TickerStops = "ticker-stops", "P8";
    /// A leader that cannot reach its peers keeps its idle streams.
    CutOffLeaderKeepsStreams = "cut-off-leader-keeps-streams", "P8";

    /// Admission accepts every request, however many are still pending.
    AdmissionUnbounded = "admission-unbounded", "P12";
    /// Small requests wait for the memory that large, half-sent ones hold.
    RequestBudgetShared = "request-budget-shared", "P12";

    // Bugs in membership changes.
    /// A new member gets the highest current id plus one, although a removed member may have had
    /// that id.
    NodeIdUsedAgain = "node-id-used-again", "P8";
    /// A new leader does not finish a change of the voters that it finds half done.
    ChangeLeftHalfDone = "change-left-half-done", "P8";
    /// When a new member replaces one with the same name, the old one remains a voter too.
    FormerKeepsItsVote = "former-keeps-its-vote", "P8";

    // Bugs in operations, such as restarts, restores and drains.
    /// A node that leads right after startup advances replicated time to its own clock.
    OwnClockBelieved = "own-clock-believed", "P4";
    /// A snapshot that loses its stream is sent again from its beginning.
    SnapshotBeginsAgain = "snapshot-begins-again", "P8";
    /// A node starts in a directory whose restore was interrupted.
    HalfRestoreStarts = "half-restore-starts", "P14";
    /// An existing member that is still starting up tells its peers that it is a new node.
    MemberSaysNew = "member-says-new", "P8";
    /// After a restore or a recovery, numbering continues where the surviving data ends.
    LostNumbersReused = "lost-numbers-reused", "P4";
    /// A node that is drained stands for election and leads like any other.
    DrainIgnored = "drain-ignored", "P8";
    /// A member is contacted only at its old address.
    NewAddressIgnored = "new-address-ignored", "P8";

    // Bugs in the client.
    /// A producer that loses its stream forgets its unconfirmed messages, and reuses their sequence
    /// numbers.
    ClientForgetsUnanswered = "client-forgets-unanswered", "P9";
    /// A producer that lost its stream resends its unconfirmed messages in reverse order.
    ClientReordersOnReconnect = "client-reorders-on-reconnect", "P3";
    /// A producer that lost its stream renumbers its unconfirmed messages, including those that
    /// were stored.
    ClientResendsUnderNewSeq = "client-resends-under-new-seq", "P5";
    /// A follower waits for the election timeout although the leader refuses its connections.
    RefusalIgnored = "refusal-ignored", "P8";
    /// A new leader writes a scheduled backup at once, although the last one is recent.
    LastBackupIgnored = "last-backup-ignored", "P14";
    /// A transaction without a response is resent with a new sequence number.
    ClientTransactsAnew = "client-transacts-anew", "P6";
    /// A consumer that has lost its stream never attaches again.
    StopAfterLeaderLoss = "stop-after-leader-loss", "P8";
    /// A consumer delivers a message to the application although its lease has expired by the local
    /// clock.
    OverHandedOut = "over-handed-out", "P4";

    // Bugs in exchanges and the gateways.
    /// A message that goes to a dead-letter exchange stays parked too.
    DeadLetterStays = "dead-letter-stays", "P9";
    /// The gateway confirms a publish before the cluster has it.
    ConfirmBeforeCommit = "confirm-before-commit", "P1";
    /// The gateway commits the publishes of a transaction without its acknowledgements, which
    /// follow later.
    CommitInParts = "commit-in-parts", "P6";
    /// The MQTT gateway does not store the packet ids of unfinished QoS 2 exchanges.
    PacketIdsUnstored = "packet-ids-unstored", "P6";
    /// A delayed MQTT `CONNECT` takes the session from a newer connection.
    LateConnectServed = "late-connect-served", "P1";

    // Bugs in shards, partitions and Kafka transactions.
    /// A data shard serves requests before its copy of the catalogue is as new as its node's.
    ServesBeforeSync = "serves-before-sync", "P13";
    /// A data shard's leader overwrites the shard's copy of the catalogue with its node's older
    /// copy.
    OlderCatalogueApplied = "older-catalogue-applied", "P13";
    /// A revocation is confirmed before every shard has applied it.
    RevokeReturnsEarly = "revoke-returns-early", "P13";
    /// A node that has lost its replica recreates the shard, and the catalogue accepts that.
    ShardFoundedTwice = "shard-founded-twice", "P1";
    /// A node deletes a replica that the catalogue omits, although the replica is still a member of
    /// its Raft group.
    DeletedOnCatalogueAlone = "deleted-on-catalogue-alone", "P1";
    /// A move removes the old voter before the new one votes.
    VoterRemovedFirst = "voter-removed-first", "P1";
    /// Replicas are placed without regard to zones.
    ZoneIgnored = "zone-ignored", "P11";
    /// A change of the schema registry commits even if the registry has changed since it was read.
    SchemaWriteUnconditional = "schema-write-unconditional", "P6";
    /// The state machine accepts messages that were not validated against their queue's current
    /// schema.
    StaleRuleAccepted = "stale-rule-accepted", "P7";
    /// A split does not copy the deletion of a row that it has already sent.
    DeletionNotCopied = "deletion-not-copied", "P10";
    /// A shard split hands over its namespaces although their state has changed since the last
    /// copy.
    ReleaseIgnoresDigest = "release-ignores-digest", "P10";
    /// The new partitions of a running queue deliver before its old messages are finished.
    HoldEndsEarly = "hold-ends-early", "P3";
    /// The new partitions of a running queue number their tokens from 1.
    TokensRestartAtCut = "tokens-restart-at-cut", "P4";
    /// The balancer evens out the counts of replicas and leaders without regard to their load.
    CountsIgnoreLoad = "counts-ignore-load", "P8";
    /// The target of a split runs timers and background work during the import.
    ImporterTicks = "importer-ticks", "P10";
    /// The target of a split keeps its own time instead of the source's.
    ImporterUsesOwnClock = "importer-uses-own-clock", "P10";
    /// The target shard of a split numbers the items that it relays to other partitions from 1
    /// again.
    ParcelNumbersRestart = "parcel-numbers-restart", "P10";
    /// The source of a split settles messages of the namespaces that it has released.
    SourceSettlesAfterRelease = "source-settles-after-release", "P10";
    /// An upgrade is finalized without asking the data nodes.
    FinalizeSkipsDataNode = "finalize-skips-data-node", "P11";
    /// A restarted node is ready while replicas of data shards are still behind.
    ReadyBeforeAllReplicas = "ready-before-all-replicas", "P11";
    /// A partition deletes messages in transit when it sends them, before their target has them.
    OutboxTrimmedEarly = "outbox-trimmed-early", "P1";
    /// A member that becomes a data node deletes its data shards along with shard 0.
    DemotionDeletesDataShards = "demotion-deletes-data-shards", "P1";
    /// A partition stores a relayed message again when it is sent again.
    RelayRepeatStored = "relay-repeat-stored", "P5";
    /// A partition accepts an outdated relay request. The request still contains signals that the
    /// partition has already applied out of order.
    OvertakenRelayedAgain = "overtaken-relayed-again", "P5";
    /// A publish is confirmed while its messages are still in transit.
    ConfirmedBeforeRelay = "confirmed-before-relay", "P2";
    /// A partition drops relayed messages for a queue whose definition has not arrived yet.
    RelayOvertakesDefinition = "relay-overtakes-definition", "P9";
    /// When a queue is deleted, partition 0 forgets which of the queue's relayed messages it has
    /// already accepted.
    MarkerDiesWithQueue = "marker-dies-with-queue", "P5";
    /// A partition relays nothing new while partition 0 still has to pass on one of its earlier
    /// messages.
    OnwardBlocksSource = "onward-blocks-source", "P8";
    /// A fan-in's children are counted in whichever partition each runs, instead of a single one.
    FanInStaysLocal = "fan-in-stays-local", "P6";
    /// An event's state is stored in whichever partition waits for it or signals it, instead of a
    /// fixed one.
    EventStaysLocal = "event-stays-local", "P9";
    /// A backup opens the shards' snapshots without pausing relays.
    BackupWithoutPause = "backup-without-pause", "P6";
    /// If a consumer's credit is below the queue's partition count, the last partitions never get
    /// any of that credit.
    PartitionStarved = "partition-starved", "P11";
    /// After partition 0 has lost data, another partition adopts partition 0's outdated definition
    /// of a queue.
    StaleDefinitionAdopted = "stale-definition-adopted", "P1";
    /// After its transaction has committed, a handler keeps waiting until the messages have been
    /// relayed to other partitions.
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
    /// A partition that cannot reach another one directly does not fall back to relaying through
    /// partition 0.
    NoDetour = "no-detour", "P8";
    /// A request that must go to all of a queue's partitions skips the last one.
    LastPartitionUnasked = "last-partition-unasked", "P7";

    // Bugs in workflows.
    /// A workflow run suspends although its journal has a new entry that its worker has not seen.
    SuspendIgnoresSeen = "suspend-ignores-seen", "P16";
    /// Workflow replay expires waits by the current time, instead of the times in the journal.
    ReplayUsesCurrentTime = "replay-uses-current-time", "P16";
    /// Replay delivers a signal to a wait although the signal's time equals the wait's deadline.
    ReplayBreaksTiesLate = "replay-breaks-ties-late", "P16";
    /// A cancelled run skips a step that a crash may have interrupted.
    CancelSkipsInterruptedStep = "cancel-skips-interrupted-step", "P16";
    /// A worker that has lost its lease can still append to the run's journal.
    StaleLeaseRecords = "stale-lease-records", "P16";
    /// The next run of a key starts while the earlier one is suspended.
    SuspendFreesKey = "suspend-frees-key", "P16";
    /// Reusing the id of a finished run starts a new run.
    FinishedIdRestarts = "finished-id-restarts", "P16";
    /// The outcome of a finished run's step goes to a later run.
    OutcomeReachesLaterRun = "outcome-reaches-later-run", "P16";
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
                promise.is_some_and(|number| (1..=16).contains(&number)),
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
