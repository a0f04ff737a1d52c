//! Handles the packets of an open connection, in order.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_terms::limits::KV_VALUE_BYTES_MAX;
use quorate_terms::mqtt::{check_topic, client_queue};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::GatewayState;
use crate::clients::Login;
use crate::committer::{Committer, Done, Publication, Step};
use crate::deliveries::Deliveries;
use crate::fault::{Fault, Result};
use crate::limits::TOPIC_ALIASES_MAX;
use crate::message::Stored;
use crate::output::Output;
use crate::packet::{Ack, Code, Packet, Property, Publish, Version};
use crate::reader::Inbound;
use crate::stored::StoredSession;

/// A session detaches the consumer of its queue after this long without messages.
const IDLE_CHECK: Duration = Duration::from_secs(10);

/// The delay between requests to copy more retained messages to the session's queue. A longer delay
/// follows a request that copied nothing.
const COPY_INTERVAL: Duration = Duration::from_millis(10);
/// How often a shared subscription retries attaching its consumer while the consumer quota is
/// reached.
const ATTACH_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Session {
    pub(crate) gateway: Arc<GatewayState>,
    pub(crate) login: Login,
    pub(crate) client_id: Bytes,
    pub(crate) stored: Arc<StoredSession>,
    pub(crate) output: Output,
    pub(crate) committer: Committer,
    pub(crate) deliveries: Deliveries,
    pub(crate) aliases: BTreeMap<u32, String>,
    /// A `SUBSCRIBE` or `UNSUBSCRIBE` that waits for earlier publishes to commit, and the packets
    /// behind it.
    pub(crate) deferred: VecDeque<Inbound>,
    /// The filters whose retained messages are still being copied to the session's queue, in
    /// round-robin order.
    pub(crate) uncopied: VecDeque<String>,
    /// Whether a consumer may still have to be attached for some shared subscription.
    pub(crate) has_unattached: bool,
}

impl Session {
    /// Returns once the inbox is closed, and all of its packets have taken effect.
    pub(crate) async fn run(&mut self, mut inbox: mpsc::UnboundedReceiver<Box<Inbound>>) -> Result {
        let mut progress = self.output.outbox.progress();
        let mut next_copy = pin!(sleep(COPY_INTERVAL));
        let mut idle_check = pin!(sleep(IDLE_CHECK));
        let mut next_attach = pin!(sleep(Duration::ZERO));
        loop {
            progress.mark_unchanged();
            let has_space = self.deliveries.has_space();
            tokio::select! {
                biased;
                done = self.committer.next() => {
                    self.acknowledge_batch(done?);
                    self.handle_deferred().await?;
                }
                next = inbox.recv() => {
                    let Some(first) = next else {
                        return self.finish().await;
                    };
                    self.handle_or_defer(*first).await?;
                    // Take all packets that have already arrived, so that they are committed
                    // together.
                    while let Ok(next) = inbox.try_recv() {
                        self.handle_or_defer(*next).await?;
                    }
                }
                () = self.stored.needs_consumer.notified() => {
                    let queue = client_queue(self.stored.calls.client_id());
                    match Box::pin(self.deliveries.attach_own(&self.stored.client, &queue)).await {
                        // If the consumer quota is reached, the messages stay queued, and the
                        // leader notifies this session again.
                        Err(fault) if fault.code == Code::QUOTA_EXCEEDED => {}
                        attached => attached?,
                    }
                }
                () = &mut next_attach, if self.has_unattached => {
                    Box::pin(self.attach_all_shared()).await?;
                    next_attach.set(sleep(ATTACH_INTERVAL));
                }
                () = &mut idle_check, if self.deliveries.consumes_own() => {
                    Box::pin(self.deliveries.detach_own_if_unused()).await;
                    idle_check.set(sleep(IDLE_CHECK));
                }
                () = &mut next_copy, if !self.uncopied.is_empty() => {
                    let has_advanced = Box::pin(self.copy_retained()).await?;
                    next_copy.set(sleep(COPY_INTERVAL * if has_advanced { 1 } else { 25 }));
                }
                sent = poll_fn(|cx| self.deliveries.poll_send(cx)), if has_space => {
                    if let Some(positions) = sent? {
                        self.committer.push(Step::Sending(positions), None);
                    }
                }
                _ = progress.changed(), if !has_space => {}
            }
        }
    }

    async fn finish(&mut self) -> Result {
        self.committer.is_closing = true;
        while self.committer.is_busy() {
            self.flush().await?;
            self.handle_deferred().await?;
        }
        Ok(())
    }

    /// Handles a packet, or defers it behind a waiting subscription change. Acknowledgements are
    /// never deferred, because they may free the space that earlier publishes need.
    async fn handle_or_defer(&mut self, inbound: Inbound) -> Result {
        let is_ack = matches!(inbound.packet, Packet::Ack(ack, ..) if ack != Ack::Released);
        if is_ack || self.deferred.is_empty() && !self.must_wait(&inbound) {
            return self.handle(inbound).await;
        }
        self.deferred.push_back(inbound);
        Ok(())
    }

    async fn handle_deferred(&mut self) -> Result {
        while self.deferred.front().is_some_and(|it| !self.must_wait(it))
            && let Some(inbound) = self.deferred.pop_front()
        {
            self.handle(inbound).await?;
        }
        Ok(())
    }

    fn must_wait(&self, inbound: &Inbound) -> bool {
        matches!(
            inbound.packet,
            Packet::Subscribe { .. } | Packet::Unsubscribe(..)
        ) && self.committer.has_unanswered_publishes()
    }

    pub(crate) async fn flush(&mut self) -> Result {
        while self.committer.is_busy() {
            let done = self.committer.next().await?;
            self.acknowledge_batch(done);
        }
        Ok(())
    }

    async fn handle(&mut self, Inbound { packet, charge }: Inbound) -> Result {
        let step = match packet {
            Packet::Publish(publish) => match self.build_publish_step(publish) {
                Ok(step) => Some(step),
                // This publish is invalid and closes the connection. Commit the earlier publishes
                // first.
                Err(fault) => return self.flush().await.and(Err(fault)),
            },
            Packet::Ack(Ack::Accepted, id, _) => return self.deliveries.acknowledge(id, 1),
            Packet::Ack(Ack::Received, id, code) if code.is_error() => {
                return self.deliveries.acknowledge(id, 2);
            }
            Packet::Ack(Ack::Received, id, _) => {
                (self.deliveries.handle_pubrec(id)?).map(|delivery| Step::Received(id, delivery))
            }
            Packet::Ack(Ack::Released, id, _) => Some(Step::Release(id)),
            Packet::Ack(Ack::Completed, id, _) => self
                .deliveries
                .handle_pubcomp(id)
                .then_some(Step::Complete(id)),
            Packet::Subscribe {
                id,
                identifier,
                filters,
            } => return Box::pin(self.subscribe_all(id, identifier, filters)).await,
            Packet::Unsubscribe(id, filters) => {
                return Box::pin(self.unsubscribe_all(id, filters)).await;
            }
            // The reader handles these.
            Packet::Ping | Packet::Disconnect(..) => None,
        };
        if let Some(step) = step {
            self.committer.push(step, Some(charge));
        }
        Ok(())
    }

    fn acknowledge_batch(&mut self, batch: Vec<Done>) {
        let first_ack = |qos| {
            if qos == 1 {
                Ack::Accepted
            } else {
                Ack::Received
            }
        };
        for Done { step, code, .. } in batch {
            match step {
                Step::Publish(message) => match message.qos {
                    0 => {}
                    1 => self.output.ack(Ack::Accepted, message.id, code),
                    _ => self.output.ack(Ack::Received, message.id, Code::SUCCESS),
                },
                Step::Refuse { qos, id, fault } => {
                    self.output.write(|encoder, out| {
                        encoder.ack(out, first_ack(qos), id, fault.code, &fault.text);
                    });
                }
                Step::Release(id) => self.output.ack(Ack::Completed, id, code),
                Step::Received(id, _) => self.deliveries.send_pubrel(id),
                Step::Complete(id) => self.deliveries.free_packet_id(id),
                Step::Sending(_) => self.deliveries.finish_write_ahead(),
            }
        }
    }

    fn build_publish_step(&mut self, mut publish: Publish) -> Result<Step> {
        self.resolve_alias(&mut publish)?;
        check_topic_syntax(&publish)?;
        let Publish { qos, id, .. } = publish;
        let stored = Stored::of(&publish, &self.client_id);
        let fault = match check_topic(&publish.topic, publish.retain) {
            Err(problem) => Fault::new(Code::TOPIC_NAME_INVALID, problem),
            Ok(()) if publish.retain && publish.payload.len() > KV_VALUE_BYTES_MAX => {
                let text = format!("a retained message may have {KV_VALUE_BYTES_MAX} bytes");
                Fault::new(Code::IMPLEMENTATION_ERROR, text)
            }
            Ok(()) => {
                return Ok(Step::Publish(Box::new(Publication {
                    stored,
                    qos,
                    id,
                    retained_for: publish.retain.then_some(publish.topic),
                })));
            }
        };
        match qos > 0 && self.output.encoder.version == Version::V5 {
            true => Ok(Step::Refuse { qos, id, fault }),
            false => Err(fault),
        }
    }

    fn resolve_alias(&mut self, publish: &mut Publish) -> Result {
        let Some(alias) = publish.properties.number(Property::TopicAlias) else {
            return Ok(());
        };
        if !(1..=TOPIC_ALIASES_MAX.into()).contains(&alias) {
            let text = format!("the topic aliases are 1 to {TOPIC_ALIASES_MAX}");
            return Err(Fault::new(Code::TOPIC_ALIAS_INVALID, text));
        }
        if publish.topic.is_empty() {
            let known = self.aliases.get(&alias).cloned();
            publish.topic = known.ok_or_else(|| Fault::protocol("the topic alias has no topic"))?;
        } else if check_topic(&publish.topic, false).is_ok() {
            self.aliases.insert(alias, publish.topic.clone());
        } else {
            self.aliases.remove(&alias);
        }
        Ok(())
    }
}

/// Checks the topics of a message against MQTT's own rules.
pub(crate) fn check_topic_syntax(publish: &Publish) -> Result {
    let response_topic = publish.properties.bytes(Property::ResponseTopic);
    let has_wildcard = |topic: &[u8]| topic.iter().any(|byte| b"+#".contains(byte));
    if publish.topic.is_empty()
        || response_topic.is_some_and(|it| it.is_empty() || has_wildcard(it))
    {
        return Err(Fault::protocol(
            "a topic is empty, or a response topic has a wildcard",
        ));
    }
    if has_wildcard(publish.topic.as_bytes()) {
        return Err(Fault::new(
            Code::TOPIC_NAME_INVALID,
            "a topic cannot have a wildcard",
        ));
    }
    Ok(())
}
