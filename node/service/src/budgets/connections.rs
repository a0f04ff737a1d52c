//! Counts connections with open streams per user and per namespace, to enforce connection limits.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_machine::reply::Refusal;

use crate::access::{Need, Principal};
use crate::error::{CommandError, Overload, QueryError, Unavailable};
use crate::{Context, Service};

/// A client's connection: the name of the listening port, and the connection's number on that port.
pub type ConnectionId = (&'static str, u64);

impl Service {
    /// Checks that this node may count a gateway's client connection against the connection quotas.
    /// The returned future completes when the node can no longer count it: leadership is lost, the
    /// user changes, or the node stops.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn occupy(
        &self,
        context: Context,
    ) -> Result<impl Future<Output = Unavailable> + Send + use<>, QueryError> {
        self.query(&context, [Need::Something], |_| Ok(())).await?;
        let service = self.clone();
        let shard = self.shard(&context)?.clone();
        Ok(async move {
            tokio::select! {
                biased;
                why = shard.lost_namespace(context.namespace()) => why,
                why = service.access_changed(&context) => why,
                () = service.0.stopping.cancelled() => Unavailable::ShuttingDown,
            }
        })
    }

    /// Counts a stream's connection against its namespace and its user, until the result is
    /// dropped.
    ///
    /// # Errors
    /// The namespace or the user has reached its connection limit.
    pub fn count_connection(
        &self,
        context: &Context,
        connection: ConnectionId,
    ) -> Result<Vec<Share>, CommandError> {
        // Do not count a caller without access to the namespace. Its request is refused later, and
        // must not use up the namespace's quota in the meantime.
        if context.permit(Need::Something).is_err() {
            return Ok(Vec::new());
        }
        let (of_namespace, of_user) = self.connections_max(context);
        let take = |owner: String, max| self.0.connections.take(owner, connection, max);
        let quota = Refusal::QuotaReached {
            what: "connections",
            limit: of_namespace,
        };
        let mut shares = vec![
            take(
                format!("namespace {}", context.stored_namespace()),
                of_namespace,
            )
            .ok_or(quota)?,
        ];
        if let Principal::User(user) = context.principal() {
            shares.push(
                take(format!("user {}", user.name), of_user).ok_or(Overload::UserConnections)?,
            );
        }
        Ok(shares)
    }
}

/// Stream counts by owner (a user or namespace) and connection.
#[derive(Default)]
pub(crate) struct StreamCounts(Mutex<BTreeMap<String, BTreeMap<ConnectionId, usize>>>);

/// A stream that is counted until it is dropped.
pub struct Share {
    all: Arc<StreamCounts>,
    owner: String,
    connection: ConnectionId,
}

impl StreamCounts {
    /// Counts a stream; `None` if its connection would exceed `max`.
    fn take(self: &Arc<Self>, owner: String, connection: ConnectionId, max: u64) -> Option<Share> {
        let mut all = self.0.lock();
        let connections = all.entry(owner.clone()).or_default();
        if !connections.contains_key(&connection) && connections.len() as u64 >= max {
            if connections.is_empty() {
                all.remove(&owner);
            }
            return None;
        }
        *connections.entry(connection).or_default() += 1;
        Some(Share {
            all: Arc::clone(self),
            owner,
            connection,
        })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        let Some(connections) = all.get_mut(&self.owner) else {
            return;
        };
        if let Some(streams) = connections.get_mut(&self.connection) {
            *streams -= 1;
            if *streams == 0 {
                connections.remove(&self.connection);
            }
        }
        if connections.is_empty() {
            all.remove(&self.owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn per_user_connection_limit_counts_streams_on_one_connection_once() {
        let all = Arc::new(StreamCounts::default());
        let take = |connection, max| all.take("ada".into(), ("clients", connection), max);
        let first = take(1, 2);
        let again = take(1, 2);
        let other = take(2, 2);
        assert!(first.is_some() && again.is_some() && other.is_some());
        assert!(
            take(3, 2).is_none() && take(2, 2).is_some(),
            "a third connection is one too many"
        );
        assert!(
            all.take("ben".into(), ("clients", 3), 1).is_some()
                && all.take("cleo".into(), ("clients", 3), 0).is_none()
        );
        drop(first);
        assert!(take(3, 2).is_none(), "the first still has a stream");
        drop((again, other));
        assert!(
            all.0.lock().is_empty(),
            "nothing is left of who has nothing open"
        );
    }
}
