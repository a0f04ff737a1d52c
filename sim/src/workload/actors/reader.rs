//! A simulated client that sends read-only requests for both existing and nonexistent queues.

use std::collections::BTreeMap;

use quorate_client::QueueStat;

use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::{peek, simple};
use crate::workload::plan::ReaderPlan;

pub(super) async fn run(cx: Cx, plan: ReaderPlan, mut rng: Rng) {
    let mut names: Vec<String> = cx
        .shared
        .plan
        .queues
        .iter()
        .map(|queue| queue.name.clone())
        .collect();
    let mut seen: BTreeMap<String, QueueStat> = BTreeMap::new();
    while !cx.is_stopping() {
        let queue = match rng.percent(3) {
            true => "not-there".to_owned(),
            false => rng.pick(&names).clone(),
        };
        // The history records all results. Keep only those that later calls build on.
        match rng.below(20) {
            0..=7 => {
                if let Ok(stat) = simple::stat(&cx, &queue).await {
                    seen.insert(queue, stat);
                }
            }
            8..=13 => {
                let what = peek::sample(&mut rng, seen.get(&queue));
                let _ = peek::call(&cx, &queue, what).await;
            }
            14 | 15 => {
                let _ = simple::show_queue(&cx, &queue).await;
            }
            16 => {
                let _ = simple::members(&cx).await;
            }
            17 => {
                let _ = simple::status(&cx).await;
            }
            _ => {
                if let Ok(queues) = simple::list_queues(&cx).await
                    && !queues.is_empty()
                {
                    names = queues.into_iter().map(|queue| queue.name).collect();
                }
            }
        }
        cx.think(&mut rng, plan.every_ms).await;
    }
}
