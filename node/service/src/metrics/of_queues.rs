//! Collects queue and subscription metrics on the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::command::QueueSettings;
use quorate_machine::limits::PAGE_MAX;
use quorate_machine::read::{self, NamespaceInfo, ReadError, RunCounts, Stat};
use quorate_terms::partitions::{bind, split};
use quorate_terms::workflows::RunState;
use tokio::time::Instant;

use super::samples::Samples;
use super::table as m;
use super::table::Metric;
use crate::access::credentials::Credentials;
use crate::error::{AdmitError, QueryError};
use crate::shards::Shard;
use crate::{Context, Service, Target};

/// How long queue metrics are cached, so that frequent scrapes do not add load to the leader.
const CACHE_TTL: Duration = Duration::from_secs(1);
const LAG_TIMEOUT: Duration = Duration::from_secs(3);

/// A subscription's statistics, with its labels and queue settings.
struct SubscriptionStats {
    labels: [String; 5],
    queue: QueueSettings,
    stat: Stat,
    /// The counts of workflow runs, if the queue is a workflow.
    runs: Option<RunCounts>,
}

/// The statistics accumulated over all namespaces.
#[derive(Default)]
struct Totals {
    queues: u64,
    producers: u64,
    consumers: u64,
    /// The subscriptions with the largest backlogs.
    longest: Vec<SubscriptionStats>,
    others: Others,
    namespaces: Vec<NamespaceInfo>,
}

/// Totals for the subscriptions that get no metric series of their own.
#[derive(Default)]
struct Others {
    count: u64,
    length: u64,
    parked: u64,
}

impl Service {
    pub(super) async fn collect_queue_metrics(
        &self,
        credentials: &Credentials,
        samples: &mut Samples,
    ) -> Result<(), AdmitError> {
        let led: Vec<_> = self
            .all_served()
            .into_iter()
            .filter(|served| served.shard.leads())
            .collect();
        let Some(first) = led.first() else {
            return Ok(());
        };
        let context = self
            .admit_for(credentials, Target::Shard(first.shard.id()))
            .await?;
        let mut last = self.0.gathered.last.lock().await;
        let known = last
            .take()
            .filter(|(at, who, _)| at.elapsed() < CACHE_TTL && who == context.principal());
        let known = match known {
            Some(known) => known,
            None => {
                // A shard that does not answer must not hide the others.
                let contexts = led
                    .into_iter()
                    .map(|it| Context::new(context.principal().clone(), String::new(), Some(it)));
                let gather = async |context| self.gather_queues(&context).await;
                let mut found = Samples::default();
                for gathered in futures::future::join_all(contexts.map(gather)).await {
                    match gathered {
                        Ok(samples) => found.extend(&samples),
                        Err(e) => tracing::debug!("failed to collect queue metrics: {e:?}"),
                    }
                }
                (Instant::now(), context.principal().clone(), found)
            }
        };
        samples.extend(&known.2);
        *last = Some(known);
        Ok(())
    }

    async fn gather_queues(&self, context: &Context) -> Result<Samples, QueryError> {
        let mut found = Totals::default();
        let mut after = String::new();
        loop {
            let (namespaces, more) = self
                .stored_namespaces(context, &after, PAGE_MAX as usize, true)
                .await?;
            for namespace in &namespaces {
                // Ignore errors: a namespace that was deleted meanwhile has no queues.
                let _ = self
                    .gather_namespace(&context.in_namespace(&namespace.name), &mut found)
                    .await;
                found.producers += namespace.producers;
                found.consumers += namespace.consumers;
            }
            after = namespaces.last().map_or(after, |last| last.name.clone());
            found.namespaces.extend(namespaces);
            if !more {
                break;
            }
        }
        found.keep_longest(self.0.gathered.subscriptions_max);
        let shard = context.shard().to_string();
        let (messages, blocked) = context.served()?.transit_totals()?;
        let names = Vec::from_iter(
            found
                .namespaces
                .iter()
                .filter(|it| it.keys > 0)
                .map(|it| it.name.clone()),
        );
        let mut samples = found.to_samples(&shard);
        // A shard that is down must not hold up the scrape.
        let _ = tokio::time::timeout(
            LAG_TIMEOUT,
            self.gather_kafka_lag(context, names, &mut samples),
        )
        .await;
        samples.add(&m::TRANSIT, &[&shard], messages);
        samples.add(&m::TRANSIT_BLOCKED, &[&shard], blocked.as_secs());
        Ok(samples)
    }

    async fn gather_kafka_lag(
        &self,
        context: &Context,
        namespaces: Vec<String>,
        samples: &mut Samples,
    ) {
        let shard = context.shard().to_string();
        let mut left = self.0.gathered.subscriptions_max;
        for name in namespaces {
            let (all, _) = self
                .applied_offsets(&context.in_namespace(&name), "")
                .await
                .unwrap_or_default();
            for topic in all
                .chunk_by(|one, other| (&one.group, &one.topic) == (&other.group, &other.topic))
                .take(left)
            {
                let lag = topic.iter().map(|it| it.lag).sum::<Option<u64>>();
                let labels = [&*shard, &name, &topic[0].group, &topic[0].topic];
                lag.inspect(|lag| samples.add(&m::KAFKA_LAG, &labels, *lag));
                left -= 1;
            }
        }
    }

    /// Collects the statistics of a namespace's queues.
    async fn gather_namespace(
        &self,
        context: &Context,
        found: &mut Totals,
    ) -> Result<(), QueryError> {
        let mut after = String::new();
        let subscriptions_max = self.0.gathered.subscriptions_max;
        let of = context.shard().to_string();
        let shard = self.shard(context)?;
        let (namespace, own) = split(context.namespace());
        let bound = bind(namespace, own.unwrap_or(0));
        let own = own.unwrap_or(0);
        loop {
            let ((queues, more), _) = self.queues(context, &after, 0).await?;
            for queue in &queues {
                // The queue may have been deleted meanwhile.
                for (subscription, stat) in
                    subscription_stats(shard, &bound, &queue.name).unwrap_or_default()
                {
                    let partition = if queue.partitions > 0 {
                        own.to_string()
                    } else {
                        String::new()
                    };
                    let labels = [
                        of.clone(),
                        namespace.to_owned(),
                        queue.name.clone(),
                        subscription,
                        partition,
                    ];
                    let count_runs =
                        || read::run_counts(&shard.state().read(), &bound, &queue.name).ok();
                    found.longest.push(SubscriptionStats {
                        labels,
                        queue: queue.queue,
                        stat,
                        runs: queue.queue.workflow().then(count_runs).flatten(),
                    });
                }
                found.queues += u64::from(own == 0);
                tokio::task::consume_budget().await;
            }
            if found.longest.len() > 2 * subscriptions_max {
                found.keep_longest(subscriptions_max);
            }
            after = queues.last().map_or(after, |last| last.name.clone());
            if !more {
                return Ok(());
            }
        }
    }
}

impl Totals {
    /// Keeps the `subscriptions_max` subscriptions with the largest backlogs, and adds the rest to
    /// the totals in `others`.
    fn keep_longest(&mut self, subscriptions_max: usize) {
        let backlog = |of: &SubscriptionStats| of.stat.length + of.stat.pending_copies;
        self.longest.sort_by(|one, other| {
            backlog(other)
                .cmp(&backlog(one))
                .then_with(|| one.labels.cmp(&other.labels))
        });
        for SubscriptionStats { stat, .. } in self
            .longest
            .drain(subscriptions_max.min(self.longest.len())..)
        {
            self.others.count += 1;
            self.others.length += stat.length;
            self.others.parked += stat.parked;
        }
    }

    fn to_samples(&self, shard: &str) -> Samples {
        let mut samples = Samples::default();
        let of_all = [
            (&m::QUEUES, self.queues),
            (&m::PRODUCER_SESSIONS, self.producers),
            (&m::CONSUMER_SESSIONS, self.consumers),
            (&m::OTHER_SUBSCRIPTIONS, self.others.count),
            (&m::OTHER_LENGTH, self.others.length),
            (&m::OTHER_PARKED, self.others.parked),
        ];
        of_all
            .into_iter()
            .for_each(|(metric, value)| samples.add(metric, &[shard], value));
        for one in &self.namespaces {
            let (name, partition) = one.name.split_once('@').unwrap_or((&one.name, ""));
            let resources = [
                ("keys", one.keys, one.quotas.keys_max()),
                ("kv_bytes", one.kv_bytes, one.quotas.kv_bytes_max()),
                (
                    "idempotency_keys",
                    one.idempotency_keys,
                    one.quotas.idempotency_keys_max(),
                ),
                ("bytes", one.bytes, one.quotas.bytes),
            ];
            for (resource, used, limit) in resources
                .into_iter()
                .filter(|(_, used, limit)| used.min(limit) > &0)
            {
                samples.add(
                    &m::NAMESPACE_USED,
                    &[shard, name, resource, partition],
                    used,
                );
                samples.add(
                    &m::NAMESPACE_LIMIT,
                    &[shard, name, resource, partition],
                    limit,
                );
            }
        }
        self.longest
            .iter()
            .for_each(|sub_stats| sub_stats.add_samples(&mut samples));
        let queues = self.longest.iter().map(|sub_stats| {
            let [shard, namespace, queue, _, partition] = &sub_stats.labels;
            ([shard.as_str(), namespace, queue, partition], sub_stats)
        });
        for (
            labels,
            SubscriptionStats {
                queue, stat, runs, ..
            },
        ) in queues.collect::<BTreeMap<_, _>>()
        {
            runs.inspect(|runs| add_run_samples(labels, runs, &mut samples));
            samples.add(&m::QUEUE_PUBLISHED, &labels, stat.published);
            samples.add(&m::QUEUE_PENDING_COPIES, &labels, stat.pending_copies);
            let limits = [
                (&m::QUEUE_LENGTH_MAX, queue.max_length),
                (&m::QUEUE_MAX, queue.max_bytes),
            ];
            for (metric, limit) in limits.into_iter().filter(|(_, limit)| *limit > 0) {
                samples.add(metric, &labels, limit);
            }
        }
        samples
    }
}

fn add_run_samples(labels: [&str; 4], runs: &RunCounts, samples: &mut Samples) {
    let [shard, namespace, queue, partition] = labels;
    for (state, count) in RunState::ALL.into_iter().zip(runs.by_state) {
        let (metric, value) = match state {
            RunState::Completed => (&m::WORKFLOW_FINISHED, runs.total.completed),
            RunState::Failed => (&m::WORKFLOW_FINISHED, runs.total.failed),
            RunState::Cancelled => (&m::WORKFLOW_FINISHED, runs.total.cancelled),
            _ => (&m::WORKFLOW_RUNS, count),
        };
        samples.add(
            metric,
            &[shard, namespace, queue, state.as_str(), partition],
            value,
        );
    }
    samples.add(&m::WORKFLOW_UNREAD, &labels, runs.unread_signals);
}

fn subscription_stats(
    shard: &Shard,
    namespace: &str,
    queue: &str,
) -> Result<Vec<(String, Stat)>, ReadError> {
    let state = shard.replica.state().read();
    let subscriptions = read::subs(&state, namespace, queue)?.into_iter();
    // Add the full time since the last Raft entry to the message ages. Client reads cap that time,
    // but an alert on message age must also fire while no entries commit.
    let unstamped_ms = shard.time.now_ms().saturating_sub(read::now_ms(&state)?);
    Ok(subscriptions
        .map(|sub| (sub.name, sub.stat.older_by(unstamped_ms)))
        .collect())
}

impl SubscriptionStats {
    fn add_samples(&self, samples: &mut Samples) {
        let stat = &self.stat;
        let values: [(&'static Metric, u64); 16] = [
            (&m::LENGTH, stat.length),
            (&m::QUEUE_READY, stat.ready),
            (&m::LEASED, stat.leased),
            (&m::DELAYED, stat.delayed),
            (&m::RETRYING, stat.retrying),
            (&m::PARKED, stat.parked),
            (&m::HELD, stat.bytes),
            (&m::OLDEST, stat.oldest_age_ms / 1000),
            (&m::CONSUMERS, stat.consumers.into()),
            (&m::ACKNOWLEDGED, stat.counts.acknowledged),
            (&m::FAILED, stat.counts.failed),
            (&m::EXPIRED, stat.counts.expired),
            (&m::DISCARDED, stat.counts.discarded),
            (&m::DROPPED, stat.counts.dropped),
            (&m::FORWARDED, stat.counts.forwarded),
            (&m::NOT_FORWARDED, stat.counts.not_forwarded),
        ];
        let labels = self.labels.each_ref().map(String::as_str);
        values
            .into_iter()
            .for_each(|(metric, value)| samples.add(metric, &labels, value));
    }
}
