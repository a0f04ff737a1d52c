//! The request context: authenticated caller, namespace and shard.

use std::sync::Arc;

use quorate_machine::command::Op;
use quorate_machine::reply::Refusal;
use quorate_terms::partitions;

use super::access::{Denied, Need, Principal};
use super::error::{CommandError, QueryError, Unavailable};
use super::served::Served;
use crate::shards::{FIRST, ShardId};

/// The caller, namespace and shard of a request. Only [`Service::admit`](super::Service::admit)
/// creates one, so no operation runs for a request that was not admitted.
#[derive(Debug, Clone)]
pub struct Context {
    principal: Principal,
    namespace: String,
    /// The local replica that serves the request; `None` for a node-level request to a data node.
    served: Option<Arc<Served>>,
    /// Whether commands skip the permission check, because the service has already authorized them.
    is_preauthorized: bool,
    /// Whether auditable commands are recorded in the audit log.
    is_audited: bool,
    /// Whether the client predates shards and partitions.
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
            is_preauthorized: false,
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

    /// Returns a context whose commands skip the permission check. One use is to write reserved
    /// keys, since no grant covers them. A command still fails if the user changes before the
    /// command is applied.
    pub(super) fn preauthorized(&self, is_audited: bool) -> Self {
        Self {
            is_preauthorized: true,
            is_audited,
            ..self.clone()
        }
    }

    pub(super) fn is_audited(&self) -> bool {
        self.is_audited
    }

    /// The caller.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The namespace, with its partition if the request names one: `shop@3`.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The namespace without an `@0` suffix, so that each partition has exactly one name.
    pub(super) fn stored_namespace(&self) -> &str {
        partitions::stored(&self.namespace)
    }

    /// Replaces errors that an older client does not know with ones that it does. Such a client
    /// would take an unknown reason code to mean that nothing happened.
    pub(super) fn to_client_error(&self, error: CommandError) -> CommandError {
        match error {
            CommandError::InTransit(_) if self.is_legacy => CommandError::Unknown,
            CommandError::Refused(Refusal::PartitionRequired { queue, .. }) if self.is_legacy => {
                Unavailable::Partitioned(queue).into()
            }
            other => other,
        }
    }

    pub(super) fn to_client_query_error(&self, error: QueryError) -> QueryError {
        match error {
            QueryError::Refused(Refusal::PartitionRequired { queue, .. }) if self.is_legacy => {
                Unavailable::Partitioned(queue).into()
            }
            other => other,
        }
    }

    /// The budget owner to charge for this request's memory. It is the namespace if the caller has
    /// a permission there, and the empty name otherwise.
    pub fn owner(&self) -> &str {
        if self.permit(Need::Something).is_ok() {
            partitions::split(&self.namespace).0
        } else {
            ""
        }
    }

    /// The shard that holds the namespace.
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
        if self.is_preauthorized {
            Ok(())
        } else {
            self.principal.permit_command(&self.namespace, op)
        }
    }
}
