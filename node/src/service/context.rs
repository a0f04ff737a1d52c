//! The request context: authenticated caller, namespace and shard.

use std::sync::Arc;

use quorate_machine::command::Op;
use quorate_machine::reply::Refusal;
use quorate_terms::partitions;

use super::access::{Denied, Need, Principal};
use super::error::{CommandError, QueryError, Unavailable};
use super::served::Served;
use crate::shards::{FIRST, ShardId};

/// What every operation needs: who asks, in which namespace, and which shard holds it. Only
/// [`Service::admit`](super::Service::admit) makes one, so that nothing is done for whoever was not admitted.
#[derive(Debug, Clone)]
pub struct Context {
    principal: Principal,
    namespace: String,
    /// `None` for a request to a data node as such.
    served: Option<Arc<Served>>,
    /// The service has checked the permissions for the commands itself.
    is_vouched: bool,
    /// Commands that have an audit record get it.
    is_audited: bool,
    /// The client knows neither shards nor partitions.
    pub(super) is_legacy: bool,
}

impl Context {
    pub(super) fn new(
        principal: Principal,
        namespace: String,
        served: Option<Arc<Served>>,
    ) -> Self {
        Self {
            principal,
            namespace,
            served,
            is_vouched: false,
            is_audited: true,
            is_legacy: false,
        }
    }

    /// The same principal, in another namespace of the same shard.
    pub(super) fn in_namespace(&self, namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            ..self.clone()
        }
    }

    /// For commands on reserved keys, which no grant covers. They still fail if the user changes first.
    pub(super) fn vouched(&self, is_audited: bool) -> Self {
        Self {
            is_vouched: true,
            is_audited,
            ..self.clone()
        }
    }

    pub(super) fn is_audited(&self) -> bool {
        self.is_audited
    }

    /// Who asks.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The namespace, with its partition if the request names one: `shop@3`.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The same without `@0`, which tells apart the partitions but not the ways to name them.
    pub(super) fn stored_namespace(&self) -> &str {
        partitions::stored(&self.namespace)
    }

    /// An error in terms that the client knows. To an older one, any new reason means that nothing was done.
    pub(super) fn told(&self, error: CommandError) -> CommandError {
        match error {
            CommandError::InTransit(_) if self.is_legacy => CommandError::Unknown,
            CommandError::Refused(Refusal::PartitionRequired { queue, .. }) if self.is_legacy => {
                Unavailable::Partitioned(queue).into()
            }
            other => other,
        }
    }

    pub(super) fn told_of_query(&self, error: QueryError) -> QueryError {
        match error {
            QueryError::Refused(Refusal::PartitionRequired { queue, .. }) if self.is_legacy => {
                Unavailable::Partitioned(queue).into()
            }
            other => other,
        }
    }

    /// Whose share of the memory budgets the request uses: its namespace's, if the caller belongs there.
    pub fn owner(&self) -> &str {
        if self.permit(Need::Something).is_ok() {
            partitions::split(&self.namespace).0
        } else {
            ""
        }
    }

    /// The shard that holds it.
    pub fn shard(&self) -> ShardId {
        self.served
            .as_ref()
            .map_or(FIRST, |served| served.shard.id())
    }

    pub(super) fn served(&self) -> Result<&Arc<Served>, Unavailable> {
        self.served.as_ref().ok_or(Unavailable::NoQuorum)
    }

    pub(super) fn permit(&self, need: Need<'_>) -> Result<(), Denied> {
        self.principal.permit(&self.namespace, need)
    }

    pub(super) fn permit_command(&self, op: &Op) -> Result<(), Denied> {
        if self.is_vouched {
            Ok(())
        } else {
            self.principal.permit_command(&self.namespace, op)
        }
    }
}
