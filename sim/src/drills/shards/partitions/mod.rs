//! Simulated clients that test partitioned queues, in both the `partitions` and the `shards` scenario.
//!
//! The queues retain all messages, so the final check can compare each partition's contents with what clients
//! saw.

mod bank;
mod definitions;
mod events;
mod history;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorate_client::{
    Client, Consumer, DeliveryOrder, Error, QueueSettings, Reason, Retain, SubscriptionSettings, partition_of,
};
use quorate_machine::command::Cargo;
use quorate_machine::read::{self, Outbound};
use tokio::time::sleep;

use super::{SLOW, loss, separate, settle, unless};
use crate::disk::Loss;
use crate::drills::harness::{NODES, Outcome, Shape, Stage, ms};
use crate::plan::Profile;
use crate::seed::Rng;
use history::History;

pub(in crate::drills) const SHAPE: Shape = Shape { is_sharded: true, ..Shape::ONE_SHARD };
const CONSUMED: [&str; 3] = [events::EVENTS, bank::DEBITS, bank::CREDITS];
const RETRY_AFTER: Duration = ms(100);

/// The clients of one namespace's partitioned queues, and what they saw.
pub(super) struct Workload {
    namespace: &'static str,
    partitions: u32,
    /// Key `n` belongs to partition `n % partitions`.
    keys: Vec<String>,
    /// The mean pause between two rounds of a writer.
    pace: Duration,
    rng: RefCell<Rng>,
    history: History,
    received: events::Received,
    definitions: definitions::Progress,
    is_closed: Cell<bool>,
    /// Writers that are in the middle of a round.
    busy: Cell<u32>,
    /// The first violation.
    broken: RefCell<Option<String>>,
}

/// The hooks that delay relays and backups, and lose the answers to relays.
pub(in crate::drills) fn hooks(seed: u64, percents: &[u64]) -> Profile {
    let mut rng = Rng::new(seed, "drill/hooks");
    let relays = ["node/send/late", "node/send/lose_answer"].map(|site| (site.into(), *rng.pick(percents)));
    let hooks = relays.into_iter().chain([("node/backup_cut/late".into(), 100)]).collect();
    Profile { plain: true, hooks, ..Profile::default() }
}

/// Three shards on three nodes. Definitions change while partition 0 cannot reach another partition, which
/// the third shard still can.
pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    let workload = Workload::start(stage, "default", 3, ms(150))?;
    settle(stage)?;
    stage.ask("pause balancing", async |client| client.cluster().set_balancing_paused(true).await)?;
    for cut_off in [1, 2, 1] {
        for node in NODES {
            stage.ask_about(node, "spread the leaders", move |client, name| async move {
                client.cluster().shard(node as u32).transfer_leader(Some(&name)).await
            })?;
        }
        separate(stage, &[0], &[cut_off], true);
        workload.change_a_definition();
        stage.wait(ms(2500))?;
        separate(stage, &[0], &[cut_off], false);
        stage.until("a definition arrives", |_| workload.definitions.is_idle())?;
    }
    let node = stage.any_node();
    stage.world.crash(node, Loss::Unsynced);
    workload.go_on(stage)?;
    let backup = workload.back_up(stage)?;
    workload.audit(stage)?;
    workload.restore(stage, &backup)
}

/// A backup, and the history's clock when it was requested.
pub(super) struct Backup(loss::Backup, u64);

impl Workload {
    /// Creates the queues on this many shards, of which at least one has two partitions.
    pub fn start(
        stage: &mut Stage,
        namespace: &'static str,
        shards: u32,
        pace: Duration,
    ) -> Outcome<Rc<Self>> {
        let partitions = stage.rng.between(u64::from(shards) + 1, 5) as u32;
        let mut names = (0..).map(|number| format!("k{number}"));
        let key = |n| names.find(|name| partition_of(name.as_bytes(), partitions) == n % partitions);
        let workload = Rc::new(Self {
            namespace,
            partitions,
            keys: (0..partitions + 2).filter_map(key).collect(),
            pace,
            rng: RefCell::new(stage.rng.fork()),
            history: History::default(),
            received: events::Received::default(),
            definitions: definitions::Progress::default(),
            is_closed: Cell::new(false),
            busy: Cell::new(0),
            broken: RefCell::default(),
        });
        workload.ask(stage, "create the partitioned queues", move |_, client| async move {
            let queues = client.with_timeout(SLOW).queues();
            queues.create(events::REJECTS, SubscriptionSettings::default()).await?;
            let routed = QueueSettings { routes: vec![events::EVENTS.into()], ..retained() };
            queues.create_partitioned(events::EVENTS, partitions, shards, events::settings(), routed).await?;
            queues.create_partitioned(bank::DEBITS, partitions, shards, by_key(), retained()).await?;
            // This one gets its partitions afterwards.
            unless(Reason::QueueExists, queues.create(bank::CREDITS, by_key()).await)?;
            queues.repartition(bank::CREDITS, partitions, shards, true).await
        })?;
        let own = Rc::clone(&workload);
        stage.add_load(move |client| {
            let (own, client) = (Rc::clone(&own), client.in_namespace(namespace));
            async move {
                futures::future::join3(
                    Box::pin(events::work(&own, &client)),
                    Box::pin(bank::work(&own, &client)),
                    Box::pin(definitions::work(&own, &client)),
                )
                .await;
            }
        });
        Ok(workload)
    }

    /// Starts the next change of a definition in the background, unless one is under way.
    pub fn change_a_definition(&self) {
        self.definitions.request();
    }

    /// Waits until some more publishes are confirmed.
    pub fn go_on(&self, stage: &mut Stage) -> Outcome {
        let since = self.history.now();
        stage.until("partitioned publishes go on", |_| self.history.confirmed_since(since) >= 10)
    }

    pub fn back_up(&self, stage: &mut Stage) -> Outcome<Backup> {
        let began = self.history.now();
        Ok(Backup(loss::back_up(stage)?, began))
    }

    /// Loses all disks after an audit, restores the backup, works and audits again.
    pub fn restore(self: &Rc<Self>, stage: &mut Stage, backup: &Backup) -> Outcome {
        self.history.forget_since(backup.1);
        self.received.forget_order();
        loss::restore_all(stage, &backup.0)?;
        self.is_closed.set(false);
        self.go_on(stage).and_then(|()| self.audit(stage)).map_err(|why| format!("after the restore: {why}"))
    }

    /// Stops the writers, waits until all work is done, and checks the result.
    pub fn audit(self: &Rc<Self>, stage: &mut Stage) -> Outcome {
        self.is_closed.set(true);
        stage.until("the writers finish", |_| self.busy.get() == 0 && self.definitions.is_idle())?;
        self.ask(stage, "the queues drain", async |own, client| {
            sleep(ms(400)).await;
            // The counts are from different instants, so a message may be missed once.
            let before = own.totals_if_idle(&client).await?;
            definitions::have_converged(&own, &client).await?;
            let after = own.totals_if_idle(&client).await?;
            let goes_on = || Error::Protocol(format!("work goes on: {before:?}, then {after:?}"));
            (before == after).then_some(()).ok_or_else(goes_on)
        })?;
        stage
            .until("all outboxes are empty", |stage| outboxes(stage).is_empty())
            .map_err(|why| format!("{why}; {:?}", outboxes(stage)))?;
        self.ask(stage, "compare the logs with the history", async |own, client| {
            let logs = history::check(&own, &client).await?;
            events::check(&own, &client, &logs).await?;
            bank::check(&own, &client, &logs).await?;
            definitions::check(&own, &client, &logs).await
        })?;
        self.broken.take().map_or(Ok(()), Err)
    }

    /// How many messages each queue has had. Fails while any is unfinished or in transit.
    async fn totals_if_idle(&self, client: &Client) -> Result<Vec<u64>, Error> {
        let mut totals = Vec::new();
        for details in client.partition(0).queues().list_details().await? {
            let queue = details.queue.name;
            // The order workload shares the namespace, and goes on.
            if queue == definitions::DELETED || (details.partitions == 0 && queue != events::REJECTS) {
                continue;
            }
            let (stat, in_transit) = client.queues().stat_with_transit(&queue, "default").await?;
            if in_transit > 0 || (CONSUMED.contains(&&*queue) && stat.length > stat.parked) {
                return Err(Error::Protocol(format!("{queue} has {in_transit} in transit, and {stat:?}")));
            }
            totals.push(stat.acknowledged + stat.length);
        }
        Ok(totals)
    }

    fn ask<F: Future<Output = Result<(), Error>> + 'static>(
        self: &Rc<Self>,
        stage: &mut Stage,
        what: &str,
        call: impl Fn(Rc<Self>, Client) -> F + Clone + 'static,
    ) -> Outcome {
        let own = Rc::clone(self);
        stage.ask(what, move |client| Box::pin(call(Rc::clone(&own), client.in_namespace(own.namespace))))
    }

    /// Repeats a writer's round while the workload is open.
    async fn write(&self, mut round: impl AsyncFnMut()) {
        loop {
            sleep(self.pace / 2 + self.pace * self.below(100) / 100).await;
            if !self.is_closed.get() {
                self.busy.update(|busy| busy + 1);
                round().await;
                self.busy.update(|busy| busy - 1);
            }
        }
    }

    fn below(&self, end: u32) -> u32 {
        self.rng.borrow_mut().below(end.into()) as u32
    }

    fn any_key(&self) -> usize {
        self.below(self.keys.len() as u32) as usize
    }

    fn partition_of(&self, key: usize) -> u32 {
        key as u32 % self.partitions
    }

    fn demand(&self, holds: bool, otherwise: impl FnOnce() -> String) {
        if !holds {
            self.broken.borrow_mut().get_or_insert_with(otherwise);
        }
    }
}

/// What any replica has in transit. A message that was accepted for a missing queue, while partition 0 could
/// not be asked, waits for that queue by design.
fn outboxes(stage: &Stage) -> Vec<Outbound> {
    let replicas =
        stage.world.nodes.iter().filter_map(|it| it.service()).flat_map(|it| it.directory().replicas());
    let all =
        replicas.flat_map(|shard| read::outboxes(&shard.state().read(), None).expect("a readable state"));
    all.filter(|outbox| outbox.cargo != Cargo::Unplaced || outbox.queue != definitions::DELETED).collect()
}

fn by_key() -> SubscriptionSettings {
    SubscriptionSettings {
        order: DeliveryOrder::Key,
        lease: Some(ms(1500)),
        backoff: Some((RETRY_AFTER, RETRY_AFTER)),
        max_deaths: Some(1_000_000),
        ..SubscriptionSettings::default()
    }
}

fn retained() -> QueueSettings {
    let retain = Retain { until_done: true, count: Some(1_000_000), ..Retain::default() };
    QueueSettings { retain, ..QueueSettings::default() }
}

async fn persist<T>(call: impl AsyncFn() -> Result<T, Error>) -> T {
    loop {
        match Box::pin(call()).await {
            Ok(answer) => return answer,
            Err(_) => sleep(RETRY_AFTER).await,
        }
    }
}

async fn attach<T>(client: &Client, queue: &str, credit: u32) -> Consumer<T, quorate_client::Json> {
    sleep(RETRY_AFTER).await;
    persist(async || client.queue(queue).consumer().credit(credit).session_timeout(ms(2000)).attach().await)
        .await
}
