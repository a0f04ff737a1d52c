//! The table of operations. One row declares an operation; `declare.rs` generates [`Op`],
//! [`Command`] and the dispatch from it.
//!
//! In a row, `c` is the operation's message:
//! - `reply`: the typed result for [`Ask`]; absent if no client proposes the operation.
//! - `validate`: checks that need no state.
//! - `precheck`: refusals that the leader can find without an entry. It is `Ok(())` for operations
//!   that clients repeat until they are done, since their reply depends on the log order, and for
//!   small operations that rarely fail.
//! - `weight`: the number of rows that the operation may touch; see [`crate::weight`].
//! - `audit`: the audit event, its namespace and its subject.
//!
//! Tags are frozen. A new row needs a new format version: see [`crate::versions`].

use super::Permission::{Consume, Manage, Redrive};
use super::declare::operations;
use super::*;
use crate::acts::{self, AuditEvent};
use crate::error::{Done, Stop};
use crate::reply::{
    Appended, Attached, PositionRun, ProducerOpened, QueueCreated, Refusal, Reply, Settled,
    SubCreated, Transacted, Unparked,
};
use crate::store::{Read, Store};
use crate::tx::Tx;
use crate::weight::{self, INCREMENTAL, SMALL, WHOLE_ENTRY};
use crate::{ops, precheck, split, transit, validate};

operations! {
    |c, store, tx|

    /// Creates a queue.
    1 CreateQueue {
        reply: QueueCreated = Reply::QueueCreated { settings, created, created_at_ms, queue }
            => QueueCreated { settings, created, created_at_ms, queue },
        validate: validate::check_create_queue(c),
        precheck: Ok(()),
        apply: ops::create_queue(tx, &c),
        weight: SMALL,
        audit: acts::queue_event(Act::CreateQueue, &c.namespace, &c.name),
        access: Access::Queue(Manage, &c.name),
    }
    /// Deletes a queue and its messages.
    2 DeleteQueue {
        reply: () = Reply::Done => (),
        validate: validate::check_queue_path(&c.namespace, "name", &c.name),
        precheck: Ok(()),
        apply: ops::delete_queue(tx, &c),
        weight: WHOLE_ENTRY,
        audit: acts::queue_event(Act::DeleteQueue, &c.namespace, &c.name),
        access: Access::Queue(Manage, &c.name),
    }
    /// Opens or resumes a producer session, fencing its previous holder.
    3 OpenProducer {
        reply: ProducerOpened = Reply::ProducerOpened(opened) => opened,
        validate: validate::check_open_producer(c),
        precheck: Ok(()),
        apply: ops::open_producer(tx, &c),
        weight: SMALL,
        audit: None,
        access: Access::Namespace(Permission::Publish),
    }
    /// Ends a producer session.
    4 CloseProducer {
        reply: () = Reply::Done => (),
        validate: Ok(()),
        precheck: Ok(()),
        apply: ops::close_producer(tx, c),
        weight: SMALL,
        audit: None,
        access: Access::Session,
    }
    /// Appends messages to a queue.
    5 Publish {
        reply: Vec<PositionRun> = Reply::Published { positions } | Reply::Relaying { positions, .. } => positions,
        validate: validate::check_publish(c),
        precheck: precheck::check_publish(store, c),
        apply: ops::publish(tx, c),
        weight: weight::of_batch(c.lengths.len(), c.attributes),
        audit: None,
        access: Access::Messages(c),
    }
    /// Opens or resumes a consumer session.
    6 Attach {
        reply: Attached = Reply::Attached(attached) => attached,
        validate: validate::check_attach(c),
        precheck: precheck::check_sub_exists(store, &c.namespace, &c.queue, &c.subscription),
        apply: ops::attach(tx, c),
        weight: SMALL,
        audit: None,
        access: Access::Queue(Consume, &c.queue),
    }
    /// Sets a consumer's credit: how many unsettled messages it may hold.
    7 Credit {
        reply: () = Reply::Done => (),
        validate: validate::check_credit(c),
        precheck: Ok(()),
        apply: ops::credit(tx, c),
        weight: SMALL,
        audit: None,
        access: Access::Session,
    }
    /// Ends a consumer session and releases its leases.
    8 Detach {
        reply: () = Reply::Done => (),
        validate: Ok(()),
        precheck: Ok(()),
        apply: ops::detach(tx, c),
        weight: INCREMENTAL,
        audit: None,
        access: Access::Session,
    }
    /// Acknowledges, returns or extends leases.
    9 Settle {
        reply: Settled = Reply::Settled(settled) => settled,
        validate: validate::check_settle(c),
        precheck: Ok(()),
        apply: ops::settle(tx, &c),
        weight: c.ranges.iter().map(weight::of_settle_range).sum(),
        audit: None,
        access: Access::Session,
    }
    /// Advances time: expires leases, readies retries, ends idle sessions.
    10 Tick {
        validate: Ok(()),
        precheck: Ok(()),
        apply: ops::tick(tx),
        weight: INCREMENTAL,
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// Allocates ids for new members.
    11 GiveNodeIds {
        validate: Ok(()),
        precheck: Ok(()),
        apply: ops::give_node_ids(tx, c),
        weight: SMALL,
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// Changes a queue's settings.
    12 UpdateQueue {
        reply: u64 = Reply::Updated { revision } => revision,
        validate: validate::check_update_queue(c),
        precheck: precheck::check_queue_exists(store, &c.namespace, &c.name),
        apply: ops::update_queue(tx, &c),
        weight: INCREMENTAL,
        audit: acts::queue_event(Act::UpdateQueue, &c.namespace, &c.name),
        access: Access::Queue(Manage, &c.name),
    }
    /// Removes the messages of a queue that are not leased.
    13 Purge {
        reply: () = Reply::Done => (),
        validate: validate::check_queue_path(&c.namespace, "name", &c.name),
        precheck: precheck::check_queue_exists(store, &c.namespace, &c.name),
        apply: ops::purge(tx, &c),
        weight: WHOLE_ENTRY,
        audit: acts::queue_event(Act::PurgeQueue, &c.namespace, &c.name),
        access: Access::Queue(Manage, &c.name),
    }
    /// Adds a subscription to a queue.
    14 CreateSub {
        reply: SubCreated = Reply::SubCreated { settings, created } => SubCreated { settings, created },
        validate: validate::check_create_sub(c),
        precheck: precheck::check_queue_exists(store, &c.namespace, &c.queue),
        apply: ops::create_sub(tx, &c),
        weight: INCREMENTAL,
        audit: acts::sub_event(Act::CreateSubscription, &c.namespace, &c.queue, &c.name),
        access: Access::Queue(Manage, &c.queue),
    }
    /// Changes a subscription's settings.
    15 UpdateSub {
        reply: u64 = Reply::Updated { revision } => revision,
        validate: validate::check_update_sub(c),
        precheck: precheck::check_sub_exists(store, &c.namespace, &c.queue, &c.name),
        apply: ops::update_sub(tx, &c),
        weight: SMALL,
        audit: acts::sub_event(Act::UpdateSubscription, &c.namespace, &c.queue, &c.name),
        access: Access::Queue(Manage, &c.queue),
    }
    /// Deletes a subscription and its progress.
    16 DeleteSub {
        reply: () = Reply::Done => (),
        validate: validate::check_sub_path(&c.namespace, &c.queue, "name", &c.name),
        precheck: Ok(()),
        apply: ops::delete_sub(tx, &c),
        weight: WHOLE_ENTRY,
        audit: acts::sub_event(Act::DeleteSubscription, &c.namespace, &c.queue, &c.name),
        access: Access::Queue(Manage, &c.queue),
    }
    /// Pauses or resumes a subscription.
    17 Pause {
        reply: () = Reply::Done => (),
        validate: validate::check_sub_path(&c.namespace, &c.queue, "name", &c.name),
        precheck: precheck::check_sub_exists(store, &c.namespace, &c.queue, &c.name),
        apply: ops::pause(tx, &c),
        weight: SMALL,
        audit: acts::pause_event(c),
        access: Access::Queue(Manage, &c.queue),
    }
    /// Moves a subscription to another position.
    18 Seek {
        reply: u64 = Reply::Sought { position } => position,
        validate: validate::check_seek(c),
        precheck: precheck::check_sub_exists(store, &c.namespace, &c.queue, &c.name),
        apply: ops::seek(tx, &c),
        weight: INCREMENTAL,
        audit: acts::sub_event(Act::SeekSubscription, &c.namespace, &c.queue, &c.name),
        access: Access::Queue(Manage, &c.queue),
    }
    /// Cancels a delayed message, or changes its delivery time.
    19 Reschedule {
        reply: () = Reply::Done => (),
        validate: validate::check_reschedule(c),
        precheck: precheck::check_queue_exists(store, &c.namespace, &c.queue),
        apply: ops::reschedule(tx, &c),
        weight: SMALL,
        audit: acts::queue_event(Act::RescheduleMessage, &c.namespace, &c.queue),
        access: Access::Queue(Manage, &c.queue),
    }
    /// Redrives or discards parked messages.
    20 Unpark {
        reply: Unparked = Reply::Unparked { messages, job } => Unparked { messages, job },
        validate: validate::check_unpark(c),
        precheck: precheck::check_sub_exists(store, &c.namespace, &c.queue, &c.subscription),
        apply: ops::unpark(tx, &c),
        weight: INCREMENTAL,
        audit: acts::unpark_event(c),
        access: Access::Queue(Redrive, &c.queue),
    }
    /// Settles, publishes and writes keys, all or nothing.
    21 Transact {
        reply: Transacted = Reply::Transacted(done) => done,
        validate: validate::check_transact(c),
        precheck: precheck::check_transact(store, c),
        apply: ops::transact(tx, &c),
        weight: weight::of_transaction(c),
        audit: acts::schedule_event(c).or_else(|| acts::workflow_run_event(c)),
        access: Access::Transaction(c),
    }
    /// Raises the active format version.
    22 RaiseVersion {
        validate: Ok(()),
        precheck: Ok(()),
        apply: ops::raise_version(tx, c),
        weight: SMALL,
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// Creates, changes or deletes a user.
    23 PutUser {
        reply: u64 = Reply::Updated { revision } => revision,
        validate: validate::check_put_user(c),
        precheck: Ok(()),
        apply: ops::put_user(tx, c),
        weight: SMALL,
        audit: acts::put_user_event(c),
        access: Access::User(&c.name),
    }
    /// Creates, changes or deletes a namespace.
    24 PutNamespace {
        reply: u64 = Reply::Updated { revision } => revision,
        validate: validate::check_put_namespace(c),
        precheck: Ok(()),
        apply: ops::put_namespace(tx, &c),
        weight: SMALL,
        audit: acts::put_namespace_event(c),
        access: Access::ClusterAdmin,
    }
    /// Adds an audit record for an administrative action that has no command of its own, such as a
    /// membership change.
    25 RecordAudit {
        reply: () = Reply::Done => (),
        validate: validate::check_record_audit(c),
        precheck: Ok(()),
        apply: Ok(Reply::Done),
        weight: SMALL,
        audit: Some((c.act(), "", c.subject.clone())),
        access: Access::ClusterAdmin,
    }
    /// After a data loss, skips the positions, tokens and ids that the lost log may have issued.
    26 BeginEpoch {
        validate: Ok(()),
        precheck: Ok(()),
        apply: ops::begin_epoch(tx, c),
        weight: SMALL,
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// Creates a queue with options. If it exists, restarts the timer after which it expires when
    /// unused.
    27 DeclareQueue {
        reply: () = Reply::Done => (),
        validate: validate::check_declare_queue(c),
        precheck: Ok(()),
        apply: ops::declare_queue(tx, &c),
        weight: SMALL,
        audit: acts::queue_event(Act::CreateQueue, &c.create.namespace, &c.create.name),
        access: Access::Queue(Manage, &c.create.name),
    }
    /// Keeps an unused queue from expiring.
    28 RenewQueue {
        reply: () = Reply::Done => (),
        validate: validate::check_queue_path(&c.namespace, "name", &c.name),
        precheck: Ok(()),
        apply: ops::renew_queue(tx, &c),
        weight: SMALL,
        audit: None,
        access: Access::AnyOn(&c.name),
    }
    /// Deletes a queue, optionally only if it is unused or empty.
    29 RemoveQueue {
        reply: () = Reply::Done => (),
        validate: validate::check_queue_path(&c.namespace, "name", &c.name),
        precheck: Ok(()),
        apply: ops::remove_queue(tx, &c),
        weight: WHOLE_ENTRY,
        audit: acts::queue_event(Act::DeleteQueue, &c.namespace, &c.name),
        access: Access::Queue(Manage, &c.name),
    }
    /// Creates an exchange.
    30 DeclareExchange {
        reply: () = Reply::Done => (),
        validate: validate::check_declare_exchange(c),
        precheck: Ok(()),
        apply: ops::declare_exchange(tx, &c),
        weight: SMALL,
        audit: acts::queue_event(Act::CreateExchange, &c.namespace, &c.name),
        access: Access::Queue(Manage, &c.name),
    }
    /// Deletes an exchange. The reply is false if bindings remain, in which case the command must
    /// be repeated.
    31 RemoveExchange {
        reply: bool = Reply::ExchangeRemoved { is_gone } => is_gone,
        validate: validate::check_queue_path(&c.namespace, "name", &c.name),
        precheck: Ok(()),
        apply: ops::remove_exchange(tx, &c),
        weight: 2 * WHOLE_ENTRY,
        audit: acts::queue_event(Act::DeleteExchange, &c.namespace, &c.name),
        access: Access::Queue(Manage, &c.name),
    }
    /// Adds or removes a binding.
    32 Bind {
        reply: () = Reply::Done => (),
        validate: validate::check_bind(c),
        precheck: Ok(()),
        apply: ops::bind(tx, &c),
        weight: INCREMENTAL,
        audit: acts::bind_event(c),
        access: Access::Queue(Manage, &c.binding.target),
    }
    /// Sets a subscription's limits, and how long it keeps the status of finished messages.
    33 SetSubOptions {
        reply: () = Reply::Done => (),
        validate: validate::check_set_sub_options(c),
        precheck: Ok(()),
        apply: ops::set_sub_options(tx, c),
        weight: SMALL,
        audit: acts::sub_event(Act::UpdateSubscription, &c.namespace, &c.queue, &c.name),
        access: Access::Queue(Manage, &c.queue),
    }
    /// Replaces the catalogue's list of nodes and shards.
    34 PutLayout {
        reply: u64 = Reply::Updated { revision } => revision,
        validate: validate::check_layout(&c.layout),
        precheck: Ok(()),
        apply: ops::put_layout(tx, c),
        weight: INCREMENTAL,
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// Creates a namespace in a data shard.
    35 PlaceNamespace {
        reply: u64 = Reply::Updated { revision } => revision,
        validate: validate::check_place_namespace(c),
        precheck: Ok(()),
        apply: ops::place_namespace(tx, &c),
        weight: INCREMENTAL,
        audit: Some((Act::CreateNamespace, "", c.name.clone())),
        access: Access::ClusterAdmin,
    }
    /// Completes or abandons the deletion of a namespace in a data shard.
    36 ClosePlacement {
        validate: validate::check_close_placement(c),
        precheck: Ok(()),
        apply: ops::close_placement(tx, &c),
        weight: SMALL,
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// Updates a shard's copy of the catalogue (cluster metadata).
    37 SyncCatalogue {
        validate: validate::check_sync_catalogue(c),
        precheck: Ok(()),
        apply: ops::sync_catalogue(tx, c),
        weight: INCREMENTAL + 2 * SMALL * c.records() as u64,
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// Creates a partitioned queue, or raises the number of a queue's partitions.
    38 PartitionQueue {
        validate: validate::check_partition_queue(c),
        precheck: Ok(()),
        apply: ops::partition_queue(tx, &c),
        weight: INCREMENTAL,
        audit: acts::queue_event(
            if c.raises { Act::UpdateQueue } else { Act::CreateQueue },
            &c.create.namespace,
            &c.create.name,
        ),
        access: Access::Queue(Manage, &c.create.name),
    }
    /// Accepts messages or queue definitions that another partition relays.
    39 Relay {
        validate: validate::check_relay(c),
        precheck: Ok(()),
        apply: ops::relay(tx, &c),
        weight: weight::of_relay(c),
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// Deletes relayed batches from their source partition, once their target partitions have
    /// received them.
    40 TrimRelayed {
        validate: validate::check_trim_relayed(c),
        precheck: Ok(()),
        apply: transit::trim(tx, &c),
        weight: SMALL * c.numbers.len() as u64,
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// Creates a log queue.
    41 CreateLog {
        reply: () = Reply::Done => (),
        validate: validate::check_create_log(c),
        precheck: Ok(()),
        apply: ops::create_log(tx, &c),
        weight: INCREMENTAL,
        audit: acts::queue_event(Act::CreateQueue, &c.namespace, &c.name),
        access: Access::Queue(Manage, &c.name),
    }
    /// Changes a log queue's settings.
    42 UpdateLog {
        reply: () = Reply::Done => (),
        validate: validate::check_update_log(c),
        precheck: Ok(()),
        apply: ops::update_log(tx, &c),
        weight: INCREMENTAL,
        audit: acts::queue_event(Act::UpdateQueue, &c.namespace, &c.name),
        access: Access::Queue(Manage, &c.name),
    }
    /// Appends a batch to one partition.
    43 Append {
        reply: Appended = Reply::Appended(appended) => appended,
        validate: validate::check_append(c),
        precheck: Ok(()),
        apply: ops::append_batch(tx, &c),
        weight: weight::of_append(c),
        audit: None,
        access: Access::Queue(Permission::Publish, &c.queue),
    }
    /// Begins, commits or aborts a Kafka transaction in one partition.
    44 Mark {
        reply: () = Reply::Done => (),
        validate: validate::check_mark(c),
        precheck: Ok(()),
        apply: ops::mark(tx, &c),
        weight: INCREMENTAL / 2,
        audit: None,
        access: Access::Queue(Manage, &c.queue),
    }
    /// Deletes the start of a log queue. The reply is the log's new first offset.
    45 TrimLog {
        reply: u64 = Reply::Sought { position } => position,
        validate: validate::check_queue_path(&c.namespace, "queue", &c.queue),
        precheck: Ok(()),
        apply: ops::trim_log(tx, &c),
        weight: INCREMENTAL,
        audit: acts::queue_event(Act::PurgeQueue, &c.namespace, &c.queue),
        access: Access::Queue(Manage, &c.queue),
    }
    /// Lists the partitions that are down, so that messages without a key avoid them.
    46 AvoidPartitions {
        validate: validate::check_avoid_partitions(c),
        precheck: Ok(()),
        apply: ops::avoid_partitions(tx, c),
        weight: SMALL,
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// Stores copied rows in the target shard of a split.
    47 Import {
        validate: validate::check_import(c),
        precheck: Ok(()),
        apply: split::import(tx, c),
        weight: INCREMENTAL + 4 * c.rows.len() as u64,
        audit: None,
        access: Access::ClusterAdmin,
    }
    /// In the source shard of a split, hands over the namespaces or aborts the split.
    48 EndSplit {
        validate: validate::check_end_split(c),
        precheck: Ok(()),
        apply: split::end(tx, &c),
        weight: WHOLE_ENTRY,
        audit: None,
        access: Access::ClusterAdmin,
    }
}
