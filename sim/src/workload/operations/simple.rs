//! Wrappers for the API operations that need only one client call, such as deleting a queue. Each
//! makes the call and records it for later checking.

use std::time::Duration;

use quorate_client::{
    Cron, Grant, NewUser, Permission, QueueInfo, QueueStat, Quotas, ReplicaStatus, Resource,
    Snapshot, Start,
};

use super::open_producer::Open;
use super::{Consumer, Delivery};
use crate::history::{Answer, Call};
use crate::plan::Spread;
use crate::workload::context::Cx;
use crate::world::{NEXT, token_of};

/// Reads the audit log.
pub(crate) async fn audit(cx: &Cx) -> Result<(), Answer> {
    cx.management_call("", "audit", cx.client.cluster().audit(0, None))
        .await
}

/// Waits for a key of the KV to change.
pub(crate) async fn await_kv(
    cx: &Cx,
    key: &str,
    version: u64,
    at_most: Duration,
) -> Result<(), Answer> {
    cx.management_call("", "await_kv", cx.client.kv().wait(key, version, at_most))
        .await
}

/// Asks what a user may do.
pub(crate) async fn can(cx: &Cx, user: &str, queue: &str) -> Result<(), Answer> {
    let work = async {
        cx.client
            .users()
            .can(user, Permission::Publish, Resource::Queue, queue)
            .await
    };
    cx.management_call(queue, "can", work).await
}

/// Ends a producer session. The checks match this call to the latest session that was opened under
/// the same name.
pub(crate) async fn close_producer(cx: &Cx, open: Open) -> Result<(), Answer> {
    let session = open.producer.session().to_owned();
    cx.call(
        Call::CloseProducer { session },
        open.producer.close(),
        |()| Answer::Done,
    )
    .await
}

/// Creates a namespace.
pub(crate) async fn create_namespace(cx: &Cx, name: &str, quotas: Quotas) -> Result<(), Answer> {
    let namespaces = cx.client.namespaces();
    match cx.shared.plan.layout.spread {
        Spread::DataShards => {
            cx.management_call(
                "",
                "create_namespace",
                namespaces.create_partitioned(name, quotas, 1),
            )
            .await
        }
        _ => {
            cx.management_call("", "create_namespace", namespaces.create(name, quotas))
                .await
        }
    }
}

/// Adds the user's predictable token (see [`token_of`]) again, under another name.
pub(crate) async fn create_token(cx: &Cx, user: &str, ttl: Option<Duration>) -> Result<(), Answer> {
    cx.management_call(
        "",
        "create_token",
        cx.client
            .users()
            .add_token(user, "another", &token_of(user), ttl),
    )
    .await
}

/// Creates a user with a predictable token (see [`token_of`]).
pub(crate) async fn create_user(cx: &Cx, user: &str, grants: Vec<Grant>) -> Result<(), Answer> {
    let new = NewUser {
        password: None,
        token: Some(("known".into(), token_of(user))),
        grants,
    };
    cx.management_call("", "create_user", cx.client.users().create(user, new))
        .await
}

/// Deletes a namespace.
pub(crate) async fn delete_namespace(cx: &Cx, name: &str) -> Result<(), Answer> {
    cx.management_call("", "delete_namespace", cx.client.namespaces().delete(name))
        .await
}

/// Deletes a queue. The checks match this call, by queue name, to a log entry applied while the
/// call ran.
pub(crate) async fn delete_queue(cx: &Cx, queue: &str) -> Result<(), Answer> {
    let queues = cx.client.queues();
    cx.call(
        Call::DeleteQueue {
            queue: queue.to_owned(),
        },
        queues.delete(queue),
        |()| Answer::Done,
    )
    .await
}

/// Deletes a schedule.
pub(crate) async fn delete_schedule(cx: &Cx, name: &str) -> Result<(), Answer> {
    cx.management_call("", "delete_schedule", cx.client.schedules().delete(name))
        .await
}

/// Deletes a subscription.
pub(crate) async fn delete_subscription(cx: &Cx, queue: &str, name: &str) -> Result<(), Answer> {
    cx.management_call(
        queue,
        "delete_subscription",
        cx.client.subscriptions(queue).delete(name),
    )
    .await
}

/// Deletes a user.
pub(crate) async fn delete_user(cx: &Cx, user: &str) -> Result<(), Answer> {
    cx.management_call("", "delete_user", cx.client.users().delete(user))
        .await
}

/// Ends a consumer's session. The checks find the session in the log through its attach call.
pub(crate) async fn detach(cx: &Cx, queue: &str, consumer: Consumer) -> Result<(), Answer> {
    cx.call(
        Call::Detach {
            queue: queue.to_owned(),
        },
        consumer.detach(),
        |()| Answer::Done,
    )
    .await
}

/// Asks why a subscription is not delivering messages.
pub(crate) async fn explain(cx: &Cx, queue: &str, name: &str) -> Result<(), Answer> {
    cx.management_call(
        queue,
        "explain",
        cx.client.subscriptions(queue).explain(name),
    )
    .await
}

/// Reads a KV key. The read has no log entry, but its response includes the index at which it was
/// served.
pub(crate) async fn get_kv(cx: &Cx, key: &str) -> Result<Snapshot, Answer> {
    let state = cx.client.kv();
    let keys = [key];
    let work = state.get_all(&keys);
    cx.call(
        Call::GetKv {
            key: key.to_owned(),
        },
        work,
        |seen| Answer::Kv(seen.clone()),
    )
    .await
}

/// Lists the consumers of a subscription.
pub(crate) async fn list_consumers(cx: &Cx, queue: &str, name: &str) -> Result<(), Answer> {
    cx.management_call(
        queue,
        "list_consumers",
        cx.client.subscriptions(queue).consumers(name),
    )
    .await
}

/// Lists keys of the KV.
pub(crate) async fn list_kv(cx: &Cx, prefix: &str) -> Result<(), Answer> {
    cx.management_call("", "list_kv", cx.client.kv().list(prefix, ""))
        .await
}

/// Lists the namespaces.
pub(crate) async fn list_namespaces(cx: &Cx) -> Result<(), Answer> {
    cx.management_call("", "list_namespaces", cx.client.namespaces().list())
        .await
}

/// Lists the producer sessions.
pub(crate) async fn list_producers(cx: &Cx) -> Result<(), Answer> {
    cx.management_call("", "list_producers", cx.client.queues().producers())
        .await
}

/// Lists the queues. The response has no log index, so the checks accept any list that was current
/// while the call ran.
pub(crate) async fn list_queues(cx: &Cx) -> Result<Vec<QueueInfo>, Answer> {
    let cx = cx.for_consistent_reads();
    let queues = cx.client.queues();
    cx.call(Call::ListQueues, queues.list(), |queues| {
        Answer::Listed(queues.clone())
    })
    .await
}

/// Lists the schedules.
pub(crate) async fn list_schedules(cx: &Cx) -> Result<(), Answer> {
    cx.management_call("", "list_schedules", cx.client.schedules().list())
        .await
}

/// Lists the subscriptions of a queue.
pub(crate) async fn list_subscriptions(cx: &Cx, queue: &str) -> Result<(), Answer> {
    cx.management_call(
        queue,
        "list_subscriptions",
        cx.client.subscriptions(queue).list(),
    )
    .await
}

/// Lists the users.
pub(crate) async fn list_users(cx: &Cx) -> Result<(), Answer> {
    cx.management_call("", "list_users", cx.client.users().list())
        .await
}

/// Lists the members. One node answers from local state, without a log entry.
pub(crate) async fn members(cx: &Cx) -> Result<(), Answer> {
    let cluster = cx.client.cluster();
    let work = cluster.members();
    cx.call(Call::Members, work, |members| {
        Answer::Members(members.clone())
    })
    .await
    .map(drop)
}

/// Parks a delivery.
pub(crate) async fn park(cx: &Cx, queue: &str, delivery: Delivery) -> Result<(), Answer> {
    cx.management_call(queue, "park", delivery.park("out of luck"))
        .await
}

/// Pauses or resumes a subscription.
pub(crate) async fn pause(cx: &Cx, queue: &str, name: &str, paused: bool) -> Result<(), Answer> {
    let subs = cx.client.subscriptions(queue);
    let work = async {
        if paused {
            subs.pause(name).await
        } else {
            subs.resume(name).await
        }
    };
    cx.management_call(queue, "pause", work).await
}

/// Deletes a queue's unleased messages.
pub(crate) async fn purge(cx: &Cx, queue: &str) -> Result<(), Answer> {
    cx.management_call(queue, "purge", cx.client.queues().purge(queue))
        .await
}

/// Creates a schedule, or replaces its message.
pub(crate) async fn put_schedule(
    cx: &Cx,
    name: &str,
    queue: &str,
    text: &str,
) -> Result<(), Answer> {
    let cron = Cron::new("* * * * * *");
    let queue = cx.client.queue::<String>(queue);
    cx.management_call(
        "",
        "put_schedule",
        cx.client.schedules().put(name, &cron, &queue, text),
    )
    .await
}

/// Requests the next release's format version. The cluster rejects the request until all nodes run
/// that release.
pub(crate) async fn raise_version(cx: &Cx) -> Result<(), Answer> {
    let cluster = cx.client.cluster();
    let work = cluster.raise_version(Some(NEXT.writes));
    cx.call(Call::RaiseVersion, work, |_| Answer::Done)
        .await
        .map(drop)
}

/// Tries to remove a nonexistent member. The cluster must reject that. Real members are removed
/// only by faults, because a fault also brings the member back.
pub(crate) async fn remove_member(cx: &Cx, name: &str) -> Result<(), Answer> {
    let cluster = cx.client.cluster();
    let work = cluster.remove(name);
    cx.call(
        Call::RemoveMember {
            name: name.to_owned(),
        },
        work,
        |()| Answer::Done,
    )
    .await
}

/// Revokes a token of a user.
pub(crate) async fn revoke_token(cx: &Cx, user: &str, name: &str) -> Result<(), Answer> {
    cx.management_call(
        "",
        "revoke_token",
        cx.client.users().revoke_token(user, name),
    )
    .await
}

/// Moves a subscription to the end of its queue.
pub(crate) async fn seek(cx: &Cx, queue: &str, name: &str) -> Result<(), Answer> {
    let subs = cx.client.subscriptions(queue);
    cx.management_call(queue, "seek", subs.seek(name, Start::Latest))
        .await
}

/// Shows a namespace.
pub(crate) async fn show_namespace(cx: &Cx, name: &str) -> Result<(), Answer> {
    cx.management_call("", "show_namespace", cx.client.namespaces().show(name))
        .await
}

/// Shows a queue. The read has no log entry, but its response includes the index at which it was
/// served.
pub(crate) async fn show_queue(cx: &Cx, queue: &str) -> Result<(), Answer> {
    let queues = cx.client.queues();
    let work = queues.show(queue);
    let call = Call::ShowQueue {
        queue: queue.to_owned(),
    };
    cx.call(call, work, |shown| Answer::Shown(Box::new(shown.clone())))
        .await
        .map(drop)
}

/// Counts a queue's messages. The read has no log entry, but its response includes the index at
/// which it was served.
pub(crate) async fn stat(cx: &Cx, queue: &str) -> Result<QueueStat, Answer> {
    let queues = cx.client.queues();
    let work = queues.stat(queue, "");
    cx.call(
        Call::Stat {
            queue: queue.to_owned(),
        },
        work,
        |stat| Answer::Stat(*stat),
    )
    .await
}

/// Asks every replica for its state. Each answers independently, without a log entry.
pub(crate) async fn status(cx: &Cx) -> Result<(), Answer> {
    let cluster = cx.client.cluster();
    let work = cluster.status();
    let answer = |replicas: &Vec<ReplicaStatus>| Answer::Status(replicas.clone());
    cx.call(Call::Status, work, answer).await.map(drop)
}

/// Reads a message's trace. The replay compares traces with the model's.
pub(crate) async fn trace(cx: &Cx, queue: &str, position: u64) -> Result<(), Answer> {
    cx.management_call(queue, "trace", cx.client.queues().trace(queue, position))
        .await
}

/// Transfers leadership, as before an upgrade.
pub(crate) async fn transfer_leader(cx: &Cx) -> Result<(), Answer> {
    let cluster = cx.client.cluster();
    let work = cluster.transfer_leader(None);
    cx.call(Call::TransferLeader, work, |_| Answer::Done)
        .await
        .map(drop)
}

/// Changes a namespace's quotas.
pub(crate) async fn update_namespace(cx: &Cx, name: &str, quotas: Quotas) -> Result<(), Answer> {
    cx.management_call(
        "",
        "update_namespace",
        cx.client.namespaces().update(name, quotas, None),
    )
    .await
}

/// Asks which versions the members can read. One node answers from local state, without a log
/// entry.
pub(crate) async fn version(cx: &Cx) -> Result<(), Answer> {
    let cluster = cx.client.cluster();
    let work = cluster.version();
    cx.call(Call::Version, work, |_| Answer::Done)
        .await
        .map(drop)
}

/// Asks for the caller's identity.
pub(crate) async fn who_am_i(cx: &Cx) -> Result<(), Answer> {
    cx.management_call("", "who_am_i", cx.client.users().who_am_i())
        .await
}
