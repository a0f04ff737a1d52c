//! Tests that a blocked workflow start does not hold up the signals sent after it. The namespace's
//! byte quota blocks the start of one run, and the signals go to another run. Both are relayed from
//! another partition. The signals must arrive once and in order, although responses are lost and
//! leaders crash.

use std::time::Duration;

use quorate_client::{Client, Error, Message, QueueSpec, Quotas, Transaction, Workflow};

use super::harness::{Outcome, Stage};
use crate::disk::Loss;
use crate::plan::Profile;

const NAMESPACE: &str = "runs";
const SIGNALS: u32 = 40;
/// The call timeout. It must be longer than an election, because retrying a timed-out commit would
/// send the signal twice.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn hook_profile() -> Profile {
    Profile {
        plain: true,
        hooks: vec![("node/overtake/lose_answer".into(), 30)],
        ..Profile::default()
    }
}

fn workflow(client: &Client) -> Workflow<String, ()> {
    client.in_namespace(NAMESPACE).workflow_ref("flow")
}

/// Builds a transaction in partition 1. The workflow is in another partition, so the transaction's
/// messages are relayed.
fn relaying_transaction(client: &Client) -> Transaction {
    let client = client.in_namespace(NAMESPACE).with_timeout(TIMEOUT);
    let all = client.partition(1).transaction().put("pin", "1");
    all.without_waiting_for_arrival()
}

async fn set_quota(client: Client, bytes: u64) -> Result<(), Error> {
    let quotas = Quotas {
        bytes,
        ..Quotas::default()
    };
    let namespaces = client.namespaces();
    namespaces.update(NAMESPACE, quotas, None).await.map(drop)
}

async fn set_up(client: Client) -> Result<(), Error> {
    client
        .namespaces()
        .create(NAMESPACE, Quotas::default())
        .await?;
    let own = client.in_namespace(NAMESPACE);
    let spec = QueueSpec::new().partitions(2).shards(1);
    own.queues().create_from("other", &spec).await?;
    let flow = workflow(&client);
    flow.start(Message::new("x".repeat(40_000)).id("a")).await?;
    set_quota(client.clone(), 50_000).await?;
    let start = Message::new("x".repeat(20_000)).id("b");
    let all = relaying_transaction(&client).publish(&own.queue::<String>("flow"), start);
    all.commit().await.map(drop)
}

/// The signal values in the journal of the workflow run `a`, once enough have arrived.
async fn received_signals(client: Client) -> Result<Vec<String>, Error> {
    let timeline = workflow(&client).show("a").await?.timeline;
    let signals = timeline.into_iter().filter(|entry| entry.is_unread);
    let text = |value: bytes::Bytes| String::from_utf8_lossy(&value).into_owned();
    let values = Vec::from_iter(signals.filter_map(|entry| entry.value).map(text));
    match values.len() >= SIGNALS as usize {
        true => Ok(values),
        false => Err(Error::Protocol(format!("only {values:?} have arrived"))),
    }
}

pub(super) fn run(stage: &mut Stage) -> Outcome {
    stage.operator_call("fill the quota", set_up)?;
    for number in 0..SIGNALS {
        stage.operator_call("signal", move |client| async move {
            let all =
                relaying_transaction(&client).signal_run(&workflow(&client), "a", "go", &number);
            all.commit().await
        })?;
        if number % 16 == 15 {
            let leader = stage.leader()?;
            stage.world.crash(leader, Loss::Unsynced);
            stage.heal()?;
        }
    }
    stage.operator_call("the signals arrive", received_signals)?;
    let show = async |client: Client| workflow(&client).show("b").await;
    let has_arrived = async |client: Client| Ok(workflow(&client).show("b").await.is_ok());
    if stage.operator_call("look for the start", has_arrived)? {
        return Err("the start did not wait".into());
    }
    stage.operator_call("lift the quota", |client| set_quota(client, 0))?;
    stage.operator_call("the start arrives", show)?;
    let found = stage.operator_call("read the signals", received_signals)?;
    match found
        .iter()
        .cloned()
        .eq((0..SIGNALS).map(|it| it.to_string()))
    {
        true => Ok(()),
        false => Err(format!("the run has the signals {found:?}")),
    }
}
