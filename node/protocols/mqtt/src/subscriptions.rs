//! Handles `SUBSCRIBE` and `UNSUBSCRIBE`.

use std::collections::BTreeSet;

use quorate_client::mqtt::{self, Copied};
use quorate_terms::mqtt::Filter;
use quorate_terms::topics::check_filter;

use crate::deliveries::Subscription;
use crate::fault::{Fault, Result};
use crate::limits::SHARED_MAX;
use crate::packet::{Code, Options};
use crate::session::Session;

impl Session {
    pub(crate) async fn subscribe_all(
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
        let mut copied = BTreeSet::new();
        let mut reason = String::new();
        for (filter, options) in filters {
            codes.push(
                match self
                    .subscribe(filter, options, identifier, &mut copied)
                    .await
                {
                    Ok(qos) => Code(qos),
                    Err(fault) if ends_connection(&fault) => return Err(fault),
                    Err(fault) => {
                        self.committer.fence = self.stored.fetch_key_version().await?;
                        reason = fault.text;
                        fault.code
                    }
                },
            );
        }
        (self.output).write(|encoder, out| encoder.suback(out, id, &codes, &reason));
        Ok(())
    }

    /// Subscribes to one topic filter, and returns the granted QoS.
    async fn subscribe(
        &mut self,
        text: String,
        options: Options,
        identifier: u32,
        copied: &mut BTreeSet<String>,
    ) -> Result<u8> {
        let filter = parse_filter(&text)?;
        let all = &self.deliveries.subscriptions;
        let is_new = !all.contains_key(&text);
        let is_shared = filter.shared_queue.is_some();
        if is_new && is_shared && all.values().filter(|it| it.is_shared).count() >= SHARED_MAX {
            let text = format!("a session may have {SHARED_MAX} shared subscriptions");
            return Err(Fault::new(Code::QUOTA_EXCEEDED, text));
        }
        // Limit shared subscriptions to QoS 1. If this client leaves, its unacknowledged messages
        // go to another client of the subscription, and QoS 2 forbids such a handover.
        let options = options.with_qos_at_most(if is_shared { 1 } else { 2 });
        let subscription = mqtt::Subscription {
            filter: text.clone(),
            options: options.0,
            identifier,
            is_withheld: false,
            // If a `SUBSCRIBE` repeats a filter, copy its retained messages only once.
            needs_retained: options.wants_retained(is_new) && copied.insert(text.clone()),
        };
        let done = self.store_and_start(subscription).await;
        if is_new && done.as_ref().is_err_and(|fault| !ends_connection(fault)) {
            self.unsubscribe(&text).await?;
        }
        done.map(|()| options.qos())
    }

    async fn store_and_start(&mut self, mut subscription: mqtt::Subscription) -> Result {
        self.committer.fence = self.stored.calls.subscribe(&mut subscription).await?;
        let filter = subscription.filter.clone();
        // Copy the first page of retained messages now, so that it precedes anything published
        // after the `SUBACK`.
        if subscription.needs_retained {
            let copied = self.stored.calls.copy_retained(&filter).await?;
            subscription.needs_retained = copied != Copied::All;
        }
        self.activate_subscription(subscription)?;
        self.attach_shared(&filter).await
    }

    /// Copies more retained messages for the next unfinished filter, round-robin. Returns whether
    /// any were copied.
    pub(crate) async fn copy_retained(&mut self) -> Result<bool> {
        let Some(filter) = self.uncopied.pop_front() else {
            return Ok(false);
        };
        let copied = self.stored.calls.copy_retained(&filter).await?;
        if copied != Copied::All {
            self.uncopied.push_back(filter);
        }
        Ok(copied != Copied::Nothing)
    }

    /// Activates on this connection a subscription that the cluster has already stored.
    pub(crate) fn activate_subscription(&mut self, stored: mqtt::Subscription) -> Result {
        let filter = parse_filter(&stored.filter)?;
        let subscription = Subscription {
            topics: filter.topics.into(),
            is_shared: filter.shared_queue.is_some(),
            is_withheld: stored.is_withheld,
            options: Options(stored.options),
            identifier: stored.identifier,
        };
        self.has_unattached |= subscription.is_shared;
        self.deliveries.has_withheld |= stored.is_withheld;
        self.uncopied.retain(|known| *known != stored.filter);
        if stored.needs_retained && !stored.is_withheld {
            self.uncopied.push_back(stored.filter.clone());
        }
        (self.deliveries.subscriptions).insert(stored.filter, subscription);
        Ok(())
    }

    /// Consumes the queues of the shared subscriptions, as far as the consumer quota allows.
    pub(crate) async fn attach_all_shared(&mut self) -> Result {
        let all = self.deliveries.subscriptions.iter();
        let shared = all.filter(|(_, it)| it.is_shared && !it.is_withheld);
        for filter in Vec::from_iter(shared.map(|(filter, _)| filter.clone())) {
            match self.attach_shared(&filter).await {
                Err(fault) if fault.code == Code::QUOTA_EXCEEDED => return Ok(()),
                attached => attached?,
            }
        }
        self.has_unattached = false;
        Ok(())
    }

    async fn attach_shared(&mut self, filter: &str) -> Result {
        let Some(queue) = parse_filter(filter)?.shared_queue else {
            return Ok(());
        };
        let client = self.gateway.clients.get(&self.login)?;
        self.deliveries.attach_shared(client, filter, &queue).await
    }

    pub(crate) async fn unsubscribe_all(&mut self, id: u16, filters: Vec<String>) -> Result {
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
        self.uncopied.retain(|known| known != filter);
        self.deliveries.detach(filter).await;
        self.committer.fence = self.stored.calls.unsubscribe(filter).await?;
        Ok(())
    }
}

fn ends_connection(fault: &Fault) -> bool {
    [Code::SERVER_BUSY, Code::SESSION_TAKEN_OVER].contains(&fault.code)
}

fn parse_filter(text: &str) -> Result<Filter<'_>> {
    Filter::parse(text).map_err(|problem| Fault::new(Code::TOPIC_FILTER_INVALID, problem))
}

/// Checks a filter's wildcards against MQTT's own rules. A violation ends the connection.
fn check_wildcards(filter: &str) -> Result {
    check_filter(filter).map_err(Fault::malformed)
}
