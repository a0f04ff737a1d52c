//! Command-line options for a subscription's rate and concurrency limits and its status retention.

use std::time::Duration;

use quorate_client::{Client, DeliveryOrder, SubscriptionOptions};
use serde_json::{Map, Value};

use crate::Failure;
use crate::units::{duration, ms};

#[derive(clap::Args, Default, PartialEq)]
pub(crate) struct LimitFlags {
    /// Keep the status and result of each finished message with an id for this long. 0 keeps none
    /// [default: 0].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    keep_status: Option<Duration>,
    /// Rate limit across all consumers, such as 50 (per second), 100/1m or 5000/1d. 0 means no
    /// limit [default: 0].
    #[arg(long, value_name = "N[/PERIOD]", value_parser = parse_rate)]
    rate: Option<(u32, Duration)>,
    /// Deliveries that --rate allows at once after an idle time [default: 100ms worth, at least 1].
    #[arg(long, value_name = "N")]
    burst: Option<u32>,
    /// Maximum in-flight messages across all consumers. 0 means no limit [default: 0].
    #[arg(long, value_name = "N")]
    max_concurrency: Option<u32>,
    /// Apply --rate and --max-concurrency per value of this header, such as a tenant. Empty means
    /// the whole subscription.
    #[arg(long, value_name = "HEADER")]
    limit_per: Option<String>,
}

fn parse_rate(text: &str) -> Result<(u32, Duration), String> {
    let (count, period) = text.split_once('/').unwrap_or((text, "1s"));
    let period = duration(period)
        .or_else(|_| duration(&format!("1{period}")))
        .ok()
        .filter(|it| !it.is_zero());
    match (count.parse(), period) {
        (Ok(0), _) => Ok((0, Duration::ZERO)),
        (Ok(count), Some(period)) => Ok((count, period)),
        _ => Err(format!(
            "a rate is a number with an optional period, such as 50 or 100/1m; {text:?} is not"
        )),
    }
}

impl LimitFlags {
    pub(crate) fn is_given(&self) -> bool {
        *self != Self::default()
    }

    /// Validates the limits early. Otherwise the subscription would be created, and only setting
    /// its limits would fail.
    pub(crate) fn check(&self, order: DeliveryOrder) -> Result<(), Failure> {
        let valid = self
            .with_overrides(SubscriptionOptions::default())
            .validate(order);
        valid.map_err(|error| {
            Failure::usage(error.to_string().replace('_', "-"), "correct the options")
        })
    }

    /// Whether these options limit deliveries across all consumers.
    pub(crate) fn has_delivery_limits(&self) -> bool {
        self.rate.is_some_and(|(rate, _)| rate > 0)
            || self.max_concurrency.is_some_and(|limit| limit > 0)
    }

    /// Rejects rate and concurrency limits, which a partitioned queue cannot have.
    pub(crate) fn check_partitioned(&self) -> Result<(), Failure> {
        if !self.has_delivery_limits() {
            return Ok(());
        }
        Err(Failure::usage(
            "a partitioned queue cannot have --rate or --max-concurrency: each partition would count alone",
            "omit them, or use a queue without partitions",
        ))
    }

    fn with_overrides(&self, mut options: SubscriptionOptions) -> SubscriptionOptions {
        if let Some((rate, period)) = self.rate {
            options = options.rate(rate, period).burst(0);
        }
        options.keep_status = self.keep_status.unwrap_or(options.keep_status);
        options.burst = self.burst.unwrap_or(options.burst);
        options.max_concurrency = self.max_concurrency.unwrap_or(options.max_concurrency);
        if options.rate == 0 && options.max_concurrency == 0 {
            options.limit_per.clear();
        }
        options.limit_per = self.limit_per.clone().unwrap_or(options.limit_per);
        options
    }

    /// Changes the given options and keeps the others. Returns whether anything changed.
    pub(crate) async fn apply(
        &self,
        client: &Client,
        queue: &str,
        name: &str,
    ) -> Result<bool, Failure> {
        if !self.is_given() {
            return Ok(false);
        }
        let subs = client.subscriptions(queue);
        let before = subs.options().await?.remove(name).unwrap_or_default();
        let set = subs
            .set_options(name, &self.with_overrides(before.clone()))
            .await;
        set.map_err(|error| {
            Failure::from(error).about(&format!("the limits of {queue}/{name} were not set"))
        })?;
        Ok(subs.options().await?.remove(name) != Some(before))
    }
}

/// Fetches a subscription's limits and status retention as JSON, omitting those that are not set.
pub(crate) async fn fetch_as_json(
    client: &Client,
    queue: &str,
    name: &str,
) -> Result<Map<String, Value>, Failure> {
    let SubscriptionOptions {
        keep_status,
        rate,
        rate_period,
        burst,
        max_concurrency,
        limit_per,
        ..
    } = client
        .subscriptions(queue)
        .options()
        .await?
        .remove(name)
        .unwrap_or_default();
    let all: [(&str, Value); 6] = [
        ("keep_status_ms", ms(keep_status).into()),
        ("rate", rate.into()),
        ("rate_period_ms", ms(rate_period).into()),
        ("burst", burst.into()),
        ("max_concurrency", max_concurrency.into()),
        ("limit_per", limit_per.into()),
    ];
    let set = all
        .into_iter()
        .filter(|(_, value)| *value != 0 && *value != "");
    Ok(set.map(|(name, value)| (name.into(), value)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_without_a_period_is_parsed_as_per_second() {
        let per = |count, seconds| Ok((count, Duration::from_secs(seconds)));
        assert_eq!(
            ["50", "100/m", "3/10s", "0/1h"].map(parse_rate),
            [per(50, 1), per(100, 60), per(3, 10), per(0, 0)]
        );
        assert!(
            ["", "1.5", "5/0", "5/week s"]
                .map(parse_rate)
                .iter()
                .all(Result::is_err)
        );
    }
}
