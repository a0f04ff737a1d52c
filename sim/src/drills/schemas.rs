//! Tests that concurrent schema registrations never share an id or a version, while leaders crash
//! and callers give up. Then tests that a queue accepts no invalid message while its schema is
//! being switched on and off.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_client::{
    Client, Compatibility, Error, QueueSpec, Reason, Schema, SchemaFormat, SchemaVersion,
};

use super::harness::{Outcome, Stage, ms};
use crate::disk::Loss;

const RACERS: u64 = 4;
const SUBJECT: &str = "orders-value";
const QUEUE: &str = "guarded";

type Confirmed = Rc<RefCell<Vec<(Schema, SchemaVersion)>>>;

pub(super) fn run(stage: &mut Stage) -> Outcome {
    stage.operator_call("allow any change", async |client| {
        let level = Some(Compatibility::None);
        client
            .schemas()
            .set_compatibility(Some(SUBJECT), level)
            .await
    })?;
    let confirmed = Confirmed::default();
    for racer in 0..RACERS {
        let confirmed = confirmed.clone();
        stage.add_load(move |client| register_racing_schemas(client, racer, confirmed.clone()));
    }
    for loss in [Loss::Nothing, Loss::Unsynced, Loss::Nothing] {
        let goal = confirmed.borrow().len() + 10;
        stage.until("registrations", |_| confirmed.borrow().len() >= goal)?;
        let leader = stage.leader()?;
        stage.world.crash(leader, loss);
        stage.heal()?;
    }
    let confirmed = confirmed.borrow().clone();
    let problem = stage.operator_call("compare the registry", move |client| {
        find_problem(client, confirmed.clone())
    })?;
    problem.map_or(Ok(()), Err)?;
    toggle_schema_under_load(stage)
}

/// Switches a queue's schema on and off while clients publish invalid messages. The schema is
/// always set together with a 1 ms TTL. An invalid message that is accepted under the schema
/// therefore shows up as expired.
fn toggle_schema_under_load(stage: &mut Stage) -> Outcome {
    let id = stage.operator_call("create a queue", async |client| {
        client
            .queues()
            .create_from(QUEUE, &QueueSpec::new())
            .await?;
        let version = client.schemas().register("rule", &schema(0, 0)).await?;
        Ok(u64::from(version.id))
    })?;
    let counts = Rc::<Counts>::default();
    for _ in 0..RACERS {
        let counts = counts.clone();
        stage.add_load(move |client| publish_invalid(client, counts.clone()));
    }
    for round in 0..6 {
        let has_rule = round % 2 == 0;
        if round % 3 == 2 {
            let leader = stage.leader()?;
            stage.fail_power_within(leader, 10);
        }
        stage.operator_call("change the rule", move |client| async move {
            let change = |mut spec: QueueSpec| {
                spec.schema_id = has_rule.then_some(id);
                spec.ttl = has_rule.then_some(ms(1));
                Ok(spec)
            };
            client.queues().modify(QUEUE, change).await
        })?;
        let count = if has_rule {
            &counts.refused
        } else {
            &counts.stored
        };
        let goal = count.get() + 2 * RACERS;
        stage.until("the rule takes effect", |_| count.get() >= goal)?;
    }
    counts.is_closed.set(true);
    stage.heal()?;
    let stat = stage.operator_call("count the messages", async |client| {
        client.queues().stat(QUEUE, "").await
    })?;
    let is_right = stat.expired == 0 && stat.length >= counts.stored.get();
    is_right.ok_or_else(|| format!("{} bodies were confirmed: {stat:?}", counts.stored.get()))
}

#[derive(Default)]
struct Counts {
    stored: Cell<u64>,
    refused: Cell<u64>,
    is_closed: Cell<bool>,
}

async fn publish_invalid(client: Client, counts: Rc<Counts>) {
    let queue = client.queue::<BTreeMap<String, u32>>(QUEUE);
    while !counts.is_closed.get() {
        let all = client.transaction().publish(&queue, BTreeMap::new());
        match all.commit().await {
            Ok(_) => counts.stored.update(|it| it + 1),
            Err(error) if error.reason() == Some(&Reason::Invalid) => {
                counts.refused.update(|it| it + 1);
            }
            Err(_) => {}
        }
        tokio::time::sleep(ms(2)).await;
    }
}

fn schema(racer: u64, nth: u64) -> Schema {
    Schema::new(
        SchemaFormat::Json,
        format!(r#"{{"required":["f{racer}_{nth}"]}}"#),
    )
}

async fn register_racing_schemas(client: Client, racer: u64, confirmed: Confirmed) {
    let schemas = client.schemas();
    for nth in 0..40 {
        let schema = schema(racer, nth);
        // Abandon a registration early. Its write is then still in flight when the next attempt
        // reads the registry.
        let _ = tokio::time::timeout(ms(1 + nth), schemas.register(SUBJECT, &schema)).await;
        let version = loop {
            match schemas.register(SUBJECT, &schema).await {
                Ok(version) => break version,
                Err(_) => tokio::time::sleep(ms(20)).await,
            }
        };
        confirmed.borrow_mut().push((schema, version));
        tokio::time::sleep(ms(300)).await;
    }
}

async fn find_problem(
    client: Client,
    confirmed: Vec<(Schema, SchemaVersion)>,
) -> Result<Option<String>, Error> {
    let schemas = client.schemas();
    for (schema, version) in &confirmed {
        let (found, stored) = schemas.get(SUBJECT, Some(version.number)).await?;
        if found != *version || stored != *schema {
            return Ok(Some(format!(
                "{version:?} was confirmed for {schema:?}, but has {stored:?}"
            )));
        }
    }
    let versions = schemas.list().await?.subjects.remove(0).versions;
    let ids = BTreeSet::from_iter(versions.iter().map(|it| it.id));
    if ids.len() != versions.len() {
        return Ok(Some(format!("versions share an id: {versions:?}")));
    }
    let (first, version) = &confirmed[0];
    schemas.register("strict", first).await?;
    let refusal = schemas.check("strict", &schema(RACERS, 0)).await.err();
    if refusal.is_none_or(|it| it.reason() != Some(&Reason::IncompatibleSchema)) {
        return Ok(Some("a new required field counts as compatible".into()));
    }
    schemas.delete("strict", None).await?;
    let body = [&[0][..], &version.id.to_be_bytes(), b"{}"].concat();
    let decoded = schemas.decode(&[body.into()]).await?;
    Ok((decoded != [Some("{}".into())]).then(|| format!("a body was decoded as {decoded:?}")))
}
