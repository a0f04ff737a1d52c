//! The context of a Kafka request: who sent it, and its authentication and admission by this node.

pub(crate) mod usage;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::ResponseError as Code;
use parking_lot::Mutex;
use quorate_machine::command::{Permission, Subject};
use quorate_machine::read::LogInfo;
use quorate_service::access::Need;
use quorate_service::budgets::send_budget::Permit;
use quorate_service::{Context, Service, Target};
use quorate_terms::partitions::{PARTITIONS_MAX, bind};

use crate::fault::Fault;
use crate::state::GatewayState;
use crate::state::connection::{Login, Peer};
use crate::state::topics::is_name;
use crate::state::transactions::Announcement;
use usage::Usage;

const ADMISSION_STEPS: usize = 4;

/// The context of one request on a connection.
pub(crate) struct Caller {
    pub(crate) gateway: Arc<GatewayState>,
    pub(crate) login: Arc<Login>,
    pub(crate) version: i16,
    pub(crate) client_id: String,
    pub(crate) peer: Arc<Peer>,
    /// The owner whose share of the memory budget this request is charged to.
    pub(crate) owner: String,
    pub(crate) usage: Mutex<Usage>,
    /// Budget permits, held until the response is written.
    pub(crate) permits: Mutex<Vec<Permit>>,
    /// Set if this request (`AddOffsetsToTxn`) announced offsets for a transaction. The connection
    /// is closed if the offsets do not arrive in time.
    pub(crate) announcement: Mutex<Option<Announcement>>,
    closes: AtomicBool,
}

impl Caller {
    pub(crate) fn new(gateway: Arc<GatewayState>, login: Arc<Login>, peer: Arc<Peer>) -> Self {
        let owner = login.namespace.clone();
        let (client_id, usage, permits, announcement, closes) = Default::default();
        Self {
            gateway,
            login,
            version: 0,
            client_id,
            peer,
            owner,
            usage,
            permits,
            announcement,
            closes,
        }
    }

    pub(crate) fn service(&self) -> &Service {
        &self.gateway.service
    }

    /// Closes the connection instead of responding. Use it when the response has no field for the
    /// error.
    pub(crate) fn close(&self) {
        self.closes.store(true, Ordering::Relaxed);
    }

    pub(crate) fn should_close(&self) -> bool {
        self.closes.load(Ordering::Relaxed)
    }

    /// Admits a request that any node can serve.
    pub(crate) async fn admit_anywhere(&self) -> Result<Context, Fault> {
        Ok(self
            .service()
            .admit_anywhere(&self.login.credentials, &self.login.namespace)
            .await?)
    }

    /// Admits a request to the namespace's home shard, the shard of partition 0. The local state of
    /// that shard may still lag.
    pub(crate) async fn admit(&self) -> Result<Context, Fault> {
        self.charge_steps(ADMISSION_STEPS).await?;
        Ok(self
            .service()
            .admit(&self.login.credentials, self.login.namespace.clone())
            .await?)
    }

    /// Like [`Self::admit`], but also waits until the shard has applied all committed entries.
    pub(crate) async fn admit_caught_up(&self) -> Result<Context, Fault> {
        let context = self.admit().await?;
        self.catch_up(&context).await?;
        Ok(context)
    }

    /// Waits until the home shard has applied all committed entries, at most once per request.
    pub(crate) async fn catch_up(&self, home: &Context) -> Result<(), Fault> {
        if self.usage.lock().current_shard != Some(home.shard()) {
            self.service().catch_up(home).await?;
            self.usage.lock().current_shard = Some(home.shard());
        }
        Ok(())
    }

    /// A context for reading this node's replica of a partition. The replica may lag, and no
    /// permission is checked.
    pub(crate) fn replica(&self, partition: i32) -> Result<Context, Fault> {
        let partition = u32::try_from(partition)
            .ok()
            .filter(|it| *it < PARTITIONS_MAX);
        Ok(self.service().admit_node(bind(
            &self.login.namespace,
            partition.ok_or(Code::UnknownTopicOrPartition)?,
        ))?)
    }

    pub(crate) fn home_shard(&self) -> u32 {
        self.service()
            .shard_for(&Target::Namespace(self.login.namespace.clone()))
    }

    /// Creates a [`Partitions`] lookup for this request. If `catches_up` is set, each shard first
    /// applies all committed entries, so that reads are linearizable.
    pub(crate) fn partitions(&self, catches_up: bool) -> Partitions<'_> {
        Partitions {
            caller: self,
            catches_up,
            shards: BTreeMap::new(),
            current: BTreeSet::new(),
            found: BTreeSet::new(),
        }
    }
}

/// Looks up the partitions of one request, and admits the request only once per shard.
pub(crate) struct Partitions<'a> {
    caller: &'a Caller,
    catches_up: bool,
    shards: BTreeMap<u32, Result<Context, Fault>>,
    /// The shards that this request has already waited for to catch up. It waits when a topic is
    /// not found, because the local state may be stale.
    current: BTreeSet<u32>,
    /// The partitions already found, by queue id and partition number.
    found: BTreeSet<(u64, i32)>,
}

impl Partitions<'_> {
    /// Like [`Self::find`], but fails if the request names the same partition twice. Use it before
    /// costly work.
    pub(crate) async fn find_once(
        &mut self,
        topic: &str,
        partition: i32,
    ) -> Result<(Context, LogInfo), Fault> {
        let (context, log) = self.find(topic, partition).await?;
        if self.found.insert((log.queue, partition)) {
            Ok((context, log))
        } else {
            Err(Code::InvalidRequest.into())
        }
    }

    /// Finds a topic partition that this node leads.
    pub(crate) async fn find(
        &mut self,
        topic: &str,
        partition: i32,
    ) -> Result<(Context, LogInfo), Fault> {
        self.caller.charge_steps(1).await?;
        let service = self.caller.service();
        let Login {
            namespace,
            credentials,
            ..
        } = &*self.caller.login;
        let partition = u32::try_from(partition)
            .ok()
            .filter(|it| *it < PARTITIONS_MAX && is_name(topic));
        let partition = partition.ok_or(Code::UnknownTopicOrPartition)?;
        let bound = bind(namespace, partition);
        let admitted = match self
            .shards
            .entry(service.shard_for(&Target::Namespace(bound.clone())))
        {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let admit = async {
                    let context = service.admit(credentials, bound).await?;
                    if self.catches_up {
                        service.catch_up(&context).await?;
                    }
                    Ok(context)
                };
                new.insert(admit.await)
            }
        };
        let context = admitted.as_ref().map_err(Clone::clone)?;
        let context = service
            .in_partition(context, partition)
            .ok_or(Code::NotLeaderOrFollower)?;
        let mut found = service.log(&context, topic);
        if found.is_err() && !self.catches_up && !self.current.contains(&context.shard()) {
            service.catch_up(&context).await?;
            self.current.insert(context.shard());
            found = service.log(&context, topic);
        }
        Ok((context, found?))
    }
}

/// Checks that the caller has some grant on a topic.
pub(crate) fn permit_any(context: &Context, topic: &str) -> Result<(), Fault> {
    Ok(context
        .principal()
        .permit(context.namespace(), Need::Any(topic))?)
}

/// Checks a permission on a topic.
pub(crate) fn permit(context: &Context, permission: Permission, topic: &str) -> Result<(), Fault> {
    Ok(context.principal().permit(
        context.namespace(),
        Need::To(permission, Subject::Queue(topic)),
    )?)
}

/// Checks that the caller has one of the permissions `any_of` on a KV key. The key stands for a
/// consumer group or a transactional id.
pub(crate) fn permit_key(
    context: &Context,
    any_of: &[Permission],
    key: &str,
    code: Code,
) -> Result<(), Fault> {
    let may = |it: &Permission| {
        context
            .principal()
            .permit(context.namespace(), Need::To(*it, Subject::Key(key)))
    };
    match any_of
        .iter()
        .map(may)
        .reduce(|first, other| first.or_else(|denied| other.map_err(|_| denied)))
    {
        Some(Err(denied)) => Err(Fault {
            code,
            ..denied.into()
        }),
        _ => Ok(()),
    }
}
