//! Maps each operation to the permissions it requires, and checks them against the user's grants.

use bytes::Bytes;
use quorate_machine::command::{
    Access, AddressKind, Condition, DeclareQueue, Forward, Grant, Op, PartitionQueue, Permission,
    PublishTo, Require, Subject, Transact,
};
use quorate_machine::message::Message;
use quorate_terms::routing::{AMQP_POLICIES_KEY, AMQP_REPLY_TO};
use quorate_terms::{mqtt, topics};

use super::{Identified, Principal};

/// The permission that an operation requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'a> {
    /// Authentication only.
    Nothing,
    /// A specific permission on a resource.
    To(Permission, Subject<'a>),
    /// Any permission for a queue.
    Any(&'a str),
    /// Any permission in the namespace.
    Something,
    /// The caller must be a cluster administrator.
    Admin,
    /// The caller must be a cluster administrator, or this user authenticated by password.
    Self_(&'a str),
}

/// A user lacks a permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denied {
    /// The user's name.
    pub user: String,
    /// The missing permission, as users write it.
    pub permission: &'static str,
    /// The kind of resource: `queue`, `subject`, `key`, `namespace` or `cluster`.
    pub resource: &'static str,
    /// The resource's name; empty for the cluster.
    pub name: String,
}

/// The user-facing name of a permission.
pub fn name_of(permission: Permission) -> &'static str {
    match permission {
        Permission::Unspecified => "any",
        Permission::Publish => "publish",
        Permission::Consume => "consume",
        Permission::Peek => "peek",
        Permission::Redrive => "redrive",
        Permission::Manage => "manage",
        Permission::Admin => "admin",
    }
}

impl Principal {
    /// Checks that the principal has a permission in a namespace.
    ///
    /// # Errors
    /// The missing permission. The error is the same whether or not the resource exists.
    pub fn permit(&self, namespace: &str, need: Need<'_>) -> Result<(), Denied> {
        let Self::User(user) = self else {
            return Ok(());
        };
        if user.is_permitted(namespace, need) {
            return Ok(());
        }
        let topic;
        let (permission, resource, name) = match need {
            Need::Nothing => return Ok(()),
            Need::Admin | Need::Self_(_) => (Permission::Admin, "cluster", ""),
            Need::Any(queue) => (Permission::Unspecified, "queue", queue),
            Need::Something => (Permission::Unspecified, "namespace", namespace),
            Need::To(permission, Subject::Queue(name)) => (permission, "queue", name),
            Need::To(permission, Subject::Subject(name) | Subject::Subjects(name)) => {
                (permission, "subject", name)
            }
            Need::To(permission, Subject::Topic(key)) => {
                topic = format!("{}{key}", topics::GRANT_PREFIX);
                (permission, "subject", &*topic)
            }
            Need::To(permission, Subject::Key(name) | Subject::Keys(name)) => {
                (permission, "key", name)
            }
            Need::To(permission, Subject::Some) => (permission, "namespace", namespace),
        };
        Err(Denied {
            user: user.name.clone(),
            permission: name_of(permission),
            resource,
            name: name.into(),
        })
    }

    fn permit_on(
        &self,
        namespace: &str,
        permission: Permission,
        subject: Subject<'_>,
    ) -> Result<(), Denied> {
        self.permit(namespace, Need::To(permission, subject))
    }

    /// Checks a permission on an exchange. For `amq.topic`, a topic grant that covers the routing
    /// key `key` also suffices.
    pub(crate) fn permit_exchange(
        &self,
        namespace: &str,
        permission: Permission,
        exchange: &str,
        key: &str,
    ) -> Result<(), Denied> {
        let whole = self.permit_on(namespace, permission, Subject::Queue(exchange));
        let is_for_topics = |grant: &Grant| grant.pattern.starts_with(topics::GRANT_PREFIX);
        match self {
            Self::User(user)
                if whole.is_err()
                    && exchange == topics::EXCHANGE
                    && user.grants.iter().any(is_for_topics) =>
            {
                self.permit_on(namespace, permission, Subject::Topic(key))
            }
            _ => whole,
        }
    }

    /// Checks that the principal may propose a command.
    ///
    /// # Errors
    /// As [`Self::permit`].
    pub fn permit_command(&self, namespace: &str, op: &Op) -> Result<(), Denied> {
        if !matches!(self, Self::User(_)) {
            return Ok(());
        }
        match op.access() {
            Access::Queue(permission, queue) => {
                self.permit_on(namespace, permission, Subject::Queue(queue))
            }
            Access::AnyOn(queue) => self.permit(namespace, Need::Any(queue)),
            Access::Namespace(permission) => self.permit_on(namespace, permission, Subject::Some),
            Access::Messages(one) => {
                self.permit_publish(namespace, &one.queue, &one.lengths, &one.messages)
            }
            Access::Transaction(one) => self.permit_transaction(namespace, one),
            Access::User(name) => self.permit(namespace, Need::Self_(name)),
            Access::Session => Ok(()),
            Access::ClusterAdmin => self.permit(namespace, Need::Admin),
        }?;
        // A route copies other users' messages into the queue, so adding a route needs `consume` on
        // the routed subjects.
        let routes = |routes: &[String]| {
            routes.iter().try_for_each(|route| {
                self.permit_on(namespace, Permission::Consume, Subject::Subjects(route))
            })
        };
        // A forward rule reads the source queue and publishes to the target queue on the user's
        // behalf, so the user needs permission for both.
        let pass = |source: &str, target: Option<&str>| {
            self.permit_on(
                namespace,
                Permission::Publish,
                target.map_or(Subject::Some, Subject::Queue),
            )?;
            self.permit_on(namespace, Permission::Consume, Subject::Queue(source))
                .or_else(|_| self.permit_on(namespace, Permission::Peek, Subject::Queue(source)))
        };
        let forward = |source: &str, rules: &Forward| {
            rules.queues().try_for_each(|to| pass(source, Some(to)))
        };
        match op {
            Op::CreateQueue(one) | Op::PartitionQueue(PartitionQueue { create: one, .. }) => {
                routes(&one.routes).and_then(|()| forward(&one.name, &one.forward))
            }
            Op::DeclareQueue(DeclareQueue {
                create, options, ..
            }) => {
                routes(&create.routes).and_then(|()| forward(&create.name, &create.forward))?;
                options.dead_letter.iter().try_for_each(|to| {
                    pass(
                        &create.name,
                        if to.exchange.is_empty() {
                            to.routing_key.as_deref()
                        } else {
                            Some(&to.exchange)
                        },
                    )
                })
            }
            Op::DeclareExchange(one) if !one.exchange.alternate.is_empty() => {
                pass(&one.name, Some(&one.exchange.alternate))
            }
            Op::Bind(one) if !one.remove => self.permit_exchange(
                namespace,
                Permission::Consume,
                &one.binding.source,
                &one.binding.key,
            ),
            Op::UpdateQueue(one) => routes(&one.routes),
            Op::CreateSub(one) => forward(&one.queue, &one.forward),
            Op::UpdateSub(one) => forward(&one.queue, &one.forward),
            _ => Ok(()),
        }
    }

    /// Checks a publish to a queue, or one that is routed by subject or through exchanges.
    fn permit_publish(
        &self,
        namespace: &str,
        queue: &str,
        lengths: &[u32],
        messages: &Bytes,
    ) -> Result<(), Denied> {
        if !["", quorate_terms::routing::EXCHANGES].contains(&queue) {
            return self.permit_on(namespace, Permission::Publish, Subject::Queue(queue));
        }
        let mut from = 0;
        for length in lengths {
            let end = from + *length as usize;
            // A message that cannot be decoded is treated as having no subject, so it is rejected.
            let encoded = messages
                .get(from..end)
                .map(|_| messages.slice(from..end))
                .unwrap_or_default();
            let message: Message = prost::Message::decode(encoded).unwrap_or_default();
            let may =
                |name: &str| self.permit_on(namespace, Permission::Publish, Subject::Queue(name));
            match &*message.exchange() {
                _ if queue.is_empty() => self.permit_on(
                    namespace,
                    Permission::Publish,
                    Subject::Subject(&message.subject),
                )?,
                "" => message
                    .routing_keys()
                    .iter()
                    .try_for_each(|queue| may(queue))?,
                exchange => message.routing_keys().iter().try_for_each(|key| {
                    self.permit_exchange(namespace, Permission::Publish, exchange, key)
                })?,
            }
            from = end;
        }
        Ok(())
    }

    fn permit_transaction(&self, namespace: &str, transaction: &Transact) -> Result<(), Denied> {
        for Require { condition } in &transaction.require {
            match condition {
                Some(Condition::Version(one)) => {
                    self.permit_on(namespace, Permission::Peek, Subject::Key(&one.key))?
                }
                Some(Condition::Tail(one)) => {
                    self.permit_on(namespace, Permission::Peek, Subject::Queue(&one.queue))?
                }
                Some(Condition::LengthBelow(one)) => {
                    self.permit_on(namespace, Permission::Peek, Subject::Queue(&one.queue))?
                }
                Some(Condition::Held(one)) => {
                    self.permit_on(namespace, Permission::Consume, Subject::Queue(&one.queue))?
                }
                None => {}
            }
        }
        for lease in &transaction.settle {
            self.permit_on(namespace, Permission::Consume, Subject::Queue(&lease.queue))?;
        }
        for cancel in &transaction.cancel {
            self.permit_on(namespace, Permission::Manage, Subject::Queue(&cancel.queue))?;
        }
        for parked in &transaction.take_parked {
            self.permit_on(
                namespace,
                Permission::Redrive,
                Subject::Queue(&parked.queue),
            )?;
        }
        if let Some(record) = &transaction.record {
            self.permit_on(
                namespace,
                Permission::Consume,
                Subject::Queue(&record.workflow),
            )?;
        }
        for (
            nth,
            PublishTo {
                queue,
                lengths,
                messages,
                ..
            },
        ) in (0..).zip(&transaction.publish)
        {
            let address = transaction.addresses.iter().find(|it| it.nth == nth);
            match address.map(|address| address.kind()) {
                Some(AddressKind::Cancel | AddressKind::ForceCancel) => {
                    self.permit_on(namespace, Permission::Manage, Subject::Queue(queue))?
                }
                Some(AddressKind::Resume) => {
                    self.permit_on(namespace, Permission::Redrive, Subject::Queue(queue))?
                }
                _ => self.permit_publish(namespace, queue, lengths, messages)?,
            }
        }
        for put in &transaction.put {
            self.permit_on(namespace, Permission::Publish, Subject::Key(&put.key))?;
        }
        for join in &transaction.joins {
            self.permit_on(namespace, Permission::Publish, Subject::Key(&join.key))?;
            if !join.queue.is_empty() {
                self.permit_on(namespace, Permission::Publish, Subject::Queue(&join.queue))?;
            }
        }
        // A transaction that uses a producer session needs `publish`, because it takes the
        // session's next sequence number. Without this check, any user could take that number, and
        // the session owner's next transaction would look like a duplicate.
        match transaction.producer {
            0 => Ok(()),
            _ => self.permit_on(namespace, Permission::Publish, Subject::Some),
        }
    }
}

impl Identified {
    fn is_permitted(&self, namespace: &str, need: Need<'_>) -> bool {
        let mut here = self
            .grants
            .iter()
            .filter(|grant| grant.applies_in(namespace));
        match need {
            Need::Nothing => true,
            Need::Something => here.next().is_some(),
            Need::Admin => self.is_admin(),
            Need::Self_(name) => {
                self.is_admin() || self.name == name && self.by == super::Proof::Password
            }
            Need::To(Permission::Peek, Subject::Key(AMQP_POLICIES_KEY)) => here.next().is_some(),
            Need::To(_, Subject::Key(AMQP_POLICIES_KEY)) => {
                here.any(|grant| grant.gives(Permission::Admin))
            }
            // A KV key that stores MQTT state is authorized by the permissions for its MQTT topic
            // or client id. Grants on KV keys do not apply.
            Need::To(permission, Subject::Key(key))
                if let Some(topic) = key.strip_prefix(mqtt::RETAINED_PREFIX) =>
            {
                let permission = match permission {
                    Permission::Peek => Permission::Consume,
                    other => other,
                };
                let key = topics::to_key(topic);
                [Subject::Queue(topics::EXCHANGE), Subject::Topic(&key)]
                    .into_iter()
                    .any(|subject| self.is_permitted(namespace, Need::To(permission, subject)))
            }
            Need::To(_, Subject::Key(key))
                if let Some(client_id) =
                    (mqtt::CLIENT_PREFIXES.iter()).find_map(|prefix| key.strip_prefix(prefix)) =>
            {
                let queue = mqtt::client_queue(client_id);
                self.is_permitted(
                    namespace,
                    Need::To(Permission::Consume, Subject::Queue(&queue)),
                )
            }
            // On another user's reply queue, a non-administrator may only publish replies and check
            // whether the owner is still waiting.
            Need::Any(queue) | Need::To(Permission::Publish, Subject::Queue(queue))
                if self.is_foreign_reply_queue(queue) =>
            {
                here.any(|grant| {
                    grant.permits(namespace, Permission::Publish, Subject::Queue(queue))
                })
            }
            Need::To(_, Subject::Queue(queue)) if self.is_foreign_reply_queue(queue) => {
                here.any(|grant| grant.gives(Permission::Admin))
            }
            Need::Any(queue) => here
                .any(|grant| grant.gives(Permission::Admin) || grant.covers(Subject::Queue(queue))),
            Need::To(permission, subject) => {
                here.any(|grant| grant.permits(namespace, permission, subject))
            }
        }
    }

    fn is_foreign_reply_queue(&self, queue: &str) -> bool {
        let suffix = queue
            .strip_prefix(AMQP_REPLY_TO)
            .and_then(|rest| rest.strip_prefix('.')?.split_once('.'));
        suffix.is_some_and(|(_, owner)| owner != self.name)
    }

    fn is_admin(&self) -> bool {
        self.grants
            .iter()
            .any(|grant| grant.namespace == "*" && grant.gives(Permission::Admin))
    }
}

#[cfg(test)]
#[path = "permit_test.rs"]
mod tests;
