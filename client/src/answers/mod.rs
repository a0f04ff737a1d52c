//! What the cluster answers to questions, in the client's own types: the wire ends in the `from_wire` beside
//! each.

mod cluster;
mod message;
mod producer;
mod queue;
mod subscription;

pub use cluster::{
    Act, Diagnosis, DiskState, Member, MemberVersions, Members, ReplicaStatus, Role, Survivor, Versions,
};
pub use message::{MessageEvent, MessageFailure, MessageState, Peeked, PeekedMessage};
pub use producer::ProducerSession;
pub use queue::{CreatedQueue, QueueInfo, QueueStat};
pub use subscription::{ConsumerStat, CreatedSubscription, Obstacle, SubscriptionInfo, Unparked};
