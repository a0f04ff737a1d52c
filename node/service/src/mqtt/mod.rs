//! The stored sessions of MQTT clients, on the leader.
//!
//! A session consists of a record under a reserved KV key ([`row`]), and a queue with one binding
//! per subscription. A connection keeps its session alive through an open stream to the leader,
//! which costs nothing while it is idle. If that stream is lost and not reopened in time, the
//! leader publishes the client's will and later expires the session ([`ending`]).
//!
//! Every write of the record is a compare-and-swap on its key's version. A will or an expiry
//! therefore takes effect only once, even if the leader changes. See `docs/adr/034-mqtt.md`.

mod ending;
mod hold;
mod retained;
mod row;
mod session;
mod subscriptions;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_machine::command::{Detach, Permission};
use quorate_machine::read;
use quorate_machine::reply::Refusal;
use quorate_machine::versions::JOINS;
use quorate_simpoint::{Bug, planted};
use quorate_terms::mqtt::{CLIENT_ID_BYTES_MAX, CONSUMER_PREFIX, client_queue, is_client_id};
use tokio::sync::OwnedMutexGuard;

use crate::access::{Need, Subject};
use crate::budgets::connections::ConnectionId;
use crate::error::CommandError;
use crate::{Context, Service};
use ending::GRACE_MS;
pub use hold::{Hold, HoldEvent};
pub use retained::Copied;
use row::Row;
pub use row::{Subscription, Will};
use session::Session;

/// How long a new connection waits for the same client's previous connection to finish storing the
/// messages that it has received.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest that a request may have been delayed between the gateway and the leader.
const DELAY_MS_MAX: u64 = 30 * 60 * 1000;

/// One connection of an MQTT client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connection {
    /// The client's id.
    pub client_id: String,
    /// Distinguishes the client's connections. It is random, and never 0.
    pub number: u64,
}

/// How a connection opens its session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Open {
    /// Discards any earlier session of the client.
    pub clean_start: bool,
    /// How long the session outlives the connection; `u32::MAX` means forever.
    pub expiry_seconds: u32,
    /// What is published if the connection fails.
    pub will: Option<Will>,
    /// Reopens a lost [`Hold`] for the same connection. It never takes the session from another
    /// connection.
    pub resume: bool,
    /// How long ago the gateway received the client's `CONNECT`.
    pub age_ms: u64,
    /// The earliest replicated time at which the `CONNECT` may have arrived; 0 if unknown. Unlike
    /// the age, this stays correct if the request is delayed on its way.
    pub earliest_ms: u64,
    /// The gateway's connection that carries the request.
    pub transport: Option<ConnectionId>,
}

/// A session that a connection holds.
pub struct Opened {
    /// Whether the session existed before this connection.
    pub present: bool,
    /// The version of the KV key that stores the session.
    pub version: u64,
    /// The session's subscriptions.
    pub subscriptions: Vec<Subscription>,
    /// The filters whose retained messages are still being copied.
    pub needs_retained: BTreeSet<String>,
    /// The gateway's record of its unfinished QoS 2 exchanges.
    pub packets: Bytes,
    /// The connection counts as alive until this is dropped.
    pub hold: Hold,
}

impl Service {
    /// Opens or takes over the client's session for this connection. Returns `None` in two cases:
    ///
    /// * `open.resume` is set, and the session was taken over or has changed meanwhile.
    /// * Another connection, which may be newer than this one, has opened the session.
    ///
    /// # Errors
    /// See [`CommandError`]. The request may be repeated.
    pub fn open_mqtt_session<'a>(
        &'a self,
        context: &'a Context,
        connection: &'a Connection,
        open: Open,
    ) -> BoxFuture<'a, Result<Option<Opened>, CommandError>> {
        Box::pin(async move {
            check_connection(context, connection)?;
            let served = context.served()?;
            let id = (context.namespace().into(), connection.client_id.clone());
            // Count connections by client id, so that a client that takes over its own session
            // counts once. A resume ignores the connection quota, because the quota must not close
            // an existing connection.
            let mut hasher = DefaultHasher::new();
            id.hash(&mut hasher);
            // Also count the gateway's own connection now, so that consuming cannot hit the
            // connection quota later.
            let mut shares = Vec::new();
            for counted in open
                .transport
                .into_iter()
                .chain([("mqtt", hasher.finish())])
            {
                match self.count_connection(context, counted) {
                    Err(_) if open.resume => {}
                    more => shares.extend(more?),
                }
            }
            let connected_ms = served.shard.time.now_ms().saturating_sub(open.age_ms);
            let earliest_ms = match open.earliest_ms {
                0 => connected_ms.saturating_sub(DELAY_MS_MAX),
                given => given,
            };
            // Detect a delayed `CONNECT`. Its client got no answer, and may have continued the
            // session on another connection. Serving the old `CONNECT` could discard that session
            // with a clean start, or store the packets that followed it a second time.
            let is_outdated = |row: &Row| {
                let ended_ms = served.mqtt_sessions.ended_connected_ms(&id);
                row.connection != connection.number
                    && row.connected_ms.max(ended_ms) > earliest_ms
                    && !planted(Bug::LateConnectServed)
            };
            if !open.resume {
                self.check_will_and_version(context, &open).await?;
                let previous = served.mqtt_sessions.holder(&id);
                if let Some(previous) = previous.filter(|it| it.connection != connection.number) {
                    if is_outdated(&Session::load(self, context, &id.1).await?.row) {
                        return Ok(None);
                    }
                    previous.evicted.cancel();
                    let _ = tokio::time::timeout(HANDOVER_TIMEOUT, previous.gone.cancelled()).await;
                }
            }
            let mut session = Session::load(self, context, &connection.client_id).await?;
            let is_holder = session.row.connection == connection.number;
            // Do not resume a session that was taken over or has changed. The client must reconnect
            // to learn its new state.
            if open.resume && !(is_holder && session.is_unchanged(connection).await?) {
                return Ok(None);
            }
            if is_outdated(&session.row) {
                return Ok(None);
            }
            if !is_holder {
                // Set the deadline before writing the session, because the write may take effect
                // even if this request is cancelled.
                let at_ms = session.now_ms()? + GRACE_MS;
                served.mqtt_sessions.set_deadline(&id, Some(at_ms));
                session.take_over(connection, open, connected_ms).await?;
                if session.row.was_present {
                    // Until the takeover was stored, the previous connection could still change the
                    // record of unfinished QoS 2 exchanges.
                    session.reload_packets().await?;
                }
            }
            let listed = self.add_gateway_connection(context, "mqtt", &connection.client_id);
            let holder = served.mqtt_sessions.hold(id.clone(), connection.number);
            Ok(Some(Opened {
                present: session.row.was_present,
                version: session.version,
                subscriptions: std::mem::take(&mut session.row.subscriptions),
                needs_retained: session.copies.cursors.keys().cloned().collect(),
                packets: std::mem::take(&mut session.packets),
                hold: Hold::new(self, context, id, holder, (shares, listed)),
            }))
        })
    }

    /// The replicated time that [`Open::earliest_ms`] refers to; 0 if this node has no replica.
    pub fn mqtt_time_ms(&self, context: &Context) -> u64 {
        self.shard(context).map_or(0, |shard| shard.time.now_ms())
    }

    /// Records the end of a connection, unless another has taken its session.
    ///
    /// # Errors
    /// See [`CommandError`]. The request may be repeated.
    pub fn close_mqtt_session<'a>(
        &'a self,
        context: &'a Context,
        connection: &'a Connection,
        discard_will: bool,
        expiry_seconds: Option<u32>,
    ) -> BoxFuture<'a, Result<(), CommandError>> {
        Box::pin(async move {
            check_connection(context, connection)?;
            let mut session = Session::load(self, context, &connection.client_id).await?;
            if session.row.connection != connection.number {
                return Ok(());
            }
            let row = &mut session.row;
            row.will.take_if(|_| discard_will);
            row.expiry_seconds = expiry_seconds.unwrap_or(row.expiry_seconds);
            let sessions = &context.served()?.mqtt_sessions;
            session.close_and_set_deadline().await?;
            let id = session.id();
            if let Some(holder) = sessions.holder(&id) {
                sessions.release(&id, &holder);
            }
            Ok(())
        })
    }

    /// Ends the MQTT sessions whose KV keys are about to be deleted. The returned locks keep new
    /// sessions from using those keys.
    pub(crate) async fn end_mqtt_sessions(
        &self,
        context: &Context,
        client_ids: BTreeSet<&str>,
    ) -> Result<Vec<OwnedMutexGuard<()>>, CommandError> {
        let mut locks = Vec::new();
        for client_id in client_ids {
            locks.push(Box::pin(self.end_mqtt_session(context, client_id)).await?);
        }
        Ok(locks)
    }

    /// Ends a session with its connection and its queues, and discards its will.
    async fn end_mqtt_session(
        &self,
        context: &Context,
        client_id: &str,
    ) -> Result<OwnedMutexGuard<()>, CommandError> {
        let queue = client_queue(client_id);
        for permission in [Permission::Consume, Permission::Manage] {
            context.permit(Need::To(permission, Subject::Queue(&queue)))?;
        }
        let context = &context.in_namespace(context.stored_namespace());
        let mut session = Session::load(self, context, client_id).await?;
        if session.version == 0 {
            return Ok(session.lock);
        }
        if let Some(holder) = context.served()?.mqtt_sessions.holder(&session.id()) {
            holder.evicted.cancel();
        }
        session.row.will = None;
        session.row.expiry_seconds = 0;
        session.close_and_set_deadline().await?;
        Ok(session.lock)
    }

    async fn check_will_and_version(
        &self,
        context: &Context,
        open: &Open,
    ) -> Result<(), CommandError> {
        if let Some(will) = &open.will {
            will.check(context)?;
        }
        // MQTT needs format version 7, because an older leader would neither publish wills nor
        // expire sessions.
        if self.shard(context)?.replica.written_version() < JOINS
            && !self.is_version_active(context, JOINS).await?
        {
            return Err(invalid("version", "MQTT needs format version 7 on every node").into());
        }
        Ok(())
    }
}

impl Session {
    /// Ends the consumers that earlier connections have left on the session's queue. If their node
    /// has failed, they would hold its messages until they time out.
    async fn detach_old_consumers(&self) -> Result<(), CommandError> {
        let shard = self.service.shard(&self.context)?;
        let queue = client_queue(&self.client_id);
        let all = read::consumers_of(&shard.state().read(), self.context.namespace(), &queue, "");
        let all = all.into_iter().flatten();
        for old in all.filter(|it| it.label.starts_with(CONSUMER_PREFIX)) {
            let detach = Detach {
                consumer: old.consumer,
                generation: old.generation,
                died: false,
            };
            // The command is refused if the consumer has ended meanwhile.
            match self.service.propose(&self.context, detach).await {
                Ok(_) | Err(CommandError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn take_over(
        &mut self,
        connection: &Connection,
        open: Open,
        connected_ms: u64,
    ) -> Result<(), CommandError> {
        let is_new = self.version == 0;
        if is_new {
            let shard = self.service.shard(&self.context)?;
            self.service.check_disk_space(shard)?;
        } else {
            // A session whose queue was deleted has lost its subscriptions.
            if open.clean_start || self.has_lost_queue("").await? {
                self.row.expiry_seconds = 0;
            }
            self.row.close(self.now_ms()?);
            self.process_will_and_expiry(true).await?;
            self.detach_old_consumers().await?;
        }
        let owner = self.context.principal().caller().map_or(0, |it| it.user);
        self.adopt_subscriptions(connection, owner != self.row.owner)
            .await?;
        self.row = Row {
            connection: connection.number,
            owner,
            expiry_seconds: open.expiry_seconds,
            // Cap the time at now. With a future time, the client's next connections would look
            // outdated and be refused.
            connected_ms: connected_ms.min(self.now_ms()?),
            closed_ms: 0,
            will: open.will,
            was_present: self.version != 0,
            ..std::mem::take(&mut self.row)
        };
        self.save().await
    }
}

/// Checks that the caller may use the client id.
fn check_connection(context: &Context, connection: &Connection) -> Result<(), CommandError> {
    if !is_client_id(&connection.client_id) || connection.number == 0 {
        let problem =
            format!("needs a number, and a client id of 1 to {CLIENT_ID_BYTES_MAX} bytes");
        return Err(invalid("holder", problem).into());
    }
    if context.namespace().contains('@') {
        return Err(invalid("namespace", "an MQTT session cannot name a partition").into());
    }
    let queue = client_queue(&connection.client_id);
    Ok(context.permit(Need::To(Permission::Consume, Subject::Queue(&queue)))?)
}

fn invalid(field: &'static str, problem: impl Into<String>) -> Refusal {
    let problem = problem.into().into();
    Refusal::Invalid { field, problem }
}
