//! Moves parked messages: each is atomically published to another queue and removed from its
//! subscription.

use bytes::Bytes;
use quorate_terms::limits::FORWARD_HEADER_PREFIX;

use crate::answers::PeekedMessage;
use crate::core::Core;
use crate::error::{Error, Refusal, Unmet};
use crate::message::Meta;
use crate::queues::Queues;
use crate::select::Selector;
use crate::transaction::Transaction;

/// Maximum messages per transaction, which bounds the state changes and the size of the log entry.
const BATCH_MESSAGES: usize = 100;
/// Maximum body bytes per transaction. A single message may exceed it.
const BATCH_BYTES: usize = 1024 * 1024;

/// Builder that moves parked messages to another queue, such as a dead-letter queue for review.
/// Each message is published and removed from its subscription in one transaction, so it is never
/// lost or duplicated.
///
/// The message keeps its key, subject, headers and content type, and is due immediately. Its origin
/// and failure reason are added in the same headers as for a [`Forward`](crate::Forward) rule, with
/// `forwarded-on` set to `moved`. Messages that the parked message blocked are not moved, and
/// become deliverable. This includes messages that were parked only because they share its key.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Selector};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let of_zoe = Selector { key: Some("zoe".into()), ..Selector::default() };
/// let mut moving = client.move_parked("invoices", "review").which(of_zoe);
/// moving.run().await?;
/// println!("{} messages", moving.moved());
/// // Fix the body of a bad message, and append it to its own queue.
/// client.move_parked("invoices", "invoices").corrected(7, r#"{"id": 7}"#).run().await
/// # }
/// ```
#[must_use = "nothing is moved before `run`"]
pub struct Moving {
    core: Core,
    from: String,
    subscription: String,
    to: String,
    which: Selector,
    body: Option<Bytes>,
    moved: u64,
}

impl Moving {
    pub(crate) fn new(core: Core, from: &str, to: &str) -> Self {
        let from = from.to_owned();
        let to = to.to_owned();
        Self {
            core,
            from,
            subscription: String::new(),
            to,
            which: Selector::default(),
            body: None,
            moved: 0,
        }
    }

    /// Sets the subscription whose parked messages are moved. Default `default`.
    pub fn subscription(mut self, name: impl Into<String>) -> Self {
        self.subscription = name.into();
        self
    }

    /// Moves only messages that match the selector. Default: all parked messages.
    pub fn which(mut self, which: Selector) -> Self {
        self.which = which;
        self
    }

    /// Moves only the message at this position and replaces its body.
    pub fn corrected(mut self, position: u64, body: impl Into<Bytes>) -> Self {
        self.which = Selector {
            from_position: position,
            to_position: position,
            ..Selector::default()
        };
        self.body = Some(body.into());
        self
    }

    /// Number of messages that the last run moved, even if it failed.
    pub fn moved(&self) -> u64 {
        self.moved
    }

    /// Moves the parked messages in position order. Messages that are redriven or discarded
    /// concurrently are skipped. Partitions are moved one after the other; a selector with
    /// positions needs a client that is bound to one partition.
    ///
    /// # Errors
    /// - [`Error::Config`] if source and target are the same and the body is unchanged (redrive
    ///   instead).
    /// - [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `UNKNOWN_SUBSCRIPTION`.
    /// - The errors of [`Transaction::commit`].
    ///
    /// Messages that were not moved stay parked.
    pub async fn run(&mut self) -> Result<(), Error> {
        if self.from == self.to && self.body.is_none() {
            return Err(Error::Config(
                "moving to the same queue requires a corrected body".into(),
            ));
        }
        self.moved = 0;
        let target = Queues::new(self.core.calls.unbound())
            .read_definition(&self.to)
            .await?;
        let has_priorities = target.queue.settings.priorities;
        let Err(error) = self.move_all_in(self.core.clone(), has_priorities).await else {
            return Ok(());
        };
        for partition in 0..error
            .partitions()
            .filter(|_| !self.which.has_positions())
            .ok_or(error)?
        {
            Box::pin(self.move_all_in(self.core.partition(partition), has_priorities)).await?;
        }
        Ok(())
    }

    /// Moves the parked messages of an unpartitioned queue, or of one partition.
    async fn move_all_in(&mut self, core: Core, has_priorities: bool) -> Result<(), Error> {
        let queues = Queues::new(core.calls.clone());
        let mut from = 0;
        let mut batch = Vec::new();
        let mut bytes = 0;
        loop {
            let page = queues
                .parked(&self.from, &self.subscription, &self.which, from)
                .await?;
            for mut message in page
                .messages
                .into_iter()
                .filter(|message| !message.with_key)
            {
                if !has_priorities {
                    message.meta.priority = 0;
                }
                if batch.len() == BATCH_MESSAGES || bytes + message.body.len() > BATCH_BYTES {
                    self.move_batch(&core, std::mem::take(&mut batch)).await?;
                    bytes = 0;
                }
                bytes += message.body.len();
                batch.push(message);
            }
            if page.next_position == 0 {
                return self.move_batch(&core, batch).await;
            }
            from = page.next_position;
        }
    }

    /// Moves a batch, skipping messages that are no longer parked.
    async fn move_batch(
        &mut self,
        core: &Core,
        mut batch: Vec<PeekedMessage>,
    ) -> Result<(), Error> {
        while !batch.is_empty() {
            let mut transaction = Transaction::new(core.clone());
            for message in &batch {
                let body = self.body.clone().unwrap_or_else(|| message.body.clone());
                transaction = transaction
                    .take_parked(&self.from, &self.subscription, message.position)
                    .push(
                        &self.to,
                        Ok(body),
                        &message.content_type,
                        self.forwarded_meta(message),
                    );
            }
            // Boxed to keep the futures of callers small.
            match Box::pin(transaction.commit()).await {
                Ok(_) => {
                    self.moved += batch.len() as u64;
                    return Ok(());
                }
                Err(Error::Refused(Refusal {
                    unmet: Some(Unmet::Parked { nth, .. }),
                    ..
                })) if nth < batch.len() => {
                    batch.remove(nth);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Builds the metadata with the same origin headers that a forward rule adds.
    fn forwarded_meta(&self, of: &PeekedMessage) -> Meta {
        let Meta {
            id,
            key,
            subject,
            headers,
            priority,
            ..
        } = of.meta.clone();
        let subscription = if self.subscription.is_empty() {
            "default"
        } else {
            &self.subscription
        };
        let reason = of.failures.last().map_or("", |failure| &failure.reason);
        let origin = [
            ("on", "moved".to_owned()),
            ("from", self.from.clone()),
            ("subscription", subscription.to_owned()),
            ("position", of.position.to_string()),
            ("attempt", of.attempt.to_string()),
            ("reason", reason.to_owned()),
            ("id", id),
        ];
        let own = headers
            .into_iter()
            .filter(|(name, _)| !name.starts_with(FORWARD_HEADER_PREFIX));
        let origin = origin.into_iter().filter(|(_, value)| !value.is_empty());
        let origin = origin
            .map(|(what, value)| (format!("{FORWARD_HEADER_PREFIX}{what}"), Bytes::from(value)));
        let mut meta = Meta {
            key,
            subject,
            headers: own.chain(origin).collect(),
            priority,
            ..Meta::default()
        };
        meta.set_partition(None);
        meta
    }
}
