//! The conformance suite's checkout workflow, the bank worker that it calls, and the commands on
//! workflow runs.

use quorate_client::{Client, Error, Fail, Job, Message, Run, RunError, RunId, Step, Working};
use serde_json::{Value, json};

use crate::wire::{list, text};

/// Tells the test suite that a local workflow step is running.
async fn announce_step(step: &'static str, value: Value) -> Result<(), Fail> {
    println!("{}", json!({ "job": { "step": step, "value": value } }));
    Ok(())
}

async fn book(client: Client, order: Value) -> Result<(), Fail> {
    let step = Step::current().expect("a step");
    let sale = Message::new(json!(step.run_id())).key(text(&order["customer"]).to_owned());
    step.on_commit(|all| all.publish(&client.queue::<Value>(text(&order["sales"])), sale));
    Ok(())
}

async fn checkout(client: Client, run: Run, order: Value) -> Result<Value, RunError> {
    let reserve = |sku: &Value| {
        let step = run.step(
            "reserve",
            |sku: Value| announce_step("reserve", sku),
            sku.clone(),
        );
        step.undo(|sku| announce_step("release", sku))
    };
    run.all(Vec::from_iter(list(&order["skus"]).iter().map(reserve)))
        .await?;
    let bank = client.queue::<Value>(text(&order["bank"]));
    let charge = run
        .call(&bank, &order["cents"])
        .name("bank")
        .key(text(&order["customer"]).to_owned());
    let receipt = charge.undo(|cents| announce_step("refund", cents)).await?;
    while !run.event::<bool>("payment", None).await? {
        run.step(
            "remind",
            |id: Value| announce_step("remind", id),
            json!(run.id()),
        )
        .await?;
    }
    run.step(
        "book",
        move |order: Value| book(client.clone(), order),
        order,
    )
    .await?;
    Ok(receipt)
}

pub(crate) fn serve_checkout(client: &Client, name: &str) -> Working {
    let own = client.clone();
    client
        .workflow(name, move |run: Run, order: Value| {
            checkout(own, run, order)
        })
        .worker()
        .start()
}

pub(crate) fn serve_bank(client: &Client, name: &str) -> Working {
    client
        .queue::<i64>(name)
        .worker()
        .start(|job: Job<i64>| async move {
            match job.value {
                ..0 => job.fail("declined"),
                cents => job.result(&json!({ "charged": cents })),
            }
        })
}

pub(crate) async fn run(client: &Client, command: &Value) -> Result<Value, Error> {
    let workflow = client.workflow_ref::<Value, Value>(text(&command["queue"]));
    let id = text(&command["id"]);
    let key = command["key"].as_str().unwrap_or_default().to_owned();
    let run = RunId::from(id).key(key.clone());
    Ok(match text(&command["op"]) {
        "start_run" => {
            let input = Message::new(command["value"].clone()).id(id).key(key);
            workflow.start(input).await?.duplicate.into()
        }
        "signal_run" => workflow
            .signal(run, "payment", &command["value"])
            .await?
            .into(),
        "cancel_run" => workflow.cancel(run).await?.into(),
        "run_result" => workflow.result(run).await?,
        other => panic!("unknown command {other}"),
    })
}
