//! Sums the partitions' histories of message rates.

use futures::StreamExt as _;
use quorate_machine::reply::Refusal;

use super::stats::rounded;
use super::{AskError, IfUnavailable, Question};
use crate::Context;
use crate::error::QueryError;
use crate::rates::{Point, Span};

impl<E: AskError> Question<(), Vec<Point>, E> {
    /// Like [`Service::rate_history`](crate::Service::rate_history), but over all partitions.
    ///
    /// # Errors
    /// Partition 0 failed, or another one refused the request.
    pub async fn sum_history(
        &self,
        context: &Context,
        source: Option<(&str, &str)>,
        span: Span,
    ) -> Result<Vec<Point>, E> {
        let service = &self.service;
        let (mut points, partitions) = match service.rate_history(context, source, span).await {
            Err(QueryError::Refused(Refusal::PartitionRequired { partitions, .. })) => {
                (self.ask(0, ()).await?, partitions)
            }
            Err(error) => return Err(error.into()),
            Ok(points) if source.is_some() => return Ok(points),
            Ok(points) => {
                let queues = service.partitioned_queues(context, "", None).await?;
                (points, queues.into_values().max().unwrap_or(0))
            }
        };
        let distance_max_ms = match span {
            Span::Minutes => 4_000,
            Span::Hours => 120_000,
        };
        let mut answers = self.ask_each(1..partitions, ());
        while let Some((_, answer)) = answers.next().await {
            let others = IfUnavailable::Skip
                .skip_or_fail(answer)?
                .unwrap_or_default();
            for point in &mut points {
                add_nearest(point, &others, distance_max_ms);
            }
        }
        Ok(points)
    }
}

/// Finds the sample in `others` that is nearest in time to `point`, and adds its values to `point`.
/// The times rarely match exactly, because each shard's leader samples on its own schedule.
fn add_nearest(point: &mut Point, others: &[Point], distance_max_ms: u64) {
    let distance = |other: &&Point| other.time_ms.abs_diff(point.time_ms);
    let later = others.partition_point(|other| other.time_ms < point.time_ms);
    let around = others.iter().skip(later.saturating_sub(1)).take(2);
    let nearest = around.min_by_key(distance);
    let Some(other) = nearest.filter(|other| distance(other) <= distance_max_ms) else {
        point.is_partial = true;
        return;
    };
    // Round before adding, so that the sum does not depend on which node leads. Rates from other
    // nodes arrive already rounded.
    let add = |sum: &mut f64, rate| *sum = rounded(*sum) + rounded(rate);
    add(&mut point.rates.published, other.rates.published);
    add(&mut point.rates.acknowledged, other.rates.acknowledged);
    add(&mut point.rates.failed, other.rates.failed);
    point.length += other.length;
    point.parked += other.parked;
    point.is_partial |= other.is_partial;
}
