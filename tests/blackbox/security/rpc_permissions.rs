//! Lists the permissions that each RPC requires.

use prost::Message as _;
use quorate_client::{Client, Grant, Message, NewUser, Permission, Reason};
use quorate_proto::v1;

use crate::harness::{Cluster, runtime, s};

/// Who may make a call.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Access {
    /// Any authenticated user, regardless of grants.
    Users,
    /// Only users with the required permission.
    Permitted,
}
use Access::{Permitted, Users};

/// An RPC's name, who may call it, and a decodable request.
pub type Call = (&'static str, Access, Vec<u8>);

/// Every RPC. `every_rpc_enforces_permissions` fails if one is missing.
pub fn calls() -> Vec<Call> {
    [
        cluster_calls(),
        message_calls(),
        queue_calls(),
        subscription_calls(),
        topology_calls(),
        schema_calls(),
        mqtt_calls(),
        user_calls(),
    ]
    .concat()
}

fn schema_calls() -> Vec<Call> {
    let schema_request = v1::CheckSchemaRequest {
        schema: Some(v1::Schema {
            format: "JSON".into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let schema_request = schema_request.encode_to_vec();
    vec![
        ("Schemas.Check", Permitted, schema_request.clone()),
        ("Schemas.Register", Permitted, schema_request),
        ("Schemas.Configure", Permitted, Vec::new()),
        ("Schemas.Decode", Permitted, Vec::new()),
        ("Schemas.Delete", Permitted, Vec::new()),
        ("Schemas.Get", Permitted, Vec::new()),
        ("Schemas.List", Permitted, Vec::new()),
    ]
}

fn mqtt_calls() -> Vec<Call> {
    // One request fits every MQTT RPC, because they all have `holder` in the same field.
    let request = v1::CloseMqttSessionRequest {
        holder: Some(v1::MqttHolder {
            client_id: "c".into(),
            connection: 1,
        }),
        ..Default::default()
    };
    let names = [
        "MqttSessions.Close",
        "MqttSessions.CopyRetained",
        "MqttSessions.Open",
        "MqttSessions.Subscribe",
        "MqttSessions.Unsubscribe",
    ];
    names
        .map(|name| (name, Permitted, request.encode_to_vec()))
        .into()
}

fn cluster_calls() -> Vec<Call> {
    vec![
        ("Cluster.Audit", Permitted, Vec::new()),
        ("Cluster.Backup", Permitted, Vec::new()),
        ("Cluster.Compact", Permitted, Vec::new()),
        ("Cluster.Diagnose", Permitted, Vec::new()),
        (
            "Cluster.Drain",
            Permitted,
            v1::DrainRequest {
                name: "none".into(),
                drained: true,
            }
            .encode_to_vec(),
        ),
        ("Cluster.Load", Permitted, Vec::new()),
        ("Cluster.PinShard", Permitted, Vec::new()),
        ("Cluster.Locate", Users, Vec::new()),
        ("Cluster.Members", Users, Vec::new()),
        ("Cluster.MoveShard", Permitted, Vec::new()),
        ("Cluster.RaiseVersion", Permitted, Vec::new()),
        ("Cluster.Recover", Permitted, Vec::new()),
        ("Cluster.RefoundShard", Permitted, Vec::new()),
        (
            "Cluster.RemoveMember",
            Permitted,
            v1::RemoveMemberRequest {
                name: "none".into(),
            }
            .encode_to_vec(),
        ),
        ("Cluster.Scrub", Permitted, Vec::new()),
        ("Cluster.SetBalancing", Permitted, Vec::new()),
        (
            "Cluster.SetVoters",
            Permitted,
            v1::SetVotersRequest { count: 3 }.encode_to_vec(),
        ),
        ("Cluster.SetLeaving", Permitted, Vec::new()),
        ("Cluster.SplitShard", Permitted, Vec::new()),
        ("Cluster.CancelSplit", Permitted, Vec::new()),
        ("Cluster.Shards", Users, Vec::new()),
        ("Cluster.Status", Users, Vec::new()),
        (
            "Cluster.TransferLeader",
            Permitted,
            v1::TransferLeaderRequest {
                name: "none".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        ("Cluster.Version", Users, Vec::new()),
        (
            "Namespaces.AddPartitions",
            Permitted,
            v1::AddPartitionsRequest {
                name: "none".into(),
                partitions: 2,
                shards: 1,
            }
            .encode_to_vec(),
        ),
        (
            "Namespaces.Create",
            Permitted,
            v1::CreateNamespaceRequest {
                name: "x".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Namespaces.Delete",
            Permitted,
            v1::DeleteNamespaceRequest {
                name: "none".into(),
            }
            .encode_to_vec(),
        ),
        ("Namespaces.List", Users, Vec::new()),
        ("Namespaces.Occupy", Permitted, Vec::new()),
        ("Namespaces.Show", Permitted, Vec::new()),
        (
            "Namespaces.Update",
            Permitted,
            v1::UpdateNamespaceRequest {
                name: "x".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
    ]
}

#[allow(clippy::too_many_lines)] // a table of cases
fn message_calls() -> Vec<Call> {
    let attach = v1::Attach {
        queue: "q".into(),
        session: vec![1; 16].into(),
        ..Default::default()
    };
    let attach = v1::ReceiveRequest {
        request: Some(v1::receive_request::Request::Attach(attach)),
    };
    let open = v1::OpenProducer {
        session: "s".into(),
        holder: vec![1; 16].into(),
        ..Default::default()
    };
    let publish = v1::PublishRequest {
        request: Some(v1::publish_request::Request::Open(open.clone())),
    };
    let put = v1::Put {
        key: "k".into(),
        value: "v".into(),
        ..Default::default()
    };
    let transact = v1::TransactRequest {
        put: vec![put],
        ..Default::default()
    };
    let schedule = v1::Schedule {
        name: "s".into(),
        cron: "0 2 * * *".into(),
        queue: "q".into(),
        ..Default::default()
    };
    vec![
        ("Consumer.Receive", Permitted, attach.encode_to_vec()),
        (
            "Kv.Await",
            Permitted,
            v1::AwaitKvRequest {
                key: "k".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Kv.Get",
            Permitted,
            v1::GetKvRequest {
                keys: vec!["k".into()],
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        ("Kv.List", Permitted, Vec::new()),
        (
            "State.Await",
            Permitted,
            v1::AwaitKvRequest {
                key: "k".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "State.Get",
            Permitted,
            v1::GetKvRequest {
                keys: vec!["k".into()],
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        ("State.List", Permitted, Vec::new()),
        ("Producer.List", Permitted, Vec::new()),
        ("Producer.Publish", Permitted, publish.encode_to_vec()),
        (
            "Schedules.Delete",
            Permitted,
            v1::DeleteScheduleRequest {
                name: "s".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        ("Schedules.List", Permitted, Vec::new()),
        ("Workflows.List", Permitted, Vec::new()),
        ("Workflows.Locate", Permitted, Vec::new()),
        ("Workflows.Show", Permitted, Vec::new()),
        ("Kafka.ListOffsets", Permitted, Vec::new()),
        ("Kafka.ListTransactions", Permitted, Vec::new()),
        ("Kafka.AbortTransaction", Permitted, Vec::new()),
        (
            "Schedules.Put",
            Permitted,
            v1::PutScheduleRequest {
                schedule: Some(schedule),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Transactions.Commit",
            Permitted,
            v1::CommitRequest {
                transactions: vec![transact.clone()],
            }
            .encode_to_vec(),
        ),
        ("Transactions.Open", Permitted, open.encode_to_vec()),
        ("Transactions.Transact", Permitted, transact.encode_to_vec()),
    ]
}

#[allow(clippy::too_many_lines)] // a table of cases
fn queue_calls() -> Vec<Call> {
    let q = || "q".to_owned();
    vec![
        (
            "Queues.Create",
            Permitted,
            v1::CreateQueueRequest {
                name: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Queues.Delete",
            Permitted,
            v1::DeleteQueueRequest {
                name: "none".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        ("Queues.List", Users, Vec::new()),
        (
            "Queues.MessageStatus",
            Permitted,
            v1::MessageStatusRequest {
                queue: q(),
                id: "1".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Queues.Peek",
            Permitted,
            v1::PeekRequest {
                queue: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Queues.Purge",
            Permitted,
            v1::PurgeQueueRequest {
                name: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Queues.Read",
            Permitted,
            v1::ReadRequest {
                queue: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Queues.Repartition",
            Permitted,
            v1::RepartitionRequest {
                name: "none".into(),
                partitions: 2,
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Queues.Reschedule",
            Permitted,
            v1::RescheduleRequest {
                queue: q(),
                position: 1,
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Queues.Show",
            Permitted,
            v1::ShowQueueRequest {
                name: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Queues.Stat",
            Permitted,
            v1::StatRequest {
                queue: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Queues.Trace",
            Permitted,
            v1::TraceRequest {
                queue: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Queues.Update",
            Permitted,
            v1::UpdateQueueRequest {
                name: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
    ]
}

fn topology_calls() -> Vec<Call> {
    // These requests all begin with a namespace and a name.
    let named = || {
        v1::RenewQueueRequest {
            name: "none".into(),
            ..Default::default()
        }
        .encode_to_vec()
    };
    let queue = Some(v1::CreateQueueRequest {
        name: "q".into(),
        ..Default::default()
    });
    let exchange = Some(v1::Exchange {
        name: "x".into(),
        ..Default::default()
    });
    let binding = Some(v1::Binding {
        source: "x".into(),
        target: "q".into(),
        ..Default::default()
    });
    vec![
        (
            "Topology.Bind",
            Permitted,
            v1::BindRequest {
                binding,
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Topology.DeclareExchange",
            Permitted,
            v1::DeclareExchangeRequest {
                exchange,
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Topology.DeclareQueue",
            Permitted,
            v1::DeclareQueueRequest {
                replace: false,
                queue,
                options: None,
            }
            .encode_to_vec(),
        ),
        ("Topology.GetQueue", Permitted, named()),
        ("Topology.ListBindings", Permitted, named()),
        ("Topology.ListExchanges", Permitted, Vec::new()),
        ("Topology.RemoveExchange", Permitted, named()),
        ("Topology.RemoveQueue", Permitted, named()),
        ("Topology.RenewQueue", Permitted, named()),
    ]
}

fn subscription_calls() -> Vec<Call> {
    let q = || "q".to_owned();
    let sub = || "default".to_owned();
    let settings = v1::UpdateSubscriptionRequest {
        queue: q(),
        name: sub(),
        ..Default::default()
    };
    let unpark = v1::UnparkRequest {
        queue: q(),
        action: 1,
        selector: Some(v1::Selector::default()),
        ..Default::default()
    };
    vec![
        (
            "Subscriptions.Consumers",
            Permitted,
            v1::ConsumersRequest {
                queue: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Subscriptions.SetOptions",
            Permitted,
            v1::SetOptionsRequest {
                queue: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Subscriptions.Create",
            Permitted,
            v1::CreateSubscriptionRequest {
                queue: q(),
                name: "s".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Subscriptions.Delete",
            Permitted,
            v1::DeleteSubscriptionRequest {
                queue: q(),
                name: "s".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Subscriptions.Explain",
            Permitted,
            v1::ExplainRequest {
                queue: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Subscriptions.List",
            Permitted,
            v1::ListSubscriptionsRequest {
                queue: q(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Subscriptions.Pause",
            Permitted,
            v1::PauseSubscriptionRequest {
                queue: q(),
                name: sub(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Subscriptions.Seek",
            Permitted,
            v1::SeekRequest {
                queue: q(),
                name: sub(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        ("Subscriptions.Unpark", Permitted, unpark.encode_to_vec()),
        ("Subscriptions.Update", Permitted, settings.encode_to_vec()),
    ]
}

fn user_calls() -> Vec<Call> {
    let can = v1::CanRequest {
        user: "nobody".into(),
        permission: 1,
        name: "q".into(),
        ..Default::default()
    };
    vec![
        ("Users.Can", Permitted, can.encode_to_vec()),
        (
            "Users.Create",
            Permitted,
            v1::CreateUserRequest {
                name: "x".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Users.CreateToken",
            Permitted,
            v1::CreateTokenRequest {
                user: "x".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        (
            "Users.Delete",
            Permitted,
            v1::DeleteUserRequest { name: "x".into() }.encode_to_vec(),
        ),
        ("Users.List", Permitted, Vec::new()),
        (
            "Users.RevokeToken",
            Permitted,
            v1::RevokeTokenRequest {
                user: "x".into(),
                name: "t".into(),
            }
            .encode_to_vec(),
        ),
        (
            "Users.Update",
            Permitted,
            v1::UpdateUserRequest {
                name: "x".into(),
                ..Default::default()
            }
            .encode_to_vec(),
        ),
        ("Users.WhoAmI", Users, Vec::new()),
    ]
}

#[test]
fn permissions_granted_in_a_namespace_apply_to_all_its_partitions() {
    let cluster = Cluster::start(1, &[]);
    let user = |grant| NewUser {
        password: Some("correct horse".into()),
        grants: vec![grant],
        ..NewUser::default()
    };
    let login = |name| {
        let builder = Client::builder()
            .endpoints(cluster.endpoints().split(','))
            .timeout(s(60));
        builder
            .password(name, "correct horse")
            .build()
            .expect("a client")
    };
    let publish = async |client: &Client, queue: &str| {
        let message = Message::new(1).partition(0);
        client
            .transaction()
            .publish(&client.queue::<u32>(queue), message)
            .commit()
            .await
            .map(drop)
    };
    runtime().block_on(async {
        cluster
            .client(s(60))
            .users()
            .create("ada", user(Grant::admin()))
            .await
            .expect("the first user");
        let ada = login("ada");
        let ben = login("ben");
        ada.namespaces()
            .create("shop", Default::default())
            .await
            .expect("a namespace");
        for (namespace, queue) in [("default", "q"), ("default", "other"), ("shop", "q")] {
            let queues = ada.in_namespace(namespace).queues();
            queues
                .create_partitioned(queue, 2, 0, Default::default(), Default::default())
                .await
                .expect("a queue");
        }
        ada.users()
            .create("ben", user(Grant::queue("q", [Permission::Publish])))
            .await
            .expect("a user");
        for partition in 0..2 {
            let own = ben.partition(partition);
            let foreign = ben.in_namespace("shop").partition(partition);
            publish(&own, "q").await.expect("it is granted");
            let refused = [
                publish(&own, "other").await,
                publish(&foreign, "q").await,
                own.queue::<u32>("q").consumer().attach().await.map(drop),
                own.queues().purge("q").await,
                own.transaction().put("k", "v").commit().await.map(drop),
                foreign.kv().get("k").await.map(drop),
            ];
            for (nth, result) in refused.iter().enumerate() {
                let reason = result.as_ref().err().and_then(|error| error.reason());
                assert_eq!(
                    reason,
                    Some(&Reason::PermissionDenied),
                    "call {nth} in partition {partition}"
                );
            }
        }
        let more = ben
            .namespaces()
            .add_partitions("default", 3, 0)
            .await
            .expect_err("it needs an administrator");
        assert_eq!(more.reason(), Some(&Reason::PermissionDenied));
    });
}
