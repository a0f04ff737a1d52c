//! Applies per-namespace and per-user rate limits to requests, and provides their connection
//! limits. Streams over a rate limit are throttled; single calls are rejected if they would wait
//! more than a second.

use std::time::Duration;

use quorate_machine::command::Quotas;
use quorate_machine::read;
use tokio::time::Instant;

use crate::access::Principal;
use crate::error::Overload;
use crate::{Context, Service};

/// The longest that a call waits for a rate limit.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);

impl Service {
    /// Waits until the rate limits allow a batch of `messages`, which applies backpressure to a
    /// stream.
    pub(crate) async fn enforce_rate_limit(&self, context: &Context, messages: u64) {
        while let Err((_, wait)) = self.charge_request(context) {
            tokio::time::sleep(wait).await;
        }
        while let Err((_, wait)) = self.charge_messages(context, messages) {
            tokio::time::sleep(wait).await;
        }
    }

    /// Charges a call to the user's rate limit, waiting briefly if necessary.
    ///
    /// # Errors
    /// The wait would exceed `WAIT_TIMEOUT`.
    pub(crate) async fn throttle_request(&self, context: &Context) -> Result<(), Overload> {
        charge_with_short_wait(|| self.charge_request(context)).await
    }

    /// Charges a call's messages to the namespace's rate limit, waiting briefly if necessary.
    ///
    /// # Errors
    /// The wait would exceed `WAIT_TIMEOUT`.
    pub(crate) async fn throttle_publish(
        &self,
        context: &Context,
        messages: u64,
    ) -> Result<(), Overload> {
        charge_with_short_wait(|| self.charge_messages(context, messages)).await
    }

    /// Counts messages against the rate limit, and returns how long their publisher has to pause.
    ///
    /// # Errors
    /// The namespace is too far ahead of its quota, so the messages may not be published.
    pub fn charge_publish(
        &self,
        context: &Context,
        messages: u64,
        pause_max: Duration,
    ) -> Result<Duration, Overload> {
        let quota = || Some(self.quotas(context)?.messages_per_second);
        let charged = self.0.rate_limiter.publish_ahead(
            context.stored_namespace(),
            messages,
            quota,
            pause_max,
        );
        charged.map_err(|_| Overload::NamespaceRate)
    }

    /// The namespace's limit and the user's limit on connections with producers or consumers.
    pub(crate) fn connections_max(&self, context: &Context) -> (u64, u64) {
        let quota = self.quotas(context).map_or(0, |quotas| quotas.connections);
        (
            if quota == 0 { u64::MAX } else { quota },
            self.0.rate_limiter.user_limits().connections_max,
        )
    }

    /// The namespace's quotas from the local state; `None` if the namespace is not found there.
    fn quotas(&self, context: &Context) -> Option<Quotas> {
        let state = self.shard(context).ok()?.state().read();
        Some(read::namespace(&state, context.namespace()).ok()?.quotas)
    }

    fn charge_request(&self, context: &Context) -> Result<(), (Overload, Duration)> {
        let Principal::User(user) = context.principal() else {
            return Ok(());
        };
        self.0
            .rate_limiter
            .ask(&user.name)
            .map_err(|wait| (Overload::UserRate, wait))
    }

    fn charge_messages(
        &self,
        context: &Context,
        messages: u64,
    ) -> Result<(), (Overload, Duration)> {
        if messages == 0 {
            return Ok(());
        }
        let quota = || Some(self.quotas(context)?.messages_per_second);
        let used = self
            .0
            .rate_limiter
            .publish(context.stored_namespace(), messages, quota);
        used.map_err(|wait| (Overload::NamespaceRate, wait))
    }
}

async fn charge_with_short_wait(
    take: impl Fn() -> Result<(), (Overload, Duration)>,
) -> Result<(), Overload> {
    let begun = Instant::now();
    while let Err((why, wait)) = take() {
        if begun.elapsed() + wait > WAIT_TIMEOUT {
            return Err(why);
        }
        tokio::time::sleep(wait).await;
    }
    Ok(())
}
