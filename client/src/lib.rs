//! Typed Rust client for Quorate, a Raft-replicated message broker.
//!
//! Give the client any nodes of the cluster. It discovers the leader, follows leader changes, and
//! retries unanswered requests without duplicating or losing messages.
//!
//! ```no_run
//! use futures::StreamExt as _;
//! use quorate_client::{Client, Message, QueueSettings};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize)]
//! struct Order {
//!     id: u64,
//! }
//!
//! # async fn example() -> Result<(), quorate_client::Error> {
//! let client = Client::builder().endpoints(["http://127.0.0.1:7400"]).build()?;
//! client.queues().create("orders", QueueSettings::default()).await?;
//! let orders = client.queue::<Order>("orders");
//!
//! let producer = orders.producer().open().await?;
//! let pending = producer.send(Message::new(Order { id: 1 }).key("customer-7")).await?;
//! println!("stored at {}", pending.await?.position);
//!
//! let mut consumer = orders.consumer().attach().await?;
//! while let Some(delivery) = consumer.next().await {
//!     let delivery = delivery?;
//!     println!("order {}, attempt {}", delivery.value.id, delivery.attempt);
//!     delivery.ack().await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Most consumers are best written as a [`Worker`], which runs a handler for each message,
//! concurrently but within the subscription's ordering. The handler's return value settles the
//! message. A returned [`Transaction`] commits atomically with the acknowledgement.
//!
//! ```no_run
//! # use quorate_client::{Client, Error, Job, Transaction};
//! # #[derive(serde::Serialize, serde::Deserialize)] struct Order { id: u64 }
//! async fn reserve(job: Job<Order>) -> Result<Transaction, Error> {
//!     let charges = job.client().queue::<Order>("charges");
//!     let key = format!("order/{}", job.value.id);
//!     Ok(job.transaction().put_json(&key, &"reserved").publish(&charges, Order { id: job.value.id }))
//! }
//!
//! # async fn example(client: Client) -> Result<(), Error> {
//! client.queue::<Order>("orders").worker().concurrency(32).run(reserve).await
//! # }
//! ```
//!
//! A process of several steps, waits and compensations is best written as a [`Workflow`]: one
//! function that survives crashes. [`Run`] has an example.
//!
//! Producer and consumer sessions survive disconnects and leader changes. See [`Producer`] for the
//! behaviour on timeout. A [`Consumer`] resumes its unsettled leases, and messages that the
//! application still holds are not delivered twice.
//!
//! The same code works on a [partitioned](Queues::create_partitioned) queue. Positions, lease
//! tokens and KV keys then belong to one partition; see [`Client::partition`] and [`Job::local`].
#![warn(missing_docs)]
// Public docs must not link to private items.
#![deny(rustdoc::private_intra_doc_links)]

mod answers;
mod backoff;
mod backup;
mod by_id;
mod calls;
mod client;
mod cluster;
mod codec;
mod compat;
mod connect;
mod consumer;
mod copying;
mod core;
mod credentials;
mod error;
mod inbox;
mod joins;
mod json;
mod kv;
mod message;
mod message_status;
mod moving;
#[doc(hidden)]
pub mod mqtt;
mod namespaces;
mod partitioned;
#[cfg(feature = "postgres")]
pub mod postgres;
mod producer;
mod queue;
mod queues;
mod random;
mod reader;
mod reason;
mod redirects;
mod request;
mod router;
mod routes;
mod runs;
mod schedules;
mod schemas;
mod select;
mod session;
mod settings;
mod silence;
mod status;
mod subscriptions;
mod tls;
mod topology;
mod trace;
mod transaction;
mod users;
mod worker;
mod workflow;

pub use answers::{
    Act, ClusterLoad, ConsumerStat, CreatedQueue, CreatedSubscription, Diagnosis, DiskState,
    KafkaOffset, KafkaTransaction, Layout, Member, MemberVersions, Members, MessageEvent,
    MessageFailure, MessageState, NamespaceLoad, NodeInfo, NodeLoad, Obstacle, Peeked,
    PeekedMessage, PlannedMove, ProducerSession, ProposedSplit, QueueCheck, QueueDetails,
    QueueInfo, QueueStat, ReplicaStatus, Role, ShardInfo, ShardLoad, SplitInfo, SplitState,
    StatDetails, SubscriptionInfo, Survivor, Unparked, Versions,
};
pub use backup::Backup;
pub use client::{Client, ClientBuilder};
pub use cluster::Cluster;
pub use codec::{Codec, Json, Protobuf, Raw};
#[expect(deprecated, reason = "they stay for the programs that use them")]
pub use compat::{Order, State, StateEntry, wire};
pub use connect::{BoxedIo, Connector, Io, TcpConnector};
pub use consumer::{
    BufferLimit, Consumer, ConsumerBuilder, Delivery, FailedSettle, Outcome, ReceiveError,
    Undecodable,
};
pub use copying::{Copied, Copying};
pub use error::{Details, EndpointAnswer, Error, Reason, Refusal, Unmet};
pub use joins::{EVENT, StepOutcome};
pub use kv::{Kv, KvEntry, Snapshot};
pub use message::{Message, Meta};
pub use message_status::{Finish, MessageStatus};
pub use moving::Moving;
pub use namespaces::{KeyUsage, Namespace, NamespaceDetails, Namespaces, Occupation, Quotas};
pub use partitioned::partition_of;
pub use producer::{Pending, Producer, ProducerBuilder, Receipt};
pub use queue::{Queue, RawQueue};
pub use queues::{Peek, Queues, Which};
pub use quorate_terms::schemas::{Format as SchemaFormat, Level as Compatibility};
pub use random::{Random, SystemRandom};
pub use reader::{Reader, StoredMessage};
pub use request::{REPLY_PARTITION, REPLY_TO};
pub use runs::{EntryKind, RunDetails, RunId, RunInfo, RunPage, RunState, TimelineEntry};
pub use schedules::{Cron, Schedule, Schedules};
pub use schemas::{Schema, SchemaList, SchemaReference, SchemaSubject, SchemaVersion, Schemas};
pub use select::{Filter, Selector, Start};
pub use settings::{
    Compression, DeliveryOrder, Forward, NewQueue, OnExhausted, OnFull, QueueSettings, QueueSpec,
    Retain, SubscriptionOptions, SubscriptionSettings,
};
pub use subscriptions::Subscriptions;
pub use tls::Tls;
pub use topology::{
    Binding, DeadLetter, DeclaredQueue, Exchange, ExchangeKind, QueueOptions, ReadyLimit, Topology,
};
pub use trace::{ScopeTracer, TRACEPARENT, TRACESTATE, TraceContext, Tracer};
pub use transaction::{Committed, Placed, Skipped, Tolerance, Transaction};
pub use users::{Grant, NewUser, Permission, Proof, Resource, Token, User, Users};
pub use worker::{Batches, Handled, Job, OnConflict, OnUndecodable, Worker, Working};
#[doc(hidden)]
pub use workflow::engine;
pub use workflow::{
    Fail, Local, LocalStep, Mismatch, QueueStep, Queued, Run, RunError, Signal, Started, Step,
    StepBuilder, Workflow, WorkflowWorker,
};
