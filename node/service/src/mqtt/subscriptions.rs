//! Keeps the queues and bindings of an MQTT session in step with its subscriptions.
//!
//! A subscription is stored in the session before its binding is created, and stays until the
//! binding is removed. The cleanup at the end of the session therefore misses no binding.

use futures::future::BoxFuture;
use prost::Message as _;
use quorate_machine::command::{
    Binding, CreateQueue, DeclareQueue, Label, OnFull, Order, Permission, QueueOptions,
    QueueSettings, ReadyLimit, RemoveQueue, Settings,
};
use quorate_machine::limits::{DEATHS_MAX, KV_VALUE_BYTES_MAX, LEASE_MS_MAX};
use quorate_machine::read::Bindings;
use quorate_machine::reply::Refusal;
use quorate_terms::mqtt::{Filter, client_queue};
use quorate_terms::topics;

use super::ending::{WILL_BYTES_MAX, had_no_effect};
use super::session::Session;
use super::{Connection, Subscription, check_connection, invalid};
use crate::access::{Need, Principal, Subject};
use crate::error::CommandError;
use crate::error::describe::Describe as _;
use crate::{Context, Service};

const SUBSCRIPTIONS_MAX: usize = 1024;
/// The maximum total size of a session's subscriptions. They share one KV value with the will and
/// its topic.
const SUBSCRIPTION_BYTES_MAX: usize = KV_VALUE_BYTES_MAX - WILL_BYTES_MAX - 1024;
/// A subscriber's queue drops its oldest waiting messages beyond these limits.
const QUEUE_LENGTH_MAX: u64 = 100_000;
const QUEUE_BYTES_MAX: u64 = 64 << 20;

impl Service {
    /// Adds or replaces a subscription. Returns the new version of the session's key, and whether
    /// the subscription needs [retained messages](Self::copy_retained).
    ///
    /// # Errors
    /// See [`CommandError`]. The request may be repeated. The version may have changed even so.
    pub fn mqtt_subscribe<'a>(
        &'a self,
        context: &'a Context,
        connection: &'a Connection,
        subscription: Subscription,
        wants_retained: bool,
    ) -> BoxFuture<'a, Result<(u64, bool), CommandError>> {
        Box::pin(async move {
            let text = subscription.filter.clone();
            let filter = permit_filter(context, connection, &text)?;
            let mut session = Session::load(self, context, &connection.client_id).await?;
            session.check_holder(connection.number)?;
            // Do not recreate a deleted queue. Its deletion also removed the bindings of the
            // session's other subscriptions. With a new queue, those subscriptions would look
            // intact but receive nothing.
            if session.has_lost_queue(&text).await? {
                return Err(invalid("holder", "the session's queue was deleted").into());
            }
            let wants_retained = wants_retained && filter.shared_queue.is_none();
            if wants_retained {
                session.check_copy_limit(&text).await?;
            }
            let before = session.row.clone();
            let all = &mut session.row.subscriptions;
            match all.iter_mut().find(|known| known.filter == text) {
                Some(known) => *known = subscription,
                None => all.push(subscription),
            }
            if all.len() > SUBSCRIPTIONS_MAX {
                return Err(Refusal::LimitReached {
                    what: "subscriptions of an MQTT session",
                    limit: SUBSCRIPTIONS_MAX as u64,
                }
                .into());
            }
            let bytes = all.iter().map(|it| it.encoded_len() + 5).sum::<usize>();
            if bytes > SUBSCRIPTION_BYTES_MAX {
                return Err(Refusal::LimitReached {
                    what: "bytes in the subscriptions of an MQTT session",
                    limit: SUBSCRIPTION_BYTES_MAX as u64,
                }
                .into());
            }
            session.row.has_queue |= filter.shared_queue.is_none();
            if session.row != before {
                session.save().await?;
            }
            if let Err(error) = session.bind(&filter).await {
                if matches!(error, CommandError::Refused(_) | CommandError::NoSpace(_)) {
                    session.row.subscriptions = before.subscriptions;
                    session.save().await?;
                }
                return Err(error);
            }
            if let Some(holder) = context.served()?.mqtt_sessions.holder(&session.id()) {
                holder.subscribed.notify_one();
            }
            if wants_retained {
                session.begin_copy(&text).await?;
            }
            Ok((session.version, session.copies.cursors.contains_key(&text)))
        })
    }

    /// Removes a subscription if it exists. Returns the new version of the session's key.
    ///
    /// # Errors
    /// See [`CommandError`]. The request may be repeated.
    pub fn mqtt_unsubscribe<'a>(
        &'a self,
        context: &'a Context,
        connection: &'a Connection,
        filter: &'a str,
    ) -> BoxFuture<'a, Result<u64, CommandError>> {
        Box::pin(async move {
            check_connection(context, connection)?;
            let mut session = Session::load(self, context, &connection.client_id).await?;
            session.check_holder(connection.number)?;
            if session.copies.cursors.remove(filter).is_some() {
                session.save_copies().await?;
            }
            let all = &session.row.subscriptions;
            if let Some(at) = all.iter().position(|known| known.filter == filter) {
                session.unbind(&parse(filter)?).await?;
                session.row.subscriptions.remove(at);
                session.save().await?;
            }
            Ok(session.version)
        })
    }
}

/// Parses the topic filter `text`. Checks that the caller may receive its topics, and may use the
/// queue that delivers them.
pub(super) fn permit_filter<'a>(
    context: &Context,
    connection: &Connection,
    text: &'a str,
) -> Result<Filter<'a>, CommandError> {
    check_connection(context, connection)?;
    let filter = parse(text)?;
    let queue = queue_of(&filter, &connection.client_id);
    context.permit(Need::To(Permission::Consume, Subject::Queue(&queue)))?;
    if filter.shared_queue.is_none() {
        context.permit(Need::To(Permission::Publish, Subject::Queue(&queue)))?;
    }
    context.principal().permit_exchange(
        context.namespace(),
        Permission::Consume,
        topics::EXCHANGE,
        &topics::to_key(filter.topics),
    )?;
    Ok(filter)
}

fn parse(text: &str) -> Result<Filter<'_>, Refusal> {
    Filter::parse(text).map_err(|problem| invalid("filter", problem))
}

fn queue_of(filter: &Filter<'_>, client_id: &str) -> String {
    (filter.shared_queue.clone()).unwrap_or_else(|| client_queue(client_id))
}

impl Session {
    /// Builds the exchange binding for a topic filter. In a shared subscription, each member has
    /// its own binding, labelled with its client id. The bindings thus serve as the list of
    /// members.
    fn build_binding(&self, filter: &Filter<'_>) -> Binding {
        let member = filter.shared_queue.as_ref().map(|_| Label {
            name: "mqtt.client".into(),
            value: self.client_id.clone(),
        });
        Binding {
            source: topics::EXCHANGE.into(),
            target: queue_of(filter, &self.client_id),
            key: topics::to_key(filter.topics),
            labels: member.into_iter().collect(),
            ..Binding::default()
        }
    }

    async fn bind(&self, filter: &Filter<'_>) -> Result<(), CommandError> {
        let Self {
            service, context, ..
        } = self;
        let binding = self.build_binding(filter);
        let sessions = &context.served()?.mqtt_sessions;
        let (order, _lock) = match &filter.shared_queue {
            Some(queue) => (
                Order::None,
                Some(sessions.lock(context.namespace(), queue).await),
            ),
            None => (Order::Total, None),
        };
        if !self.queue_exists(&binding.target).await? {
            let declare = queue_declaration(binding.target.clone(), order);
            Box::pin(service.declare_queue(context, declare)).await?;
        }
        Box::pin(service.bind(context, binding, false)).await
    }

    /// Removes a filter's binding. For the last member of a shared subscription, also deletes the
    /// shared queue.
    async fn unbind(&self, filter: &Filter<'_>) -> Result<(), CommandError> {
        let context = self.node_context()?;
        let sessions = &context.served()?.mqtt_sessions;
        let binding = self.build_binding(filter);
        let Some(queue) = &filter.shared_queue else {
            return ignore_missing(Box::pin(self.service.bind(&context, binding, true)).await);
        };
        let _lock = sessions.lock(context.namespace(), queue).await;
        let leave = async {
            self.service.bind(&context, binding, true).await?;
            let members = (self.service).bindings(&context, Bindings::ToQueue(queue), &[]);
            match members.await?.0.is_empty() {
                true => self.remove_queue(queue.clone()).await,
                false => Ok(()),
            }
        };
        ignore_missing(Box::pin(leave).await)
    }

    /// Deletes the session's queue, and leaves its shared subscriptions.
    pub(super) async fn remove_subscriptions(&self) -> Result<(), CommandError> {
        for subscription in &self.row.subscriptions {
            let filter = parse(&subscription.filter)?;
            if filter.shared_queue.is_some() {
                self.unbind(&filter).await?;
            }
        }
        if self.row.has_queue {
            ignore_missing(self.remove_queue(client_queue(&self.client_id)).await)?;
        }
        Ok(())
    }

    /// Whether the session's own queue was deleted while subscriptions still use it. The
    /// subscription with the filter `unfinished` is ignored: its `SUBSCRIBE` may have been
    /// interrupted before the queue was created.
    pub(super) async fn has_lost_queue(&self, unfinished: &str) -> Result<bool, CommandError> {
        let mut all = (self.row.subscriptions.iter()).filter(|it| it.filter != unfinished);
        let has_own = all.any(|it| parse(&it.filter).is_ok_and(|it| it.shared_queue.is_none()));
        Ok(has_own && !self.queue_exists(&client_queue(&self.client_id)).await?)
    }

    /// Takes over the stored subscriptions for a new connection. A subscription is suspended if the
    /// caller lacks permission for it. It is bound again if its shared queue is missing, or if it
    /// belonged to another user.
    pub(super) async fn adopt_subscriptions(
        &mut self,
        connection: &Connection,
        has_new_owner: bool,
    ) -> Result<(), CommandError> {
        let mut all = std::mem::take(&mut self.row.subscriptions);
        for subscription in &mut all {
            let text = &subscription.filter;
            let needs_binding = has_new_owner || subscription.is_withheld;
            let adopt = async {
                let filter = permit_filter(&self.context, connection, text)?;
                let is_missing = match &filter.shared_queue {
                    Some(queue) => !self.is_member(queue, &filter).await?,
                    None => false,
                };
                match needs_binding || is_missing {
                    true => self.bind(&filter).await,
                    false => Ok(()),
                }
            };
            subscription.is_withheld = match adopt.await {
                Ok(()) => false,
                Err(error) if had_no_effect(&error) => {
                    let why = error.describe().message;
                    self.warn(&format!(
                        "withholding the MQTT subscription {text:?}: {why}"
                    ));
                    // Remove the binding, or it would keep routing with its former owner's
                    // permissions.
                    if has_new_owner {
                        self.unbind(&parse(text)?).await?;
                    }
                    true
                }
                Err(error) => return Err(error),
            };
        }
        self.row.subscriptions = all;
        Ok(())
    }

    /// Whether the session's subscriptions are still as they were when the connection opened it.
    ///
    /// # Errors
    /// The caller has lost a grant for one of them.
    pub(super) async fn is_unchanged(&self, connection: &Connection) -> Result<bool, CommandError> {
        for subscription in &self.row.subscriptions {
            match permit_filter(&self.context, connection, &subscription.filter) {
                // The subscription is permitted but suspended. It counts as unchanged only if
                // binding it still fails, for example at a quota.
                Ok(filter) if subscription.is_withheld => match self.bind(&filter).await {
                    Err(error) if had_no_effect(&error) => {}
                    _ => return Ok(false),
                },
                Err(error) if !subscription.is_withheld => return Err(error),
                _ => {}
            }
        }
        Ok(!self.has_lost_queue("").await?)
    }

    /// Whether the session's binding is on the first page of a shared queue's bindings.
    async fn is_member(&self, queue: &str, filter: &Filter<'_>) -> Result<bool, CommandError> {
        let context = self.node_context()?;
        let found = (self
            .service
            .bindings(&context, Bindings::ToQueue(queue), &[]))
        .await;
        let binding = self.build_binding(filter);
        let is_member = found
            .as_ref()
            .is_ok_and(|(page, _)| page.contains(&binding));
        ignore_missing(found.map(drop).map_err(Into::into))?;
        Ok(is_member)
    }

    async fn queue_exists(&self, queue: &str) -> Result<bool, CommandError> {
        let found = self
            .service
            .declared_queue(&self.node_context()?, queue)
            .await;
        let exists = found.is_ok();
        ignore_missing(found.map(drop).map_err(Into::into))?;
        Ok(exists)
    }

    async fn remove_queue(&self, name: String) -> Result<(), CommandError> {
        let command = RemoveQueue {
            name,
            ..RemoveQueue::default()
        };
        self.service
            .remove_queue(&self.node_context()?, command)
            .await
    }

    /// A context with the node's full permissions. Cleanup uses it, because cleanup must work even
    /// if the user has lost a permission.
    fn node_context(&self) -> Result<Context, CommandError> {
        let served = Some(self.context.served()?.clone());
        let namespace = self.context.namespace().into();
        Ok(Context::new(Principal::Node, namespace, served).preauthorized(false))
    }
}

fn ignore_missing(done: Result<(), CommandError>) -> Result<(), CommandError> {
    match done {
        Err(CommandError::Refused(Refusal::UnknownQueue(_))) => Ok(()),
        done => done,
    }
}

fn queue_declaration(name: String, order: Order) -> DeclareQueue {
    DeclareQueue {
        create: CreateQueue {
            name,
            // Use the longest lease, because MQTT has no deadline for an acknowledgement. Allow the
            // most consumer deaths, so that a flaky connection does not use up a message's
            // attempts.
            settings: Settings {
                order: order.into(),
                lease_ms: LEASE_MS_MAX,
                max_deaths: DEATHS_MAX,
                ..Settings::default()
            },
            queue: QueueSettings {
                max_length: QUEUE_LENGTH_MAX,
                max_bytes: QUEUE_BYTES_MAX,
                on_full: OnFull::DropOldest.into(),
                ..QueueSettings::default()
            },
            ..CreateQueue::default()
        },
        options: QueueOptions {
            ready_limit: Some(ReadyLimit::default()),
            ..QueueOptions::default()
        },
        replace: false,
    }
}
