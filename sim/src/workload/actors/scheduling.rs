//! A simulated client that creates, updates and deletes cron schedules, each of which publishes a
//! message every second. `check/scheduled.rs` checks that none is published twice.

use quorate_client::QueueSettings;

use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::simple;
use crate::workload::plan::SchedulingPlan;

/// The schedules' target queue. At the end of a run, queues with the `model-` prefix are deleted
/// instead of drained.
const QUEUE: &str = "model-scheduled";
const SCHEDULES_MAX: usize = 3;

pub(super) async fn run(cx: Cx, plan: SchedulingPlan, mut rng: Rng) {
    let mut names: Vec<String> = Vec::new();
    while !cx.is_stopping() {
        match rng.below(10) {
            // Create the queue at a random later time, not at the start. A schedule that falls due
            // before then must wait for its queue.
            0 => drop(
                cx.create_queue_across_partitions(QUEUE, u32::MAX, QueueSettings::default().into())
                    .await,
            ),
            // Never reuse a schedule's name. The new schedule's first due time could equal the old
            // schedule's last, and would look like a duplicate.
            1..=3 if names.len() < SCHEDULES_MAX => {
                names.push(format!("s{}", cx.shared.next_body()));
                drop(simple::put_schedule(&cx, &names[names.len() - 1], QUEUE, "new").await);
            }
            4 | 5 if !names.is_empty() => {
                let name: &String = rng.pick(&names);
                let text = cx.shared.next_body().to_string();
                drop(simple::put_schedule(&cx, name, QUEUE, &text).await);
            }
            6 if !names.is_empty() => {
                let name = names.swap_remove(rng.below(names.len() as u64) as usize);
                drop(simple::delete_schedule(&cx, &name).await);
            }
            7 => drop(simple::purge(&cx, QUEUE).await),
            _ => drop(simple::list_schedules(&cx).await),
        }
        cx.think(&mut rng, plan.every_ms).await;
    }
}
