//! A simulated client that creates, updates and deletes users and a namespace, while sending
//! requests as one of those users. `check/permissions.rs` checks that their permissions were
//! enforced.

use bytes::Bytes;
use quorate_client::{
    Forward, Grant, NewQueue, OnFull, Permission, QueueSettings, Quotas, SubscriptionSettings,
};

use crate::history::Answer;
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::{simple, update_user};
use crate::workload::plan::UsersPlan;
use crate::world::{GUEST, ROOT};

/// This actor's queue. At the end of a run, queues with the `model-` prefix are deleted instead of
/// drained.
const QUEUE: &str = "model-guest";
const TAPPED: &str = "model-tapped";
const COPIES: &str = "model-tap-copies";
/// A namespace that only this actor uses. `SHOP_QUEUE` is its queue.
const SHOP: &str = "shop";
const SHOP_QUEUE: &str = "shop-guest";

const PERMISSIONS: [Permission; 5] = [
    Permission::Publish,
    Permission::Consume,
    Permission::Peek,
    Permission::Redrive,
    Permission::Manage,
];

pub(super) async fn run(cx: Cx, plan: UsersPlan, mut rng: Rng) {
    let Some(client) = cx.guest.clone() else {
        return;
    };
    let guest = Cx {
        client,
        ..cx.clone()
    };
    while !cx.is_stopping() {
        match rng.below(32) {
            // Once the first user exists, the cluster requires a token.
            0 | 1 => drop(simple::create_user(&cx, ROOT, vec![Grant::admin()]).await),
            2 | 3 => drop(simple::create_user(&cx, GUEST, vec![random_grant(&cx, &mut rng)]).await),
            4..=9 => {
                let grant = random_grant(&cx, &mut rng);
                let gives = rng.percent(65);
                drop(update_user::call(&cx, GUEST, grant, gives).await);
            }
            10 => drop(simple::delete_user(&cx, GUEST).await),
            11 => {
                let ttl = rng
                    .percent(50)
                    .then(|| std::time::Duration::from_millis(rng.magnitude(10, 9000)));
                drop(simple::create_token(&cx, GUEST, ttl).await);
            }
            12 => drop(
                simple::revoke_token(
                    &cx,
                    GUEST,
                    if rng.percent(50) { "known" } else { "another" },
                )
                .await,
            ),
            13 if rng.percent(50) => drop(simple::audit(&cx).await),
            13 => drop(simple::list_users(&cx).await),
            14 => drop(simple::who_am_i(&guest).await),
            15 => drop(simple::can(&cx, GUEST, QUEUE).await),
            16 => drop(simple::create_namespace(&cx, SHOP, random_quotas(&mut rng)).await),
            17 => drop(simple::update_namespace(&cx, SHOP, random_quotas(&mut rng)).await),
            18 => drop(delete_shop(&cx).await),
            19 => drop(simple::list_namespaces(&guest).await),
            20 => drop(simple::show_namespace(&guest, SHOP).await),
            21..=25 => {
                let there = Cx {
                    client: guest.client.in_namespace(SHOP),
                    ..guest.clone()
                };
                drop(run_guest_operation(&there, SHOP_QUEUE, &mut rng).await);
            }
            31 => drop(forward_then_revoke(&cx, &guest, &mut rng).await),
            _ => drop(run_guest_operation(&guest, QUEUE, &mut rng).await),
        }
        cx.think(&mut rng, plan.every_ms).await;
    }
}

fn random_grant(cx: &Cx, rng: &mut Rng) -> Grant {
    let pattern = rng.pick(&[QUEUE, "*", "model-*", "other"]).to_string();
    let namespace = rng
        .pick(&[cx.site.namespace, cx.site.namespace, SHOP, "*"])
        .to_string();
    Grant {
        namespace,
        ..Grant::queue(pattern, [*rng.pick(&PERMISSIONS)])
    }
}

fn random_quotas(rng: &mut Rng) -> Quotas {
    let messages_per_second = if rng.percent(30) {
        rng.magnitude(1, 1000)
    } else {
        0
    };
    Quotas {
        queues: rng.below(3),
        subscriptions: rng.below(4),
        consumers: rng.below(3),
        connections: rng.below(3),
        messages_per_second,
        ..Quotas::default()
    }
}

/// Deletes the namespace's queue, and then the namespace.
async fn delete_shop(cx: &Cx) -> Result<(), Answer> {
    let there = cx.client.in_namespace(SHOP);
    let gone = cx
        .management_call(
            SHOP_QUEUE,
            "delete_queue",
            there.queues().delete(SHOP_QUEUE),
        )
        .await;
    simple::delete_namespace(cx, SHOP).await.and(gone)
}

/// Lets the guest user set up a forward rule, and then revokes a permission that the rule needs.
/// The reference model checks what is forwarded.
async fn forward_then_revoke(cx: &Cx, guest: &Cx, rng: &mut Rng) -> Result<(), Answer> {
    let needed = [Permission::Publish, Permission::Peek, Permission::Manage];
    drop(simple::create_user(cx, ROOT, vec![Grant::admin()]).await);
    drop(simple::create_user(cx, GUEST, Vec::new()).await);
    update_user::call(cx, GUEST, forwarding_queues_grant(cx, &needed), true).await?;
    cx.management_call(
        COPIES,
        "create_queue",
        cx.client.queues().create(COPIES, QueueSettings::default()),
    )
    .await?;
    let settings = QueueSettings {
        max_length: Some(1),
        on_full: Some(OnFull::DropOldest),
        ..Default::default()
    };
    let forward = Forward {
        dropped: Some(COPIES.into()),
        ..Forward::default()
    };
    let new = NewQueue {
        settings,
        default_subscription: SubscriptionSettings {
            forward,
            ..Default::default()
        },
    };
    guest
        .management_call(
            TAPPED,
            "create_queue",
            guest.client.queues().create(TAPPED, new),
        )
        .await?;
    for lost in [None, None, Some(*rng.pick(&needed))] {
        if let Some(lost) = lost {
            update_user::call(cx, GUEST, forwarding_queues_grant(cx, &[lost]), false).await?;
        }
        let publish = cx
            .client
            .transaction()
            .publish(&cx.client.raw_queue(TAPPED), Bytes::from_static(b"tapped"));
        cx.management_call(TAPPED, "transact", Box::pin(publish.commit()))
            .await?;
    }
    Ok(())
}

fn forwarding_queues_grant(cx: &Cx, permissions: &[Permission]) -> Grant {
    Grant {
        namespace: cx.site.namespace.into(),
        ..Grant::queue("model-tap*", permissions.iter().copied())
    }
}

/// Runs a random operation as the guest, who may lack the permission.
async fn run_guest_operation(guest: &Cx, queue: &str, rng: &mut Rng) -> Result<(), Answer> {
    let queues = guest.client.queues();
    match rng.below(7) {
        0 => {
            guest
                .management_call(
                    queue,
                    "create_queue",
                    queues.create(queue, QueueSettings::default()),
                )
                .await
        }
        1 => {
            guest
                .management_call(queue, "purge", queues.purge(queue))
                .await
        }
        2 => {
            guest
                .management_call(queue, "stat", queues.stat(queue, "default"))
                .await
        }
        3 => {
            let work = async {
                let mut consumer = guest.client.raw_queue(queue).consumer().attach().await?;
                if let Ok(Some(Ok(delivery))) =
                    tokio::time::timeout(super::STOP_CHECK_INTERVAL, consumer.next()).await
                {
                    delivery.ack().await?;
                }
                Ok(())
            };
            guest.management_call(queue, "attach", work).await
        }
        _ => {
            let work = async {
                let producer = guest.client.raw_queue(queue).producer().open().await?;
                producer.send(Bytes::from_static(b"guest")).await?.await
            };
            guest.management_call(queue, "publish", work).await
        }
    }
}
