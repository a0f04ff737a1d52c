//! The fixture for the help examples and JSON schema tests: an `orders` queue and related
//! resources.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use bytes::Bytes;
use quorate_client::{
    Client, Consumer, Cron, Delivery, DeliveryOrder, Fail, Filter, Grant, Message, NewQueue,
    NewUser, OnExhausted, Permission, QueueSettings, QueueSpec, Quotas, Raw, Resource, Run,
    RunState, Start, SubscriptionSettings, Workflow,
};
use serde_json::Value;

use crate::harness::s;

/// Deletes all queues, schedules and keys.
pub async fn delete_all_data(client: &Client) {
    for queue in client.queues().list().await.expect("the queues") {
        client
            .queues()
            .delete(&queue.name)
            .await
            .expect("a queue goes");
    }
    for schedule in client.schedules().list().await.expect("the schedules") {
        client
            .schedules()
            .delete(&schedule.name)
            .await
            .expect("a schedule goes");
    }
    let (entries, more) = client.kv().list("", "").await.expect("the keys");
    assert!(!more, "a scene has few keys");
    for entry in entries {
        client
            .transaction()
            .delete(&entry.key)
            .commit()
            .await
            .expect("a key goes");
    }
}

/// Resets the namespaces that the help `examples` use. Does not create a namespace that the
/// examples create themselves.
pub async fn reset_namespaces(client: &Client, examples: &str) {
    for name in ["shop", "trial"] {
        if client.namespaces().show(name).await.is_ok() {
            let queues = client.in_namespace(name).queues();
            for queue in queues.list().await.expect("the queues") {
                queues.delete(&queue.name).await.expect("it is there");
            }
            client.namespaces().delete(name).await.expect("it is empty");
        }
        if examples.contains(name) && !examples.contains(&format!("namespace create {name}")) {
            client
                .namespaces()
                .create(name, Quotas::default())
                .await
                .expect("the name is free");
        }
    }
}

/// Recreates the fixture. If the cluster already had it, positions and tokens continue from their
/// old values. `orders` is key-ordered and has the subscriptions `default`, `billing` and `audit`.
/// It holds messages 1 and 2 with the key `anna`, 3 with `bert`, 4 to 6 without a key, and 7 and 8
/// due in an hour. Message 1 is parked in `default` and `billing`. `payments`, `shipping` and
/// `dead` are plain, empty queues. There are also the keys `order/1` and `order/2`, and the
/// schedule `nightly`, which publishes to `orders` on 1 January.
pub async fn reset(client: &Client) {
    delete_all_data(client).await;
    let default_subscription = SubscriptionSettings {
        order: DeliveryOrder::Key,
        max_attempts: Some(1),
        on_exhausted: Some(OnExhausted::Park),
        backoff: Some((s(1), s(60))),
        ..SubscriptionSettings::default()
    };
    let settings = QueueSettings {
        routes: vec!["orders.>".into()],
        ..QueueSettings::default()
    };
    let new = NewQueue {
        settings,
        default_subscription,
    };
    client
        .queues()
        .create("orders", new)
        .await
        .expect("the queue");
    for name in ["payments", "shipping", "dead"] {
        client
            .queues()
            .create(name, QueueSettings::default())
            .await
            .expect("a queue");
    }
    let filter = Filter {
        headers: vec![("tier".into(), Bytes::from("gold"))],
        ..Filter::default()
    };
    let billing = SubscriptionSettings {
        filter: Some(filter),
        max_lag: Some(1_000_000),
        max_attempts: Some(9),
        ..SubscriptionSettings::default()
    };
    let subs = client.subscriptions("orders");
    subs.create("billing", &billing, Start::Earliest)
        .await
        .expect("a subscription");
    subs.create("audit", &SubscriptionSettings::default(), Start::Earliest)
        .await
        .expect("a subscription");
    publish(client).await;
    park_first(client, "").await;
    park_first(client, "billing").await;
    for (key, value) in [("order/1", "received"), ("order/2", "paid")] {
        client
            .transaction()
            .put(key, value)
            .commit()
            .await
            .expect("a key is written");
    }
    let orders = client.raw_queue("orders");
    let report = Bytes::from("report");
    client
        .schedules()
        .put("nightly", &Cron::new("0 2 1 1 *"), &orders, report)
        .await
        .expect("a schedule");
}

/// Creates the administrator `ada`, the user `shop`, their token files and a password file. Skips
/// whatever `examples` create themselves.
pub async fn create_users(endpoints: &str, dir: &Path, examples: &str) {
    let client = |token: &str| {
        let builder = Client::builder()
            .endpoints(endpoints.split(','))
            .timeout(s(30));
        builder.token(token).build().expect("a client")
    };
    let write = |name: &str, text: &str| {
        fs::write(dir.join(name), text).expect("a file");
        fs::set_permissions(dir.join(name), fs::Permissions::from_mode(0o600)).expect("a mode");
    };
    write("pw", "correct horse\n");
    if examples.contains("user create ada") {
        return;
    }
    let users = client("none").users();
    let token = users.new_token("ada");
    let first = Some(("laptop".to_owned(), token.clone()));
    let password = Some("correct horse".to_owned());
    let admin = NewUser {
        token: first,
        grants: vec![Grant::admin()],
        password,
    };
    users.create("ada", admin).await.expect("the first");
    write("ada.token", token.as_str());
    if examples.contains("user create shop") {
        return;
    }
    let users = client(token.as_str()).users();
    let keys = Grant {
        resource: Resource::Key,
        ..Grant::queue("order/*", [Permission::Peek])
    };
    let grants = vec![
        Grant::queue("orders", [Permission::Publish, Permission::Consume]),
        keys,
    ];
    users
        .create(
            "shop",
            NewUser {
                grants,
                ..NewUser::default()
            },
        )
        .await
        .expect("another");
    if !examples.contains("token create") {
        let token = users.new_token("shop");
        users
            .add_token("shop", "server-7", &token, None)
            .await
            .expect("it is added");
        write("shop.token", token.as_str());
    }
}

async fn publish(client: &Client) {
    let producer = client
        .raw_queue("orders")
        .producer()
        .session("scene")
        .open()
        .await
        .expect("a producer");
    for (number, key) in ["anna", "anna", "bert", "", "", "", "", ""]
        .into_iter()
        .enumerate()
    {
        let body = format!("order {}", number + 1);
        let mut message = Message::new(Bytes::from(body))
            .key(key.as_bytes().to_vec())
            .subject("orders.eu.created")
            .header("tier", "gold")
            .id(format!("remind-{}", number + 1));
        if number >= 6 {
            message = message.delay(s(3600));
        }
        // Publish one at a time, so that in a new cluster each position equals the order number.
        producer
            .send(message)
            .await
            .expect("room in the window")
            .await
            .expect("a receipt");
    }
    // Leave the session open, so that `producers` has something to show.
    drop(producer);
}

async fn park_first(client: &Client, subscription: &str) {
    let mut consumer = attach(client, subscription).await;
    let delivery = consumer.next().await.expect("no end").expect("a delivery");
    assert_eq!(&delivery.value[..], b"order 1");
    delivery.park("no connection").await.expect("it is parked");
    consumer.detach().await.expect("the session ends");
}

/// Leases the first message of `audit` until both results are dropped. Requires a new cluster,
/// where the token is 1.
pub async fn lease_first_message(client: &Client) -> (Consumer<Bytes, Raw>, Delivery<Bytes>) {
    let mut consumer = attach(client, "audit").await;
    let delivery = consumer.next().await.expect("no end").expect("a delivery");
    assert_eq!((delivery.position, delivery.token), (1, 1));
    (consumer, delivery)
}

async fn attach(client: &Client, subscription: &str) -> Consumer<Bytes, Raw> {
    let consumer = client
        .raw_queue("orders")
        .consumer()
        .subscription(subscription)
        .credit(1);
    consumer.attach().await.expect("a consumer")
}

/// A workflow that runs the step `reserve`, then waits for the event `payment` and returns its
/// value.
pub fn checkout(client: &Client) -> Workflow<Value, Value> {
    client.workflow("checkout", |run: Run, order: Value| async move {
        run.step(
            "reserve",
            |order: Value| async { Ok::<_, Fail>(order) },
            order,
        )
        .await?;
        run.event("payment", s(86_400)).await
    })
}

/// Adds the workflow `checkout`, with the completed run `o-1` and the waiting run `o-7`.
pub async fn add_runs(client: &Client) {
    let checkout = checkout(client);
    let worker = checkout.worker().start();
    for id in ["o-1", "o-7"] {
        let order = Message::new(Value::from(500)).id(id).key("anna");
        checkout.start(order).await.expect("a run");
    }
    checkout
        .signal("o-1", "payment", &true)
        .await
        .expect("a signal");
    while checkout
        .show("o-7")
        .await
        .expect("the run")
        .run
        .waiting_for
        .is_none()
    {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    worker.stop().await.expect("the worker stops");
}

/// Creates `checkout` with the run `o-9`, which parks because the worker cannot decode its input.
pub async fn add_parked_run(client: &Client) {
    let strict = client.workflow("checkout", |_: Run, cents: u32| async move { Ok(cents) });
    let one_attempt = QueueSpec::new().default_subscription(SubscriptionSettings {
        max_attempts: Some(1),
        ..SubscriptionSettings::default()
    });
    strict.create(&one_attempt).await.expect("the workflow");
    let worker = strict.worker().start();
    let checkout = checkout(client);
    let order = Message::new(Value::from("free")).id("o-9");
    checkout.start(order).await.expect("a run");
    let found = checkout.wait("o-9", s(30)).await.expect("the run");
    assert_eq!(found.run.state, RunState::Parked);
    worker.stop().await.expect("the worker stops");
}
