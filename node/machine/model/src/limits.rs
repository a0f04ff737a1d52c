//! Rate and concurrency limits in the reference model. For each message, the model counts the
//! current leases again instead of keeping a running total.

use quorate_machine::command::{Order, SetSubOptions, SubOptions};
use quorate_machine::limits::{
    NAME_BYTES_MAX, RATE_MAX, RATE_PERIOD_MS_MAX, STATUS_SUBSCRIPTIONS_MAX, TTL_MS_MAX,
};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_machine::work::{Step, WHOLE_SUBSCRIPTION, number_of_tenant};

use crate::fields::require;
use crate::naive::{At, Naive, Sub};

const NS: u128 = 1_000_000;

pub(crate) fn validate(one: &SubOptions) -> Result<(), Refusal> {
    require(one.keep_status_ms <= TTL_MS_MAX, "keep_status_ms")?;
    require(one.rate <= RATE_MAX, "rate")?;
    require(one.rate_period_ms <= RATE_PERIOD_MS_MAX, "rate_period_ms")?;
    require(one.burst <= RATE_MAX, "burst")?;
    require(one.limit_per.len() <= NAME_BYTES_MAX, "limit_per")?;
    require(one.rate > 0 || one.rate_period_ms == 0, "rate_period_ms")?;
    require(one.rate > 0 || one.burst == 0, "burst")?;
    require(
        one.rate > 0 || one.max_concurrency > 0 || one.limit_per.is_empty(),
        "limit_per",
    )
}

impl Sub {
    /// Whether the subscription has a rate or concurrency limit.
    pub fn is_limited(&self) -> bool {
        self.options.rate > 0 || self.options.max_concurrency > 0
    }

    fn tenant_of(&self, position: u64) -> u64 {
        let name = &self.options.limit_per;
        let found = self
            .row(position)
            .headers
            .iter()
            .find(|header| header.name == *name);
        if name.is_empty() {
            WHOLE_SUBSCRIPTION
        } else {
            number_of_tenant(name, found.map_or(&[], |it| &it.value))
        }
    }

    /// Whether the rate and concurrency limits allow a delivery of the message at `position`.
    pub(crate) fn limits_allow(&self, position: u64) -> bool {
        let tenant = self.tenant_of(position);
        let limit = self.options.max_concurrency as usize;
        let leased = self
            .open()
            .filter(|row| matches!(row.at, At::Leased { .. }));
        let leased = leased
            .filter(|row| tenant == WHOLE_SUBSCRIPTION || row.tenant == tenant)
            .count();
        (limit == 0 || leased < limit)
            && self
                .buckets
                .get(&tenant)
                .is_none_or(|(_, empty)| empty.is_none())
    }

    /// Counts a delivery against the subscription's rate and concurrency limits.
    pub(crate) fn count_delivery(&mut self, position: u64, now_ms: u64) {
        let tenant = self.tenant_of(position);
        self.row_mut(position).tenant = tenant;
        let SubOptions {
            rate,
            rate_period_ms,
            burst,
            ..
        } = self.options;
        if rate == 0 {
            return;
        }
        let interval = (u128::from(rate_period_ms) * NS).div_ceil(rate.into());
        let now = u128::from(now_ms) * NS;
        let slack = interval * u128::from(burst - 1);
        let (full_at, empty_until) = self.buckets.entry(tenant).or_default();
        *full_at = now.max(*full_at) + interval;
        if *full_at > now + slack {
            let earliest_ms = now_ms + 10.min((slack / NS / 2) as u64);
            *empty_until = Some(earliest_ms.max((*full_at - slack).div_ceil(NS) as u64));
        }
    }
}

impl Naive {
    pub(crate) fn set_sub_options(&mut self, command: &SetSubOptions) -> Outcome {
        let keeping = self
            .queue(&command.namespace, &command.queue)?
            .subs
            .values();
        let keeping = keeping.filter(|sub| sub.options.keep_status_ms > 0).count();
        let sub = self
            .queue(&command.namespace, &command.queue)?
            .sub(&command.name)?;
        let new = command.options.clone().resolved();
        require(
            sub.order() != Order::Total || new.limit_per.is_empty(),
            "limit_per",
        )?;
        if new.keep_status_ms == 0 {
            sub.statuses.clear();
        } else if sub.options.keep_status_ms == 0 && keeping == STATUS_SUBSCRIPTIONS_MAX {
            return Err(Refusal::LimitReached {
                what: "subscriptions of a queue that keep statuses",
                limit: keeping as u64,
            });
        }
        sub.options.keep_status_ms = new.keep_status_ms;
        if sub.options != new {
            sub.buckets.clear();
            sub.had_limits = true;
        }
        let has_options = new != SubOptions::default();
        sub.options = new;
        self.had_options |= has_options;
        Ok(Reply::Done)
    }

    /// Refills the rate limit's token buckets that are empty and due for a refill. If the real
    /// state machine reported a `step`, refills only the bucket that the step names.
    pub(crate) fn refill_token_buckets(&mut self, step: Option<Step>) {
        for sub in self
            .queues
            .values_mut()
            .flat_map(|queue| queue.subs.values_mut())
        {
            for (tenant, (_, empty_until)) in &mut sub.buckets {
                let is_named = step
                    .is_none_or(|it| (it.queue, it.sub, it.first) == (sub.queue, sub.id, *tenant));
                empty_until.take_if(|until_ms| is_named && *until_ms <= self.now_ms);
            }
        }
    }
}
