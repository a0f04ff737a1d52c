//! Public response types. Each is converted from protobuf by its `from_wire`, so generated types
//! never appear in the public API.

mod cluster;
mod kafka;
mod load;
mod message;
mod producer;
mod queue;
mod shards;
mod subscription;

pub use cluster::{
    Act, Diagnosis, DiskState, Member, MemberVersions, Members, ReplicaStatus, Role, Survivor,
    Versions,
};
pub use kafka::{KafkaOffset, KafkaTransaction};
pub use load::{ClusterLoad, NamespaceLoad, NodeLoad, ProposedSplit, ShardLoad};
pub use message::{MessageEvent, MessageFailure, MessageState, Peeked, PeekedMessage};
pub use producer::ProducerSession;
pub use queue::{CreatedQueue, QueueCheck, QueueDetails, QueueInfo, QueueStat, StatDetails};
pub use shards::{Layout, NodeInfo, PlannedMove, ShardInfo, SplitInfo, SplitState};
pub use subscription::{ConsumerStat, CreatedSubscription, Obstacle, SubscriptionInfo, Unparked};
