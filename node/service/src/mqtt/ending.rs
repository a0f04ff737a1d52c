//! Publishes the wills of MQTT sessions whose connection has ended, and expires those sessions.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use prost::Message as _;
use quorate_machine::command::{Permission, Put, Tolerance};
use quorate_machine::limits::PAGE_MAX;
use quorate_machine::message::Message;
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::Refusal;
use quorate_terms::mqtt::{RETAINED_PREFIX, SESSION_PREFIX, check_topic};
use quorate_terms::routing::EXCHANGES;
use quorate_terms::topics;

use super::invalid;
use super::retained::address_to_topic;
use super::row::{Row, Will};
use super::session::Session;
use crate::access::{Need, Principal, Proof};
use crate::error::CommandError;
use crate::error::describe::Describe as _;
use crate::error::reason::Reason;
use crate::messages::transactions::Transaction;
use crate::served::Served;
use crate::served::mqtt_sessions::SessionId;
use crate::{Context, Service};

/// How long a connection has to reopen the stream that keeps its MQTT session alive. After that, it
/// counts as failed.
pub(super) const GRACE_MS: u64 = 10_000;
/// The delay before a failed attempt to publish a will or expire a session is retried. It is also
/// the longest sleep between deadline checks, because replicated time may advance faster than the
/// local timer.
const PAUSE_MS: u64 = 1000;
/// The maximum size of a will. The rest of the session's KV value is left for its subscriptions.
pub(super) const WILL_BYTES_MAX: usize = 16 << 10;
const WILL_RETRY_MS: u64 = 3000;
/// How many sessions are ended at a time.
const CONCURRENCY: usize = 64;

impl Will {
    /// Checks that the caller could publish the will now.
    pub(super) fn check(&self, context: &Context) -> Result<(), CommandError> {
        check_topic(&self.topic, self.retain).map_err(|problem| invalid("will", problem))?;
        Refusal::unless_at_most("will", self.message.len(), WILL_BYTES_MAX, "bytes")?;
        quorate_machine::admit(&self.message, || u64::MAX)?;
        quorate_machine::admit(&self.message().encode_to_vec().into(), || 0)?;
        self.permit(context.principal(), context.namespace())
    }

    fn permit(&self, principal: &Principal, namespace: &str) -> Result<(), CommandError> {
        let key = topics::to_key(&self.topic);
        Ok(principal.permit_exchange(namespace, Permission::Publish, topics::EXCHANGE, &key)?)
    }

    fn message(&self) -> Message {
        let message = Message::decode(self.message.clone()).unwrap_or_default();
        address_to_topic(message, &self.topic)
    }
}

impl Session {
    /// Closes the session: records that its connection has ended, and publishes the will or expires
    /// the session if either is due. Then sets the session's next deadline.
    pub(super) async fn close_and_set_deadline(&mut self) -> Result<(), CommandError> {
        let now_ms = self.now_ms()?;
        let was_open = self.row.connection != 0;
        self.row.close(now_ms);
        let version = self.version;
        self.process_will_and_expiry(false).await?;
        if was_open && self.version == version {
            self.save().await?;
        }
        let mut deadline_ms = self.row.deadline_ms().filter(|_| self.version != 0);
        // A deadline that has already passed means that the will found no space, so retry later.
        if let Some(at_ms) = deadline_ms.as_mut().filter(|at_ms| **at_ms <= now_ms) {
            if now_ms - *at_ms < WILL_RETRY_MS {
                self.warn("an MQTT will waits for space in a queue, a quota or the disk");
            }
            *at_ms = now_ms + WILL_RETRY_MS;
        }
        let sessions = &self.context.served()?.mqtt_sessions;
        sessions.set_deadline(&self.id(), deadline_ms);
        Ok(())
    }

    /// Publishes the closed session's will if it is due, and ends the session if it has expired.
    ///
    /// If a queue has no space for the will, even an expired session is kept, so that the will can
    /// be retried. Set `is_waiting` if the client is waiting to connect again. There is then no
    /// retry, and the will skips the queues that refuse it.
    pub(super) async fn process_will_and_expiry(
        &mut self,
        is_waiting: bool,
    ) -> Result<(), CommandError> {
        let now_ms = self.now_ms()?;
        let is_due = |at_ms: Option<u64>| at_ms.is_some_and(|at_ms| at_ms <= now_ms);
        let has_ended = is_due(self.row.ends_ms());
        let mut is_cleared = false;
        // Delete the session's queue first, because the will may need the space that this frees.
        if has_ended && (self.row.has_queue || !self.row.subscriptions.is_empty()) {
            // Store the closed session first, so that it does not look intact if the cleanup is
            // interrupted.
            self.save().await?;
            self.remove_subscriptions().await?;
            self.row.has_queue = false;
            self.row.subscriptions.clear();
            is_cleared = true;
        }
        if is_due(self.row.will_ms())
            && let Some(will) = self.row.will.take()
        {
            let mut published = self.publish_will(&will, Tolerance::Unroutable).await;
            if let Err(error) = &published
                && lacks_space(error)
            {
                if !is_waiting && !never_fits(error) {
                    self.row.will = Some(will);
                    return if is_cleared {
                        self.save().await
                    } else {
                        Ok(())
                    };
                }
                let why = error.describe().message;
                self.warn(&format!(
                    "an MQTT will skips the queues that refuse it: {why}"
                ));
                published = self.publish_will(&will, Tolerance::Rejected).await;
            }
            match published {
                Err(error) if had_no_effect(&error) => {
                    self.warn(&format!(
                        "discarding an MQTT will: {}",
                        error.describe().message
                    ));
                    self.save().await?;
                }
                other => other?,
            }
        }
        if has_ended {
            self.delete().await?;
        }
        Ok(())
    }

    pub(super) fn warn(&self, text: &str) {
        let namespace = self.context.namespace();
        tracing::warn!(namespace, client_id = self.client_id, "{text}");
    }

    /// Publishes the will on behalf of the session's user, and stores the session without the will.
    async fn publish_will(
        &mut self,
        will: &Will,
        tolerance: Tolerance,
    ) -> Result<(), CommandError> {
        let namespace = self.context.namespace();
        let id = self.row.owner;
        let lookup = self.service.query(&self.context, [Need::Nothing], |state| {
            Ok(read::user_by_id(state, id)?)
        });
        match (id, lookup.await?.0) {
            (0, _) => {}
            (_, Some(user)) => {
                will.permit(&Principal::user(user, Proof::Password, 0), namespace)?
            }
            (_, None) => return Err(invalid("will", "its user was deleted").into()),
        }
        let message = will.message();
        let encoded = bytes::Bytes::from(message.encode_to_vec());
        let mut put = vec![self.to_put()];
        if will.retain {
            let key = format!("{RETAINED_PREFIX}{}", will.topic);
            put.push(match message.body.is_empty() {
                true => Put {
                    key,
                    delete: true,
                    ..Put::default()
                },
                false => Put {
                    key,
                    value: encoded.clone(),
                    ttl_ms: message.ttl_ms,
                    delete: false,
                },
            });
        }
        let transaction = Transaction {
            bytes: 2 * encoded.len() + put[0].value.len(),
            require: vec![self.require_unchanged()],
            publish: vec![(EXCHANGES.into(), vec![encoded])],
            put,
            tolerance: tolerance.into(),
            ..Transaction::default()
        };
        let done = self.service.commit(&self.context, transaction).await?;
        self.version = done.versions.first().copied().unwrap_or_default();
        Ok(())
    }
}

/// Whether `error` says that a message cannot be stored for now: a queue, a quota or the disk is
/// full, or a binding is stopped.
pub(super) fn lacks_space(error: &CommandError) -> bool {
    let reason = error.describe().reason;
    [Reason::QueueFull, Reason::QuotaReached, Reason::NoSpace].contains(&reason)
}

fn never_fits(error: &CommandError) -> bool {
    matches!(error, CommandError::Refused(Refusal::QueueFull { more, limit, .. }) if more > limit)
}

/// Whether the failed command certainly had no effect, and the stored session is unchanged since it
/// was read.
pub(super) fn had_no_effect(error: &CommandError) -> bool {
    match error {
        CommandError::Refused(refusal) => !matches!(refusal, Refusal::PreconditionFailed { .. }),
        CommandError::Denied(_) | CommandError::NoSpace(_) => true,
        _ => false,
    }
}

impl Service {
    /// Publishes due wills and expires MQTT sessions whenever this node leads the shard.
    pub(crate) async fn expire_mqtt_sessions(self, served: Arc<Served>) {
        let mut leadership = served.shard.leadership.clone();
        let mut moves = served.shard.hub.moves();
        while leadership.wait_for(|now| now.mine).await.is_ok() {
            tokio::select! {
                biased;
                _ = leadership.changed() => {}
                _ = moves.changed() => {}
                // While this leader is cut off from its majority, no connection can keep its
                // session alive. Restart the deadline processing afterwards, so that each session
                // gets a new grace period.
                () = served.shard.replica.await_cut_off() => {
                    tokio::time::sleep(Duration::from_millis(PAUSE_MS)).await;
                }
                () = self.process_session_deadlines(&served) => {}
            }
        }
    }

    async fn process_session_deadlines(&self, served: &Arc<Served>) {
        let pause = |ms: u64| tokio::time::sleep(Duration::from_millis(ms.min(PAUSE_MS)));
        // Pause, so that a new leader can apply the sessions that its predecessor stored.
        pause(PAUSE_MS).await;
        while served.shard.is_importing()
            || served.shard.read(|_| ()).await.is_err()
            || set_all_deadlines(served).await.is_err()
        {
            pause(PAUSE_MS).await;
        }
        let sessions = &served.mqtt_sessions;
        let mut running = FuturesUnordered::new();
        loop {
            let now_ms = served.shard.time.now_ms();
            let next_ms = match (running.len() < CONCURRENCY).then(|| sessions.take_due(now_ms)) {
                Some(Ok(id)) => {
                    running.push(self.process_due_session(served, id));
                    continue;
                }
                Some(Err(next_ms)) => next_ms,
                None => None,
            };
            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                () = sessions.changed.notified() => {}
                () = pause(next_ms.unwrap_or(now_ms) - now_ms), if next_ms.is_some() => {}
            }
        }
    }

    async fn process_due_session(&self, served: &Arc<Served>, id: SessionId) {
        let sessions = &served.mqtt_sessions;
        let (namespace, client_id) = &id;
        let context = Context::new(Principal::Node, namespace.clone(), Some(served.clone()));
        let attend = async {
            if sessions.holder(&id).is_some() || served.shard.has_left(namespace) {
                return Ok(());
            }
            let mut session = Session::load(self, &context, client_id).await?;
            if session.version == 0 || sessions.holder(&id).is_some() {
                return Ok(());
            }
            session.close_and_set_deadline().await
        };
        match Box::pin(attend).await {
            Ok(()) | Err(CommandError::Refused(Refusal::UnknownNamespace(_))) => {}
            Err(error) => {
                tracing::debug!(
                    namespace,
                    client_id,
                    ?error,
                    "failed to end an MQTT session"
                );
                sessions.set_deadline(&id, Some(served.shard.time.now_ms() + PAUSE_MS));
            }
        }
    }
}

/// Sets a deadline for every stored session of the shard.
async fn set_all_deadlines(served: &Served) -> Result<(), ReadError> {
    let state = served.shard.state();
    let mut after = String::new();
    loop {
        let (namespaces, more) = read::namespaces(&state.read(), &after, PAGE_MAX)?;
        for namespace in &namespaces {
            set_deadlines_in(served, &namespace.name).await?;
        }
        match namespaces.last() {
            Some(last) if more => after.clone_from(&last.name),
            _ => return Ok(()),
        }
    }
}

async fn set_deadlines_in(served: &Served, namespace: &str) -> Result<(), ReadError> {
    let state = served.shard.state();
    let mut after = String::new();
    loop {
        let (page, more) =
            read::kv_keys(&state.read(), namespace, SESSION_PREFIX, &after, PAGE_MAX)?;
        let grace_ms = served.shard.time.now_ms() + GRACE_MS;
        for entry in &page {
            let row = Row::decode(entry.value.clone()).unwrap_or_default();
            let at_ms = match row.connection {
                0 => row.deadline_ms(),
                _ => Some(grace_ms),
            };
            let id = (namespace.into(), entry.key[SESSION_PREFIX.len()..].into());
            if at_ms.is_some() {
                served.mqtt_sessions.set_deadline(&id, at_ms);
            }
        }
        match page.last() {
            Some(last) if more => after.clone_from(&last.key),
            _ => return Ok(()),
        }
        tokio::task::yield_now().await;
    }
}
