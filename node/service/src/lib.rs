//! The protocol-independent service layer: every node operation as a plain Rust API. The crates in
//! `node/protocols` translate to and from it. Below it are the [`cluster`] and its [`shards`].
//!
//! A request starts with [`Service::admit`], which authenticates the caller and returns the
//! [`Context`] that the other operations require. Producer and consumer sessions map a request
//! stream to a response stream ([`messages::produce`], [`messages::consume`]).
//!
//! The steps that all requests share return boxed futures: an `async fn` is type-checked again for
//! each caller, and compiled again in each crate that awaits it.

pub mod access;
pub mod admin;
pub mod budgets;
pub mod clock;
pub mod cluster;
mod context;
pub mod error;
pub mod fanout;
pub mod gateway_connections;
pub mod leader;
pub mod logs;
pub mod messages;
pub mod metrics;
pub mod mqtt;
mod partitions;
pub mod random;
pub mod rates;
pub mod schedules;
pub mod schemas;
mod served;
mod serving;
pub mod shards;
mod splits;
pub mod traces;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use parking_lot::RwLock;
use quorate_budget::node::{RequestBudgets, SessionBudgets};
use quorate_budget::upload::Uploads;
use quorate_machine::command::{Ask, Command, Measured, Op};
use quorate_machine::read::ReadError;
use quorate_machine::reply::{Refusal, Reply};
use quorate_machine::versions::{EXCHANGES, JOINS, OUTBOXES};
use quorate_raft::peers::Me;
use quorate_raft::transport::Transport;
use quorate_simpoint::{Bug, planted};
use quorate_storage::state::StateReader;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::directory::Directory;
use crate::shards::proposal::{self, Pending, Permit, Urgency};
use crate::shards::{Shard, ShardId};
use access::{Need, Proofs, authenticate};
use admin::process;
use budgets::admission::Admission;
use budgets::connections;
use budgets::send_budget::SendBudget;
use error::{CommandError, QueryError, Unavailable};
use metrics::{Gathered, Meters};
use traces::{Tracer, Traces};

pub use crate::shards::FIRST;
pub use access::admit::Target;
pub use budgets::rate_limit::{RateLimiter, UserLimits};
pub use context::Context;
pub use partitions::relay::Purpose;
pub use serving::Chores;

/// The maximum number of concurrent backups per node. Each running backup keeps the disk space of
/// old state pages and log records from being reused.
const BACKUPS_MAX: usize = 2;
/// A data node counts as connected for this long after a response from the leader of shard 0.
const CONFIRMATION_TTL: std::time::Duration = std::time::Duration::from_secs(3);

/// The node's API. Until the node is a member, it has no shard and rejects every request. Clones
/// share the same state.
#[derive(Clone)]
pub struct Service(Arc<ServiceState>);

struct ServiceState {
    /// Whether the node has an identity and has started its existing replicas.
    is_member: AtomicBool,
    process: OnceLock<Arc<dyn process::Process>>,
    directory: Directory,
    gateway: RwLock<Option<std::sync::Weak<dyn logs::Gateway>>>,
    served: RwLock<BTreeMap<ShardId, Arc<served::Served>>>,
    transport: Arc<dyn Transport>,
    admission: Admission,
    proofs: Proofs,
    rate_limiter: RateLimiter,
    send_budget: SendBudget,
    request_budgets: RequestBudgets,
    session_budgets: SessionBudgets,
    connections: Arc<connections::StreamCounts>,
    stopping: CancellationToken,
    meters: Arc<Meters>,
    tracer: Arc<Tracer>,
    gathered: Gathered,
    access_watches: authenticate::Watches,
    polls: fanout::receive::Polls,
    legacy_clients: splits::LegacyClients,
    /// One permit for each additional backup that may start.
    backups: Arc<Semaphore>,
    /// Owns the tasks of open streams.
    streams: TaskTracker,
    /// Owns the other tasks that must end before the node closes its files.
    background: TaskTracker,
}

/// Why a response stream ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended<P, E> {
    /// The service ended the stream.
    Service(P),
    /// The request stream failed with this error.
    Requests(E),
}

impl<P, E> From<P> for Ended<P, E> {
    fn from(why: P) -> Self {
        Self::Service(why)
    }
}

impl Service {
    /// Creates a service without any shard yet. `traces` receives the spans of traced messages.
    /// Cancelling `stopping` ends open streams, so that their clients move to another node.
    pub fn new(
        (transport, directory): (Arc<dyn Transport>, Directory),
        admission: Admission,
        proofs: Proofs,
        rate_limiter: RateLimiter,
        gathered: Gathered,
        traces: Option<Arc<dyn Traces>>,
        stopping: CancellationToken,
    ) -> Self {
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let state = ServiceState {
            is_member: AtomicBool::new(false),
            process: OnceLock::new(),
            directory,
            gateway: RwLock::default(),
            served: RwLock::default(),
            transport,
            admission,
            proofs,
            rate_limiter,
            send_budget: SendBudget::default(),
            request_budgets: RequestBudgets::new(workers),
            session_budgets: SessionBudgets::default(),
            connections: Arc::default(),
            stopping,
            meters: Arc::default(),
            tracer: Arc::new(Tracer::new(traces)),
            gathered,
            access_watches: authenticate::Watches::default(),
            polls: fanout::receive::Polls::default(),
            legacy_clients: splits::LegacyClients::default(),
            backups: Arc::new(Semaphore::new(BACKUPS_MAX)),
            streams: TaskTracker::new(),
            background: TaskTracker::new(),
        };
        Self(Arc::new(state))
    }

    /// The node's request counters and histograms.
    pub fn meters(&self) -> Arc<Meters> {
        self.0.meters.clone()
    }

    /// Sixteen unguessable bytes.
    pub fn random_id(&self) -> [u8; 16] {
        self.0.proofs.random.id()
    }

    /// The memory budget for responses that clients have not read yet.
    pub fn send_budget(&self) -> &SendBudget {
        &self.0.send_budget
    }

    /// The memory budgets for gateways that call the service directly, such as Kafka's.
    pub fn request_budgets(&self) -> &RequestBudgets {
        &self.0.request_budgets
    }

    /// The memory budgets for gateways that are built on the client library, such as AMQP's.
    pub fn session_budgets(&self) -> &SessionBudgets {
        &self.0.session_budgets
    }

    /// The space for messages that are still arriving, on any protocol.
    pub fn uploads(&self) -> &Uploads {
        &self.0.session_budgets.uploads
    }

    /// Whether the node is a member with a recovered state.
    pub fn is_member(&self) -> bool {
        self.0.is_member.load(Ordering::Acquire)
    }

    /// The readiness checks, and whether each passes. A drained node is not ready, because it is
    /// about to be taken down. The node needs only one shard with a leader. Otherwise one shard's
    /// outage could remove every node from a load balancer.
    pub fn readiness(&self) -> [(&'static str, bool); 7] {
        let directory = &self.0.directory;
        let all = self.all_served();
        let is_confirmed =
            directory.is_data_node() && directory.is_confirmed_within(CONFIRMATION_TTL);
        let any = |holds: fn(&Shard) -> bool| all.iter().any(|served| holds(&served.shard));
        let is_drained =
            directory.peer_api().is_drained() || any(|shard| shard.replica.is_drained());
        [
            ("member", self.is_member()),
            ("caught_up", directory.is_caught_up()),
            (
                "leader_known",
                is_confirmed || any(|shard| shard.leadership.borrow().leader.is_some()),
            ),
            (
                "in_touch",
                is_confirmed || any(|shard| shard.replica.is_in_touch()),
            ),
            ("not_drained", self.is_member() && !is_drained),
            ("serving", !self.is_stopping()),
            ("delivering", !self.0.send_budget.is_stuck()),
        ]
    }

    /// Whether the node is about to stop.
    pub fn is_stopping(&self) -> bool {
        self.0.stopping.is_cancelled()
    }

    /// A token that is cancelled when the node stops. Its holder may also cancel it earlier.
    pub fn until_stopping(&self) -> CancellationToken {
        self.0.stopping.child_token()
    }

    /// Waits for the service's tasks; they end once the node is stopping.
    pub async fn join(&self) {
        // Streams start background tasks, so they are awaited first.
        for tasks in [&self.0.streams, &self.0.background] {
            tasks.close();
            tasks.wait().await;
        }
    }

    /// Starts admitting requests.
    pub fn open(&self) {
        self.0.is_member.store(true, Ordering::Release);
    }

    fn shard<'a>(&self, context: &'a Context) -> Result<&'a Shard, Unavailable> {
        Ok(&context.served()?.shard)
    }

    /// The node's identity in the cluster.
    fn me(&self) -> Result<&Me, Unavailable> {
        self.0.directory.me()
    }

    /// Proposes a command and waits for its reply.
    async fn propose<C: Ask>(
        &self,
        context: &Context,
        command: C,
    ) -> Result<C::Reply, CommandError> {
        let command = validate_and_authorize(context, command.into())?;
        typed_reply::<C>(self.propose_any(context, command, None).await?)
    }

    /// Like `propose`, for a command that is already checked and has its admission permit.
    async fn propose_with<C: Ask>(
        &self,
        context: &Context,
        command: Measured,
        permit: Permit,
    ) -> Result<C::Reply, CommandError> {
        typed_reply::<C>(self.propose_any(context, command, Some(permit)).await?)
    }

    /// Proposes a checked command and returns its untyped reply. Acquires a permit if given none.
    fn propose_any<'a>(
        &'a self,
        context: &'a Context,
        command: Measured,
        permit: Option<Permit>,
    ) -> BoxFuture<'a, Result<Reply, CommandError>> {
        Box::pin(async move {
            let permit = match permit {
                Some(permit) => permit,
                None => {
                    self.0
                        .admission
                        .command_permit(context.owner(), memory_cost(&command))
                        .await?
                }
            };
            let shard = self.shard(context)?;
            let checks = [
                Op::check_before_exchanges,
                Op::check_before_outboxes,
                Op::check_before_joins,
            ];
            for (version, check) in [EXCHANGES, OUTBOXES, JOINS].into_iter().zip(checks) {
                if shard.replica.written_version() < version
                    && let Some(Err(refusal)) = command.op().map(check)
                    && !self.is_version_active(context, version).await?
                {
                    return Err(refusal.into());
                }
            }
            if let Some(refusal) = shard.precheck(&command).await? {
                return Err(refusal.into());
            }
            let defines = command
                .op()
                .and_then(Op::defines)
                .map(|(_, queue)| queue.to_owned());
            let pending = shard
                .take(context.namespace(), command, Urgency::AtOnce, permit)
                .await?;
            let answer = pending.answer().await.map_err(|e| shard.not_done(e))?;
            let reply = answer.map_err(|refusal| context.to_client_error(refusal.into()))?;
            if let Some(queue) = defines {
                self.await_defined(context, &queue).await?;
            }
            Ok(reply)
        })
    }

    /// Submits a command that carries no messages, without waiting for its reply.
    async fn submit(
        &self,
        context: &Context,
        command: impl Into<Op>,
    ) -> Result<Pending, CommandError> {
        self.submit_when(Urgency::AtOnce, context, command).await
    }

    async fn submit_when(
        &self,
        urgency: Urgency,
        context: &Context,
        command: impl Into<Op>,
    ) -> Result<Pending, CommandError> {
        let command = validate_and_authorize(context, command.into())?;
        let permit = self
            .0
            .admission
            .command_permit(context.owner(), memory_cost(&command))
            .await?;
        Ok(self
            .shard(context)?
            .take(context.namespace(), command, urgency, permit)
            .await?)
    }

    /// Whether entries of a format version may be proposed.
    async fn is_version_active(&self, context: &Context, version: u32) -> Result<bool, QueryError> {
        // Read first, so that a new cluster has applied the entry that sets its version.
        self.query(context, [Need::Nothing], |_| Ok(())).await?;
        Ok(self.shard(context)?.replica.written_version() >= version)
    }

    /// Runs `lookup` as a linearizable read, and also returns the applied index of the state that
    /// it read. The caller must have the permissions `needs` in that same state.
    async fn query<'n, T>(
        &self,
        context: &Context,
        needs: impl IntoIterator<Item = Need<'n>>,
        lookup: impl FnOnce(&StateReader<'_>) -> Result<T, ReadError>,
    ) -> Result<(T, u64), QueryError> {
        needs
            .into_iter()
            .try_for_each(|need| context.permit(need))?;
        let lookup_if_current =
            |state: &StateReader<'_>| match context.principal().is_current(state) {
                Ok(true) => lookup(state).map(Some),
                Ok(false) => Ok(None),
                Err(e) => Err(e.into()),
            };
        let (found, applied_index) = self.shard(context)?.read(lookup_if_current).await?;
        let found = found.map_err(|e| context.to_client_query_error(e.into()))?;
        Ok((found.ok_or(Unavailable::AccessChanged)?, applied_index))
    }
}

/// Validates and authorizes a client's command up front, so that an invalid, oversized or forbidden
/// one costs no log entry.
fn validate_and_authorize(context: &Context, op: Op) -> Result<Measured, CommandError> {
    if !planted(Bug::CheckSkipped) {
        op.validate()?;
    }
    if !planted(Bug::PermissionIgnored) {
        context.permit_command(&op)?;
    }
    let by = op
        .audit()
        .filter(|_| context.is_audited())
        .map(|_| context.principal().audit_actor());
    Ok(Measured::of(Command {
        op: Some(op),
        caller: context.principal().caller(),
        by,
    })?)
}

/// The memory that a command without messages uses while in flight, in bytes, counting its encoded
/// and decoded forms.
fn memory_cost(command: &Measured) -> usize {
    const PART_BYTES: usize = 128;
    let parts = match command.op() {
        Some(Op::Settle(settle)) => settle.ranges.len() + settle.reasons.len(),
        _ => 1,
    };
    command.bytes() + parts * PART_BYTES
}

/// Extracts a command's typed reply from the result of its proposal.
fn extract_reply<C: Ask>(
    shard: &Shard,
    answer: proposal::Answer,
) -> Result<C::Reply, CommandError> {
    typed_reply::<C>(answer.map_err(|e| shard.not_done(e))??)
}

fn typed_reply<C: Ask>(reply: Reply) -> Result<C::Reply, CommandError> {
    C::reply(reply).ok_or_else(|| {
        CommandError::Internal("unexpected reply type from the state machine".into())
    })
}

/// Validates a count from a request: 0 means the default, and a value above the limit is rejected.
fn checked_count(
    field: &'static str,
    given: u32,
    default: u32,
    limit: u32,
) -> Result<u32, Refusal> {
    Refusal::unless_at_most(field, given, limit, "")?;
    Ok(if given == 0 { default } else { given })
}

/// Replaces an empty namespace or subscription name with `default`.
fn or_default(name: String) -> String {
    if name.is_empty() {
        "default".into()
    } else {
        name
    }
}
