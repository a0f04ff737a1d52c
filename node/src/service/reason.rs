//! Stable error reason codes, shared by all protocols, each with a retry flag and a default hint.

macro_rules! reasons {
    ($($(#[$doc:meta])* $variant:ident = $text:literal, $retry:literal, $action:literal;)*) => {
        /// The machine-readable cause of a failed request.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason {
            $($(#[$doc])* $variant,)*
        }

        impl Reason {
            /// Every reason.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The stable code sent to clients, such as `NOT_LEADER`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }

            /// Whether the same request may succeed later without a change.
            pub const fn retry(self) -> bool {
                match self {
                    $(Self::$variant => $retry,)*
                }
            }

            /// The default hint on how to resolve the error.
            pub const fn action(self) -> &'static str {
                match self {
                    $(Self::$variant => $action,)*
                }
            }
        }
    };
}

reasons! {
    /// Another node leads the shard.
    NotLeader = "NOT_LEADER", true, "send the request to the leader";
    /// No leader backed by a majority is known.
    NoQuorum = "NO_QUORUM", true, "restart the members that are down, then retry";
    /// The node is about to stop.
    ShuttingDown = "SHUTTING_DOWN", true, "retry on another node";
    /// The caller's user record changed during the request.
    AccessChanged = "ACCESS_CHANGED", true, "retry; the user's updated permissions will apply";
    /// Credentials are missing or invalid.
    Unauthenticated = "UNAUTHENTICATED", false, "provide a token with --token-file or the QUORATE_TOKEN_FILE environment variable";
    /// The user lacks a required permission.
    PermissionDenied = "PERMISSION_DENIED", false, "ask an administrator to grant the permission: `quorate grant add`";
    /// A memory, rate or concurrency limit is reached.
    Overloaded = "OVERLOADED", true, "back off, then retry";
    /// The request may or may not have taken effect.
    Unknown = "UNKNOWN", true, "retry in the same session, so that the request is not applied twice";
    /// The request is malformed, or a field is out of range.
    Invalid = "INVALID", false, "correct the request";
    /// No such namespace.
    UnknownNamespace = "UNKNOWN_NAMESPACE", false, "check `quorate namespace list`, or ask an administrator to create the namespace";
    /// A namespace with that name already exists.
    NamespaceExists = "NAMESPACE_EXISTS", false, "choose another name, or update the namespace";
    /// Only an empty namespace can be deleted.
    NamespaceInUse = "NAMESPACE_IN_USE", false, "delete its queues and keys first";
    /// No such exchange.
    UnknownExchange = "UNKNOWN_EXCHANGE", false, "create the exchange first";
    /// The resource is still used by consumers, messages, bindings or exchanges.
    InUse = "IN_USE", false, "remove what is in the way, then retry";
    /// A quota of the namespace is reached.
    QuotaReached = "QUOTA_REACHED", false, "reduce usage, or ask an administrator to raise the quota: `quorate namespace update`";
    /// No such queue.
    UnknownQueue = "UNKNOWN_QUEUE", false, "create the queue first";
    /// No such subscription.
    UnknownSubscription = "UNKNOWN_SUBSCRIPTION", false, "create the subscription first";
    /// No such message.
    UnknownMessage = "UNKNOWN_MESSAGE", false, "list the queue's messages with `quorate peek`";
    /// No such key in the key-value store. gRPC reports an absent key without an error.
    UnknownKey = "UNKNOWN_KEY", false, "list the keys with `quorate kv list`";
    /// No such producer session.
    UnknownProducer = "UNKNOWN_PRODUCER", false, "open a new session; messages without a receipt may or may not have been stored";
    /// No such consumer session.
    UnknownConsumer = "UNKNOWN_CONSUMER", false, "attach with a new session";
    /// No such member.
    UnknownMember = "UNKNOWN_MEMBER", false, "check the member names with `quorate cluster status`";
    /// No such user.
    UnknownUser = "UNKNOWN_USER", false, "check the name with `quorate user list`";
    /// A user with that name already exists.
    UserExists = "USER_EXISTS", false, "choose another name, or update the user";
    /// The change would leave the cluster without an administrator.
    LastAdmin = "LAST_ADMIN", false, "first create another administrator with a password or a non-expiring token";
    /// A queue of that name exists with other settings.
    QueueExists = "QUEUE_EXISTS", false, "update the queue or its subscription instead, or choose another name";
    /// A subscription of that name exists with other settings.
    SubscriptionExists = "SUBSCRIPTION_EXISTS", false, "choose another name, or update the subscription";
    /// The settings were changed since they were read.
    RevisionChanged = "REVISION_CHANGED", false, "read the settings again, then apply the change to them";
    /// A queue keeps at least one subscription.
    LastSubscription = "LAST_SUBSCRIPTION", false, "create another subscription first, or delete the queue";
    /// The message is already due.
    NotDelayed = "NOT_DELAYED", false, "only a message that is still delayed in every subscription can be cancelled or rescheduled";
    /// The position is outside of what the queue stores.
    OutOfRange = "OUT_OF_RANGE", false, "choose a position that the queue still retains, or use earliest or latest";
    /// A limit of the queue's settings is reached.
    QueueFull = "QUEUE_FULL", false, "consume or discard messages, or raise the queue's limit, then publish again";
    /// A built-in limit is reached.
    LimitReached = "LIMIT_REACHED", false, "remove unused resources, or spread them over several namespaces";
    /// Disks are nearly full.
    NoSpace = "NO_SPACE", true, "consume or delete messages, or add disk space; acknowledgements still work";
    /// No queue has a route for the subject.
    Unroutable = "UNROUTABLE", false, "add a route for the subject to a queue (`quorate queue update --route`), or correct the subject";
    /// A transaction's precondition does not hold.
    PreconditionFailed = "PRECONDITION_FAILED", false, "read the current values again, then retry with them";
    /// Another producer opened the session.
    ProducerFenced = "PRODUCER_FENCED", false, "use only one producer per session name";
    /// A batch is missing before this one.
    SequenceGap = "SEQUENCE_GAP", false, "resend, starting from the first batch without a receipt";
    /// The producer already acknowledged this receipt, so it is no longer stored.
    ReceiptForgotten = "RECEIPT_FORGOTTEN", false, "do not resend a request after acknowledging its receipt with acked_seq";
    /// Another stream attached the consumer session.
    ConsumerFenced = "CONSUMER_FENCED", false, "use only one stream per consumer session";
    /// The lease has ended.
    StaleLease = "STALE_LEASE", false, "stop processing the message: it is already settled or will be redelivered";
    /// The lease token was never issued for this message.
    NeverLeased = "NEVER_LEASED", false, "settle only delivered messages, using the lease token from the delivery";
    /// Removing the member would lose quorum.
    QuorumAtRisk = "QUORUM_AT_RISK", false, "bring the other members back online or add new ones, then retry the removal";
    /// A member does not support the version, or did not confirm it.
    VersionNotRead = "VERSION_NOT_READ", false, "upgrade or remove the member; `quorate cluster version` lists each member's versions";
    /// A member is unreachable or cannot perform the operation.
    MemberUnfit = "MEMBER_UNFIT", true, "check `quorate cluster status`, then retry or choose another member";
    /// The namespace is in another shard.
    WrongShard = "WRONG_SHARD", false, "send the request again with that shard in the `quorate-shard` header";
    /// The request must name a shard, but does not.
    ClientTooOld = "CLIENT_TOO_OLD", false, "upgrade the client, or set the `quorate-shard` header";
    /// No such shard.
    UnknownShard = "UNKNOWN_SHARD", false, "check the ids with `quorate shard list`";
    /// A revocation is committed, but not in force in every shard yet.
    ShardsLagging = "SHARDS_LAGGING", false, "do not repeat it; those shards may accept the old credentials until they reach shard 0, so check `quorate shard list`";
    /// The request acts on only one partition of a queue, but does not name a partition.
    PartitionRequired = "PARTITION_REQUIRED", false, "name a partition, for example with --partition";
    /// The parts of a transaction do not share a partition.
    CrossPartition = "CROSS_PARTITION", false, "give the queues the same number of partitions: `quorate queue update --partitions P --remap-keys`";
    /// The namespace has fewer partitions than were requested for a queue.
    TooFewPartitions = "TOO_FEW_PARTITIONS", false, "ask an administrator to add them: `quorate namespace update --partitions N`";
    /// The request is committed, but another partition has not taken it yet.
    InTransit = "IN_TRANSIT", true, "do not send it anew: it arrives when that partition takes it; `quorate queue show` lists what waits";
    /// An internal error.
    Internal = "INTERNAL", false, "check the node's log";
}
