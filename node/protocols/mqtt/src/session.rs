//! Handles the packets of an open connection, in order.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::v1;
use quorate_terms::limits::KV_VALUE_BYTES_MAX;
use quorate_terms::mqtt::{Filter, check_topic, client_queue};
use quorate_terms::topics::check_filter;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::GatewayState;
use crate::clients::Login;
use crate::committer::{Committer, Done, Publication, Step};
use crate::deliveries::{Deliveries, Subscription};
use crate::fault::{Fault, Result};
use crate::limits::{SHARED_MAX, TOPIC_ALIASES_MAX};
use crate::message::Stored;
use crate::output::Output;
use crate::packet::{Ack, Code, Options, Packet, Property, Publish, Version};
use crate::reader::Inbound;
use crate::stored::StoredSession;

/// A session gives up the consumer of its queue if that was unused for this long.
const IDLE_CHECK: Duration = Duration::from_secs(10);

pub(crate) struct Session {
    pub(crate) gateway: Arc<GatewayState>,
    pub(crate) login: Login,
    pub(crate) client_id: Bytes,
    pub(crate) stored: Arc<StoredSession>,
    pub(crate) output: Output,
    pub(crate) committer: Committer,
    pub(crate) deliveries: Deliveries,
    pub(crate) aliases: BTreeMap<u32, String>,
}

impl Session {
    /// Returns once the inbox is closed, and all of its packets have taken effect.
    pub(crate) async fn run(&mut self, mut inbox: mpsc::UnboundedReceiver<Box<Inbound>>) -> Result {
        let mut progress = self.output.outbox.progress();
        let mut idle_check = pin!(sleep(IDLE_CHECK));
        loop {
            progress.mark_unchanged();
            let has_space = self.deliveries.has_space();
            tokio::select! {
                biased;
                done = self.committer.next() => self.answer(done?),
                next = inbox.recv() => {
                    let Some(first) = next else {
                        return self.flush().await;
                    };
                    self.handle(*first).await?;
                    // What has arrived together is committed together.
                    while let Ok(next) = inbox.try_recv() {
                        self.handle(*next).await?;
                    }
                }
                () = self.stored.needs_consumer.notified() => {
                    let queue = client_queue(&self.stored.holder.client_id);
                    Box::pin(self.deliveries.attach_own(&self.stored.client, &queue)).await?;
                }
                () = &mut idle_check, if self.deliveries.consumes_own() => {
                    Box::pin(self.deliveries.detach_own_if_unused()).await;
                    idle_check.set(sleep(IDLE_CHECK));
                }
                sent = poll_fn(|cx| self.deliveries.poll_send(cx)), if has_space => sent?,
                _ = progress.changed(), if !has_space => {}
            }
        }
    }

    async fn flush(&mut self) -> Result {
        while self.committer.is_busy() {
            let done = self.committer.next().await?;
            self.answer(done);
        }
        Ok(())
    }

    async fn handle(&mut self, Inbound { packet, charge }: Inbound) -> Result {
        let step = match packet {
            Packet::Publish(publish) => match self.publication(publish) {
                Ok(step) => Some(step),
                // The earlier messages still count.
                Err(fault) => return self.flush().await.and(Err(fault)),
            },
            Packet::Ack(Ack::Accepted, id, _) => return self.deliveries.acknowledge(id, 1),
            Packet::Ack(Ack::Received, id, code) if code.is_error() => {
                return self.deliveries.acknowledge(id, 2);
            }
            Packet::Ack(Ack::Received, id, _) => {
                (self.deliveries.receive(id)?).map(|delivery| Step::Received(id, delivery))
            }
            Packet::Ack(Ack::Released, id, _) => Some(Step::Release(id)),
            Packet::Ack(Ack::Completed, id, _) => {
                self.deliveries.complete(id).then_some(Step::Complete(id))
            }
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
            self.committer.push(step, charge);
        }
        Ok(())
    }

    fn answer(&mut self, batch: Vec<Done>) {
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
                Step::Received(id, _) => self.deliveries.release(id),
                Step::Complete(id) => self.deliveries.forget(id),
            }
        }
    }

    fn publication(&mut self, mut publish: Publish) -> Result<Step> {
        self.resolve_alias(&mut publish)?;
        check_syntax(&publish)?;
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

    async fn subscribe_all(
        &mut self,
        id: u16,
        identifier: u32,
        filters: Vec<(String, Options)>,
    ) -> Result {
        self.flush().await?;
        filters
            .iter()
            .try_for_each(|(text, _)| check_wildcards(text))?;
        let mut codes = Vec::new();
        let mut reason = String::new();
        for (filter, options) in filters {
            codes.push(match self.subscribe(filter, options, identifier).await {
                Ok(qos) => Code(qos),
                Err(fault)
                    if [Code::SERVER_BUSY, Code::SESSION_TAKEN_OVER].contains(&fault.code) =>
                {
                    return Err(fault);
                }
                Err(fault) => {
                    self.committer.fence = self.stored.version().await?;
                    reason = fault.text;
                    fault.code
                }
            });
        }
        (self.output).write(|encoder, out| encoder.suback(out, id, &codes, &reason));
        Ok(())
    }

    /// Returns the granted QoS.
    async fn subscribe(&mut self, text: String, options: Options, identifier: u32) -> Result<u8> {
        let filter = parse_filter(&text)?;
        let all = &self.deliveries.subscriptions;
        let is_new = !all.contains_key(&text);
        let is_shared = filter.shared_queue.is_some();
        if is_new && is_shared && all.values().filter(|it| it.is_shared).count() >= SHARED_MAX {
            let text = format!("a session may have {SHARED_MAX} shared subscriptions");
            return Err(Fault::new(Code::QUOTA_EXCEEDED, text));
        }
        // A shared message goes to another member if this one leaves, which QoS 2 forbids.
        let options = options.with_qos_at_most(if is_shared { 1 } else { 2 });
        let subscription = v1::MqttSubscription {
            filter: text.clone(),
            options: options.0.into(),
            identifier,
        };
        self.committer.fence = self.stored.subscribe(subscription.clone()).await?;
        let mut done = self.add(subscription).await;
        if done.is_ok() && !is_shared && options.wants_retained(is_new) {
            done = self.stored.copy_retained(&text).await;
        }
        if done.is_err() && is_new {
            self.unsubscribe(&text).await?;
        }
        done.map(|()| options.qos())
    }

    /// Starts to deliver for a stored subscription.
    pub(crate) async fn add(&mut self, stored: v1::MqttSubscription) -> Result {
        let filter = parse_filter(&stored.filter)?;
        let subscription = Subscription {
            topics: filter.topics.into(),
            is_shared: filter.shared_queue.is_some(),
            options: Options(stored.options as u8),
            identifier: stored.identifier,
        };
        (self.deliveries.subscriptions).insert(stored.filter.clone(), subscription);
        let Some(queue) = &filter.shared_queue else {
            return Ok(());
        };
        let client = self.gateway.clients.get(&self.login)?;
        (self.deliveries.attach_shared(client, &stored.filter, queue)).await
    }

    async fn unsubscribe_all(&mut self, id: u16, filters: Vec<String>) -> Result {
        self.flush().await?;
        filters.iter().try_for_each(|text| check_wildcards(text))?;
        let mut codes = Vec::new();
        for filter in filters {
            if self.deliveries.subscriptions.contains_key(&filter) {
                self.unsubscribe(&filter).await?;
                codes.push(Code::SUCCESS);
            } else {
                codes.push(Code::NO_SUBSCRIPTION_EXISTED);
            }
        }
        (self.output).write(|encoder, out| encoder.unsuback(out, id, &codes));
        Ok(())
    }

    async fn unsubscribe(&mut self, filter: &str) -> Result {
        self.deliveries.subscriptions.remove(filter);
        self.deliveries.detach(filter).await;
        self.committer.fence = self.stored.unsubscribe(filter).await?;
        Ok(())
    }
}

fn parse_filter(text: &str) -> Result<Filter<'_>> {
    Filter::parse(text).map_err(|problem| Fault::new(Code::TOPIC_FILTER_INVALID, problem))
}

/// A filter that breaks MQTT's own rules ends the connection.
fn check_wildcards(filter: &str) -> Result {
    check_filter(filter).map_err(Fault::malformed)
}

/// Checks the topics of a message against MQTT's own rules.
pub(crate) fn check_syntax(publish: &Publish) -> Result {
    let response_topic = publish.properties.bytes(Property::ResponseTopic);
    let has_wildcard = |topic: &[u8]| topic.iter().any(|byte| b"+#".contains(byte));
    if publish.topic.is_empty() || response_topic.is_some_and(|topic| has_wildcard(topic)) {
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
