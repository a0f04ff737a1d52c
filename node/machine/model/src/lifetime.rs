//! Queue options, the lifetime of queues, and consumer roles.

use quorate_machine::command::{
    Attach, DeclareQueue, DeleteQueue, QueueOptions, RemoveQueue, Role,
};
use quorate_machine::limits::DELETION_RETRY_MS;
use quorate_machine::reply::{Outcome, Refusal, Reply};

use crate::naive::{At, Consumer, Naive};
use crate::namespaces::parts;

/// A queue's declared options, its owners and its expiry time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declared {
    /// The options with which the queue was declared.
    pub options: QueueOptions,
    /// The ids of the users who declared the queue, the latest first.
    pub owners: Vec<u64>,
    /// When the queue expires unless it is used again.
    pub expires_at_ms: Option<u64>,
}

impl Declared {
    /// Whether this is an AMQP queue with at-most-once dead-lettering, which may drop unroutable
    /// dead letters.
    pub(crate) fn is_at_most_once(&self) -> bool {
        let labels = &self.options.labels;
        let mut strategies = labels
            .iter()
            .filter(|label| label.name.ends_with("x-dead-letter-strategy"));
        labels.iter().any(|label| label.name == "amqp.durable")
            && strategies.all(|label| label.value == "at-most-once")
    }

    /// Whether `x-quorate-on-reject` says to park rejected messages. The queue's AMQP argument
    /// takes precedence over its policy.
    pub(crate) fn parks_rejects(&self) -> bool {
        let find = |name| self.options.labels.iter().find(|label| label.name == name);
        let setting =
            find("x-quorate-on-reject").or_else(|| find("amqp.policy.x-quorate-on-reject"));
        setting.is_some_and(|label| label.value == "park")
    }
}

impl Naive {
    pub(crate) fn declare_queue(
        &mut self,
        DeclareQueue {
            create,
            options,
            replace,
        }: &DeclareQueue,
    ) -> Outcome {
        let existing = self.queue_in_any_partition(&create.namespace, &create.name);
        let is_workflow = existing
            .map_or(create.queue, |queue| queue.settings)
            .workflow();
        crate::fields::require(
            !is_workflow || *options == QueueOptions::default(),
            "options",
        )?;
        if self.queue(&create.namespace, &create.name).is_err() && !replace {
            self.create_queue(create)?;
            let declared = Declared {
                options: options.clone(),
                owners: vec![self.owner],
                expires_at_ms: None,
            };
            let queue = self.queue(&create.namespace, &create.name)?;
            queue.declared = declared;
            let sub = queue.sub("")?;
            sub.dead_letters = options.dead_letter.is_some();
            sub.single_active = options.single_active;
        }
        let declared = self
            .queue(&create.namespace, &create.name)?
            .declared
            .clone();
        let is_same = options.dead_letter == declared.options.dead_letter;
        let joins = is_same && (*replace || options.dead_letter.is_some());
        if self.has_outboxes
            && joins
            && self.owner != 0
            && declared.owners.iter().any(|user| *user != 0)
        {
            self.queue(&create.namespace, &create.name)?.declared.owners =
                self.merged_owners(&declared.owners);
        }
        if *replace {
            let owner = self.owner;
            let queue = self.queue(&create.namespace, &create.name)?;
            queue.declared.options = QueueOptions {
                single_active: declared.options.single_active,
                ..options.clone()
            };
            if !is_same {
                queue.declared.owners = vec![owner];
            }
            queue
                .sub("")
                .into_iter()
                .for_each(|sub| sub.dead_letters = options.dead_letter.is_some());
        }
        self.renew_queue(&create.namespace, &create.name)
    }

    pub(crate) fn renew_queue(&mut self, namespace: &str, name: &str) -> Outcome {
        let id = self.queue(namespace, name)?.id;
        self.update_expiry_or_auto_delete(id, false);
        Ok(Reply::Done)
    }

    pub(crate) fn remove_queue(&mut self, command: &RemoveQueue) -> Outcome {
        let queue = self.queue(&command.namespace, &command.name)?;
        let is_empty = queue
            .subs
            .values()
            .flat_map(|sub| sub.open())
            .all(|row| matches!(row.at, At::Done | At::Parked { .. } | At::Leased { .. }));
        let id = queue.id;
        let name = command.name.clone();
        if command.if_unused && self.active_consumers(id).count() > 0 {
            return Err(Refusal::InUse {
                name,
                what: "consumers",
            });
        }
        if command.if_empty && (!is_empty || self.has_pending_copies(id)) {
            return Err(Refusal::InUse {
                name,
                what: "messages",
            });
        }
        self.delete_by_id(id);
        Ok(Reply::Done)
    }

    /// A queue's consumers, except those with the passive role.
    pub(crate) fn active_consumers(&self, queue: u64) -> impl Iterator<Item = (&u64, &Consumer)> {
        self.consumers
            .iter()
            .filter(move |(_, row)| row.queue == queue && row.role != Role::Passive)
    }

    pub(crate) fn check_role(
        &self,
        queue: u64,
        sub: u32,
        own: Option<u64>,
        attach: &Attach,
    ) -> Result<(), Refusal> {
        let other = self
            .active_consumers(queue)
            .find(|(id, row)| row.sub == sub && Some(**id) != own);
        let what = match (attach.role(), other.map(|(_, row)| row.role)) {
            (Role::Shared | Role::Exclusive, Some(Role::Exclusive)) => "an exclusive consumer",
            (Role::Exclusive, Some(_)) => "consumers",
            _ => return Ok(()),
        };
        Err(Refusal::InUse {
            name: attach.queue.clone(),
            what,
        })
    }

    pub(crate) fn update_expiry_or_auto_delete(&mut self, id: u64, had_consumer: bool) {
        let is_unused = self.active_consumers(id).count() == 0;
        let declared = &mut self
            .queues
            .values_mut()
            .find(|queue| queue.id == id)
            .expect("it exists")
            .declared;
        let QueueOptions {
            auto_delete,
            expires_ms,
            ..
        } = declared.options;
        declared.expires_at_ms = (is_unused && expires_ms > 0).then_some(self.now_ms + expires_ms);
        if auto_delete && had_consumer && is_unused {
            self.delete_unused(id);
        }
    }

    fn has_pending_copies(&mut self, id: u64) -> bool {
        self.collect_copies_to_forward();
        let is_new = self.given_up.iter().any(|one| one.from.0 == id);
        self.has_outboxes && (is_new || self.pending(id).0 > self.inbound_copy_count(id))
    }

    pub(crate) fn delete_unused(&mut self, id: u64) {
        if !self.has_pending_copies(id) {
            return self.delete_by_id(id);
        }
        let queue = self
            .queues
            .values_mut()
            .find(|queue| queue.id == id)
            .expect("it exists");
        queue.declared.expires_at_ms = Some(self.now_ms + DELETION_RETRY_MS);
    }

    fn delete_by_id(&mut self, id: u64) {
        let (namespace, name) = parts(
            self.queues
                .iter()
                .find(|(_, queue)| queue.id == id)
                .expect("it exists")
                .0,
        );
        self.delete_queue(&DeleteQueue {
            namespace: namespace.into(),
            name: name.into(),
        })
        .expect("it exists");
    }
}
