//! The simulated cluster operator, who sets up the shard layout, changes it during the faults, and
//! repairs it. The operator runs on the client host that later drains the queues.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use quorate_client::{Client, Error, Quotas, Reason};
use quorate_machine::versions::JOINS;

use crate::faults::Request;
use crate::history::History;
use crate::interpose;
use crate::plan::{Action, Ending, Layout};
use crate::seed::Rng;
use crate::workload::flows::{self, Book, LEDGER};
use crate::workload::runs;
use crate::world::World;

/// The timeout of the operator's calls. It is long because some of the calls wait for other shards.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(300);
const POLL_EVERY: Duration = Duration::from_millis(10);
/// The namespace that is created during the faults.
const ADDED: &str = "added";
/// The operator starts no shard split once there are this many data shards. Each extra shard slows
/// the run down.
const SHARDS_MAX: usize = 5;
/// A placeholder fault number that no real fault has. Consumer stalls are recorded by fault number,
/// and the operator uses this one when it stalls consumers to repartition a queue.
const RAISE_STALL: usize = usize::MAX - 1;

type Job = Box<dyn FnOnce(JobContext) -> LocalBoxFuture<'static, ()>>;

/// The context of the operator's jobs.
#[derive(Clone)]
struct JobContext {
    client: Client,
    layout: Layout,
    book: Book,
    history: Rc<History>,
}

/// The simulated operator, which runs its administrative jobs concurrently.
pub(crate) struct Operator {
    layout: Layout,
    book: Book,
    waiting: Rc<RefCell<Vec<Job>>>,
    /// Counts the running jobs through its reference count. Each job holds a clone until it is
    /// done.
    jobs: Rc<()>,
    /// Counts the running jobs that change the [`LEDGER`] queue. Each such job holds a clone until
    /// it is done.
    ledger_jobs: Rc<()>,
}

impl Operator {
    pub(crate) fn start(
        layout: &Layout,
        book: &Book,
        world: &mut World,
        history: &Rc<History>,
    ) -> Self {
        let operator = Self {
            layout: layout.clone(),
            book: book.clone(),
            waiting: Rc::default(),
            jobs: Rc::default(),
            ledger_jobs: Rc::default(),
        };
        if !layout.needs_setup() {
            return operator;
        }
        let id = world.clients.len() - 1;
        let host = Rc::downgrade(&world.clients[id]);
        let waiting = Rc::clone(&operator.waiting);
        let layout = layout.clone();
        let book = book.clone();
        let history = Rc::clone(history);
        world.clients[id].assign(move || {
            let host = host.upgrade().expect("a host outlives its work");
            let client = host
                .connect_to_all(TIMEOUT)
                .expect("the node addresses are valid");
            let context = JobContext {
                client,
                layout: layout.clone(),
                book: book.clone(),
                history: Rc::clone(&history),
            };
            run_queued_jobs(context, Rc::clone(&waiting))
        });
        world.start_client(id);
        operator
    }

    pub(crate) fn is_idle(&self) -> bool {
        Rc::strong_count(&self.jobs) == 1
    }

    fn add<F: Future<Output = ()> + 'static>(&self, job: impl FnOnce(JobContext) -> F + 'static) {
        let busy = Rc::clone(&self.jobs);
        self.waiting.borrow_mut().push(Box::new(move |context| {
            Box::pin(async move {
                job(context).await;
                drop(busy);
            })
        }));
    }

    /// Creates the namespaces, partitions and workflow queues, and sets the quotas.
    pub(crate) fn set_up(&self, mut rng: Rng) {
        self.add(async move |context| context.set_up(&mut rng).await);
    }

    /// Lifts the quotas, so that all work can finish.
    pub(crate) fn lift_quotas(&self) {
        if self.layout.tight.is_some() {
            self.add(async |context| context.set_quotas(Quotas::default(), 0).await);
        }
    }

    /// Begins or ends an operator action from the fault plan.
    pub(crate) fn begin_or_end_action(
        &self,
        Request {
            action,
            number,
            rng,
        }: Request,
        world: &World,
    ) {
        let Some(mut rng) = rng else {
            self.book.open().stalled.remove(&number);
            return;
        };
        match action {
            Action::Stall => {
                let mut pages = self.book.open();
                let partition = rng.below(pages.ledger_partitions.into()) as u32;
                pages.stalled.insert(number, partition);
            }
            // Do not recreate a partitioned queue before format version 7. In older versions, the
            // recreated queue would receive relayed messages a second time.
            Action::Recreate if self.layout.partitions > 0 && !has_version_7(world) => {}
            Action::Recreate | Action::Raise if Rc::strong_count(&self.ledger_jobs) == 1 => {
                let busy = Rc::clone(&self.ledger_jobs);
                self.add(async move |context| {
                    if action == Action::Raise {
                        context.raise_ledger_partitions().await
                    } else {
                        context.recreate_ledger(&mut rng).await
                    }
                    drop(busy);
                });
            }
            Action::MoveReplica => self.move_replica(&mut rng, world),
            Action::Split => self.split(&mut rng, world),
            Action::AddShard => self.add(async |context| context.create_namespace(ADDED).await),
            Action::Recreate | Action::Raise | Action::StopShard => {}
        }
    }

    fn move_replica(&self, rng: &mut Rng, world: &World) {
        let catalogue = world.catalogue();
        if catalogue.layout.shards.is_empty() {
            return;
        }
        let entry = rng.pick(&catalogue.layout.shards);
        let others = Vec::from_iter(
            world
                .nodes
                .iter()
                .map(|node| node.name())
                .filter(|name| !entry.wants(name)),
        );
        if others.is_empty() {
            return;
        }
        let shard = entry.id;
        let from = rng.pick(&entry.nodes).clone();
        let to = rng.pick(&others).clone();
        self.add(async move |context| {
            // Errors are only logged, since there are many valid reasons to reject a move.
            let answer = context.client.cluster().move_shard(shard, &from, &to).await;
            context.history.note(format!(
                "the operator moves shard {shard} from {from} to {to}: {answer:?}"
            ));
        });
    }

    fn split(&self, rng: &mut Rng, world: &World) {
        let catalogue = world.catalogue();
        let mut shards = BTreeMap::<u32, Vec<String>>::new();
        let partitions = (1..self.layout.partitions)
            .map(|it| format!("{}@{it}", self.layout.busiest_namespace()));
        let namespaces = self.layout.namespaces.iter().map(|name| (*name).to_owned());
        for name in namespaces
            .filter(|name| name != "default")
            .chain(partitions)
        {
            let placement = catalogue.placements.iter().find(|it| it.name == name);
            let shard = placement.and_then(|it| it.shards.first());
            shards
                .entry(shard.copied().unwrap_or(0))
                .or_default()
                .push(name);
        }
        if shards.is_empty() || catalogue.layout.shards.len() >= SHARDS_MAX {
            return;
        }
        let mut names = rng.pick(&Vec::from_iter(shards.into_values())).clone();
        names.drain(..rng.below(names.len() as u64) as usize);
        let cancel_after = rng
            .percent(25)
            .then(|| Duration::from_millis(rng.below(1500)));
        self.add(async move |context| {
            let cluster = context.client.cluster();
            let answer = cluster.split_shard(&names, &[], true).await;
            context
                .history
                .note(format!("the operator splits off {names:?}: {answer:?}"));
            if let Some(pause) = cancel_after {
                tokio::time::sleep(pause).await;
                let answer = cluster.cancel_split().await;
                context
                    .history
                    .note(format!("the operator cancels the split: {answer:?}"));
            }
        });
    }

    pub(crate) fn pause_balancing(&self, paused: bool) {
        if self.layout.is_sharded() {
            self.add_retried("set balancing", async move |context| {
                context.client.cluster().set_balancing_paused(paused).await
            });
        }
    }

    pub(crate) fn finalize_upgrade(&self) {
        self.add_retried("finalize", async |context| {
            context.client.cluster().raise_version(None).await.map(drop)
        });
    }

    pub(crate) fn back_up(&self) -> Rc<Cell<Vec<Bytes>>> {
        self.add_retried("back up", async |context| {
            let mut backup = context.client.cluster().backup(None).await?;
            let mut pieces = Vec::new();
            while let Some(piece) = backup.next().await? {
                pieces.push(piece);
            }
            Ok(pieces)
        })
    }

    /// Cancels the member removals that were not completed during the faults.
    pub(crate) fn cancel_removals(&self, names: BTreeSet<String>) {
        self.add_retried("cancel removals", async move |context| {
            for name in &names {
                ignore_reason(
                    Reason::UnknownMember,
                    context.client.cluster().set_leaving(name, false).await,
                )?;
            }
            Ok(())
        });
    }

    /// Recovers a shard that has lost its majority, by making the replica on `survivor` its only
    /// member.
    pub(crate) fn recover(&self, shard: u32, survivor: String) {
        self.add_retried("recover a shard", async move |context| {
            ignore_reason(
                Reason::MemberUnfit,
                context
                    .client
                    .cluster()
                    .shard(shard)
                    .recover(&survivor)
                    .await,
            )?;
            context
                .client
                .cluster()
                .shard(shard)
                .transfer_leader(Some(&survivor))
                .await
                .map(drop)
        });
    }

    /// Restarts a shard from a backup that has already been restored as a replica on `node`.
    pub(crate) fn restart_shard_from_backup(&self, shard: u32, node: String) {
        self.add_retried("refound a shard", async move |context| {
            context.client.cluster().refound_shard(shard, &node).await
        });
    }

    /// Realigns each queue's partitions after a data loss, by repartitioning the queue to its
    /// current partition count. The manual describes this repair.
    pub(crate) fn realign_partitions(&self) {
        self.add_retried("realign the queues' partitions", async |context| {
            let queues = context.home_namespace_client().queues();
            for details in context
                .home_namespace_client()
                .partition(0)
                .queues()
                .list_details()
                .await?
            {
                if details.partitions > 0 {
                    let done = queues
                        .repartition(&details.queue.name, details.partitions, 0, false)
                        .await;
                    ignore_reason(Reason::UnknownQueue, done)?;
                }
            }
            Ok(())
        });
    }

    /// Adds a job that repeats a call until it succeeds. The returned cell holds the result once
    /// the operator is idle.
    fn add_retried<T: Default + 'static>(
        &self,
        what: &'static str,
        call: impl AsyncFn(&JobContext) -> Result<T, Error> + 'static,
    ) -> Rc<Cell<T>> {
        let answer = Rc::<Cell<T>>::default();
        let cell = Rc::clone(&answer);
        self.add(async move |context| {
            cell.set(
                context
                    .retry_until_ok(what, async || call(&context).await)
                    .await,
            )
        });
        answer
    }
}

fn has_version_7(world: &World) -> bool {
    let has_it = |shard| {
        world
            .replicas_of(shard)
            .iter()
            .any(|it| it.shard.replica.written_version() >= JOINS)
    };
    world.shard_ids().into_iter().all(has_it)
}

async fn run_queued_jobs(context: JobContext, waiting: Rc<RefCell<Vec<Job>>>) {
    loop {
        for job in waiting.take() {
            tokio::task::spawn_local(job(context.clone()));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// Treats an error with this `reason` as success. Use it in retried calls, where such an error
/// means that an earlier attempt took effect.
fn ignore_reason<T>(reason: Reason, result: Result<T, Error>) -> Result<(), Error> {
    match result {
        Err(error) if error.reason() != Some(&reason) => Err(error),
        _ => Ok(()),
    }
}

impl JobContext {
    fn home_namespace_client(&self) -> Client {
        self.client.in_namespace(self.layout.busiest_namespace())
    }

    async fn retry_until_ok<T>(&self, what: &str, call: impl AsyncFn() -> Result<T, Error>) -> T {
        loop {
            match Box::pin(call()).await {
                Ok(answer) => {
                    self.history
                        .note(format!("operator step succeeded: {what}"));
                    return answer;
                }
                Err(error) => self
                    .history
                    .note(format!("the operator failed to {what}: {error}")),
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn set_up(&self, rng: &mut Rng) {
        let layout = &self.layout;
        let namespaces = self.client.namespaces();
        for name in layout.namespaces.iter().filter(|name| **name != "default") {
            self.create_namespace(name).await;
        }
        if layout.partitions > 0 {
            let add = async || {
                namespaces
                    .add_partitions(layout.busiest_namespace(), layout.partitions, layout.shards)
                    .await
            };
            self.retry_until_ok("add partitions", add).await;
        }
        if layout.has_flows {
            self.retry_until_ok("create the queues", async || {
                flows::create_queues(&self.home_namespace_client(), layout).await
            })
            .await;
            self.create_ledger(rng).await;
        }
        if self.book.open().has_runs {
            let create = async || runs::create_queues(&self.home_namespace_client(), layout).await;
            self.retry_until_ok("create the workflow", create).await;
        }
        if let Some(tight) = layout.tight {
            self.set_quotas(tight.quotas, tight.keys).await;
        }
    }

    async fn create_namespace(&self, name: &str) {
        let create = async || {
            self.client
                .namespaces()
                .create_partitioned(name, Quotas::default(), 1)
                .await
        };
        self.retry_until_ok("create a namespace", async || {
            ignore_reason(Reason::NamespaceExists, create().await)
        })
        .await;
    }

    async fn set_quotas(&self, quotas: Quotas, keys: u64) {
        let namespaces = self.client.namespaces();
        let set = async || {
            for name in &self.layout.namespaces {
                namespaces.update(name, quotas, None).await?;
                namespaces.set_key_quotas(name, Some(keys), None).await?;
            }
            Ok(())
        };
        self.retry_until_ok("set the quotas", set).await;
    }

    async fn create_ledger(&self, rng: &mut Rng) {
        // The end-of-run scenarios `Full` and `Down` impair one partition while another keeps
        // working, so they need two partitions.
        let needs_two = matches!(self.layout.ending, Ending::Full | Ending::Down);
        let partitions = if self.layout.partitions > 0 && (needs_two || rng.percent(50)) {
            2
        } else {
            1
        };
        let length = rng.between(2, 4);
        self.retry_until_ok("create the ledger", async || {
            flows::create_ledger(&self.home_namespace_client(), partitions, length).await
        })
        .await;
        self.book.open().ledger_partitions = partitions;
    }

    async fn recreate_ledger(&self, rng: &mut Rng) {
        self.book.open().ledger_since = Duration::MAX;
        let queues = self.home_namespace_client().queues();
        self.retry_until_ok("delete the ledger", async || {
            ignore_reason(Reason::UnknownQueue, queues.delete(LEDGER).await)
        })
        .await;
        tokio::time::sleep(Duration::from_millis(rng.below(800))).await;
        self.create_ledger(rng).await;
        self.book.open().ledger_since = interpose::elapsed();
    }

    async fn raise_ledger_partitions(&self) {
        let count = self.book.open().ledger_partitions + 1;
        if count > self.layout.partitions {
            return;
        }
        self.book.open().record_ledger_repartition(count);
        let queues = self.home_namespace_client().queues();
        // Set `remap_keys` only while the queue has fewer partitions than `count`. In a namespace,
        // only the queues with one partition count may use partition-local KV keys. Calling with
        // `remap_keys` and a queue's current count moves that right to this count, so the other
        // workflow queues would lose it.
        let raise = async || {
            let remap_keys = queues.partitions(LEDGER).await? < count;
            let raised = queues.repartition(LEDGER, count, 0, remap_keys).await;
            if raised
                .as_ref()
                .is_err_and(|error| error.reason() == Some(&Reason::Invalid))
            {
                // The cluster refuses to repartition until the consumers stop, so stall them before
                // the retry.
                self.book.open().stalled.insert(RAISE_STALL, 0);
            }
            raised
        };
        self.retry_until_ok("raise the ledger's partition count", raise)
            .await;
        self.book.open().stalled.remove(&RAISE_STALL);
        self.book.open().record_ledger_repartition(count);
    }
}
