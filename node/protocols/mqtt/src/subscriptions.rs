//! Handles `SUBSCRIBE` and `UNSUBSCRIBE`.

use std::collections::BTreeSet;

use quorate_client::mqtt;
use quorate_terms::mqtt::Filter;
use quorate_terms::topics::check_filter;

use crate::committer::Step;
use crate::deliveries::Subscription;
use crate::fault::{Fault, Result};
use crate::limits::{SHARED_MAX, UNCOPIED_MAX};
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
                },
            );
        }
        (self.output).write(|encoder, out| encoder.suback(out, id, &codes, &reason));
        Ok(())
    }

    /// Returns the granted QoS.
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
        if self.uncopied.len() >= UNCOPIED_MAX {
            let text =
                format!("{UNCOPIED_MAX} subscriptions still wait for their retained messages");
            return Err(Fault::new(Code::QUOTA_EXCEEDED, text));
        }
        // A shared message goes to another member if this one leaves, which QoS 2 forbids.
        let options = options.with_qos_at_most(if is_shared { 1 } else { 2 });
        let subscription = mqtt::Subscription {
            filter: text.clone(),
            options: options.0,
            identifier,
            is_withheld: false,
        };
        self.committer.fence = self.stored.calls.subscribe(&subscription).await?;
        let mut done = self.add(subscription).await;
        // A packet that repeats a filter gets one copy.
        if done.is_ok()
            && !is_shared
            && options.wants_retained(is_new)
            && copied.insert(text.clone())
        {
            done = self.copy_page(text.clone(), String::new()).await.map(drop);
            // The next request changes the fence.
            self.flush().await?;
        }
        if done.is_err() && is_new {
            self.unsubscribe(&text).await?;
        }
        done.map(|()| options.qos())
    }

    /// Continues one of the unfinished copies, and returns whether it has advanced.
    pub(crate) async fn copy_retained(&mut self) -> Result<bool> {
        let Some((filter, cursor)) = self.uncopied.first_key_value() else {
            return Ok(false);
        };
        let (filter, cursor) = (filter.clone(), cursor.clone());
        let subscription = self.deliveries.subscriptions.get(&filter);
        if subscription.is_some_and(|it| !it.is_withheld) {
            return self.copy_page(filter, cursor).await;
        }
        self.set_cursor(filter, String::new());
        Ok(true)
    }

    async fn copy_page(&mut self, filter: String, cursor: String) -> Result<bool> {
        let next = self.stored.calls.copy_retained(&filter, &cursor).await?;
        let has_advanced = next != cursor;
        self.set_cursor(filter, next);
        Ok(has_advanced)
    }

    /// Records how far a copy has got, so that the session's next connection continues it.
    fn set_cursor(&mut self, filter: String, cursor: String) {
        let before = match cursor.is_empty() {
            true => self.uncopied.remove(&filter),
            false => self.uncopied.insert(filter.clone(), cursor.clone()),
        };
        if before.unwrap_or_default() != cursor {
            (self.committer).push(Step::Copied(Box::new((filter, cursor))), None);
        }
    }

    /// Starts to deliver for a stored subscription.
    pub(crate) async fn add(&mut self, stored: mqtt::Subscription) -> Result {
        let filter = parse_filter(&stored.filter)?;
        let subscription = Subscription {
            topics: filter.topics.into(),
            is_shared: filter.shared_queue.is_some(),
            is_withheld: stored.is_withheld,
            options: Options(stored.options),
            identifier: stored.identifier,
        };
        (self.deliveries.subscriptions).insert(stored.filter.clone(), subscription);
        let Some(queue) = filter.shared_queue.as_ref().filter(|_| !stored.is_withheld) else {
            return Ok(());
        };
        let client = self.gateway.clients.get(&self.login)?;
        (self.deliveries.attach_shared(client, &stored.filter, queue)).await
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
        self.set_cursor(filter.into(), String::new());
        self.flush().await?;
        self.deliveries.detach(filter).await;
        self.committer.fence = self.stored.calls.unsubscribe(filter).await?;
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
