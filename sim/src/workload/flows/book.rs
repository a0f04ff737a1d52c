//! Records each work item of the workflows and what became of it, and runs these checks:
//!
//! | Check | Holds |
//! |---|---|
//! | `flow-once` | A message is stored in one place, and acknowledged work never returns |
//! | `flow-lost` | Confirmed work finishes |
//! | `flow-phantom` | Refused work never finishes |
//! | `flow-order` | Nothing overtakes a confirmed message of its key |
//! | `flow-progress` | Work between healthy partitions is confirmed and finishes while another is impaired |
//! | `fan-in` | A fan-in continues once, when all its children are done |
//! | `signal` | A wait continues once, and with its event if a signal was confirmed in time |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_client::{Delivery, Error, Reason, partition_of};

use super::{EXTRAS, Note, ORDERS, PARTS};
use crate::history::Answer;
use crate::interpose;
use crate::summary::Counts;
use crate::violation::{Sort, Violation};
use crate::workload::context;
use crate::workload::runs::Ledger;

/// The kind of a work item that the workload submits and tracks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A message published to the journal queue, which is ordered by key.
    Entry {
        key: u64,
    },
    /// A transaction that publishes to the ledger queue.
    Transfer {
        key: Option<u64>,
    },
    /// A message in the orders queue, whose handler publishes to the ledger queue.
    Step {
        key: u64,
        writes: bool,
    },
    FanIn {
        children: u32,
    },
    /// A wait for an event. With `is_long`, it does not time out during the simulation.
    Wait {
        is_long: bool,
    },
}

/// What the client knows of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Unknown,
    Refused,
    /// The request was committed, but its messages had not yet reached their target partitions.
    InTransit,
    ConfirmedAt(Duration),
}

impl Outcome {
    fn of<T>(result: &Result<T, Error>) -> Self {
        match result {
            Ok(_) => Self::ConfirmedAt(interpose::elapsed()),
            Err(error) if error.reason() == Some(&Reason::InTransit) => Self::InTransit,
            Err(error) if matches!(context::classify_error(error), Answer::Unknown(_)) => {
                Self::Unknown
            }
            Err(_) => Self::Refused,
        }
    }

    fn is_committed(self) -> bool {
        matches!(self, Self::InTransit | Self::ConfirmedAt(_))
    }
}

/// Where a message is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place {
    partition: u32,
    position: u64,
}

#[derive(Debug)]
struct Item {
    kind: Kind,
    began: Duration,
    /// The partitions in which the work item starts and ends. `None` means that it may use any.
    route: Option<[u32; 2]>,
    outcome: Outcome,
    /// The outcome of signalling the item's event, once the signal is sent.
    signal: Option<Outcome>,
    /// Where the item's input messages are stored, by fan-in child number. A message is listed once
    /// it has reached a worker.
    inputs: BTreeMap<u32, Place>,
    /// Where the item's final message is stored, once a consumer has received it.
    output: Option<Place>,
    is_acknowledged: bool,
    /// Whether an operator has accepted the loss of data that this item depends on.
    is_void: bool,
}

impl Item {
    /// The name of the check for fan-ins or for waits, if the item is one. Otherwise returns the
    /// name `otherwise`.
    fn check_name(&self, otherwise: &'static str) -> &'static str {
        match self.kind {
            Kind::FanIn { .. } => "fan-in",
            Kind::Wait { .. } => "signal",
            _ => otherwise,
        }
    }

    fn uses_ledger(&self) -> bool {
        matches!(self.kind, Kind::Transfer { .. } | Kind::Step { .. })
    }

    fn touches(&self, partitions: &BTreeSet<u32>) -> bool {
        let is_on_route =
            |route: [u32; 2]| route.iter().any(|partition| partitions.contains(partition));
        !partitions.is_empty() && self.route.is_none_or(is_on_route)
    }
}

/// The records of all work items, and of the operator's changes to their queues.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    items: Vec<Item>,
    violations: Vec<Violation>,
    /// The ledger queue's partition count, or 1 if it is unpartitioned.
    pub(crate) ledger_partitions: u32,
    /// The ledger queue's partitions whose consumers are stalled, by the number of the fault that
    /// stalls each.
    pub(crate) stalled: BTreeMap<usize, u32>,
    /// When the ledger queue was last created. Messages sent before then may have been deleted with
    /// the previous queue.
    pub(crate) ledger_since: Duration,
    /// If set, each fan-in and event must stay within one partition, because the cluster's format
    /// version may be too old to relay them. The value is the queues' partition count.
    pub(crate) local_joins: Option<u32>,
    /// The partitions that are losing data.
    losing: BTreeSet<u32>,
    checked_for_progress: u64,
    /// Whether clients also use durable workflows.
    pub(crate) has_runs: bool,
    pub(crate) runs: Ledger,
}

/// A shared handle to the workflow records. It has a lock because handlers run in their own tasks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Book(Arc<Mutex<Pages>>);

impl Book {
    pub(crate) fn open(&self) -> MutexGuard<'_, Pages> {
        self.0.lock()
    }
}

impl Pages {
    /// Records a new work item, and returns its number.
    pub(super) fn begin(&mut self, kind: Kind, route: Option<[u32; 2]>) -> usize {
        let mut item = Item {
            kind,
            began: interpose::elapsed(),
            route,
            outcome: Outcome::Unknown,
            signal: None,
            inputs: BTreeMap::new(),
            output: None,
            is_acknowledged: false,
            is_void: false,
        };
        item.is_void = item.touches(&self.losing);
        self.items.push(item);
        self.items.len() - 1
    }

    /// The name of a work item's fan-in or event. The item's messages use the same name as their
    /// key.
    pub(super) fn name(&self, item: usize) -> String {
        let is_usable = |name: &String| {
            self.local_joins
                .is_none_or(|count| partition_of(name.as_bytes(), count) == 0)
        };
        (0..)
            .map(|nth| format!("order-{item}-{nth}."))
            .find(is_usable)
            .expect("some name is in partition 0")
    }

    pub(super) fn kind(&self, item: usize) -> Kind {
        self.items[item].kind
    }

    pub(super) fn record_submit_result<T>(&mut self, item: usize, result: &Result<T, Error>) {
        self.items[item].outcome = Outcome::of(result);
        tracing::debug!(target: "history", "{item}: {:?} {:?}", self.items[item], result.as_ref().err());
        self.check_not_refused(item);
    }

    pub(super) fn record_signal_sent(&mut self, item: usize) {
        self.items[item].signal = Some(Outcome::Unknown);
    }

    pub(super) fn record_signal_result<T>(&mut self, item: usize, result: &Result<T, Error>) {
        self.items[item].signal = Some(Outcome::of(result));
    }

    /// Records and checks a delivery to a worker or consumer.
    pub(super) fn record_delivery(&mut self, delivery: &Delivery<Note>) {
        let Note {
            item: number,
            child,
        } = delivery.value;
        let place = Place {
            partition: delivery.partition().unwrap_or(0),
            position: delivery.position,
        };
        tracing::debug!(target: "history", "{number}: child {child} in {} at {place:?}", delivery.queue());
        let item = &mut self.items[number];
        let is_input = [ORDERS, PARTS, EXTRAS].contains(&delivery.queue());
        let first = match is_input {
            true => *item.inputs.entry(child).or_insert(place),
            false => *item.output.get_or_insert(place),
        };
        // A recreated ledger queue may have another partition count, so replace the predicted
        // target partition with the actual one.
        if let Some([source, _]) = item.route
            && !is_input
            && item.uses_ledger()
            && item.began < self.ledger_since
        {
            item.route = Some([source, first.partition]);
            item.is_void |= item.touches(&self.losing);
        }
        if first != place {
            let check = if is_input {
                "flow-once"
            } else {
                item.check_name("flow-once")
            };
            self.record_violation(
                "P5",
                check,
                number,
                format!("is in {} a second time, at {place:?}", delivery.queue()),
            );
        }
        self.check_not_refused(number);
        if !is_input {
            self.check_output(number, delivery);
        }
    }

    /// Records that the acknowledgement of a work item's final message was confirmed.
    pub(super) fn record_ack(&mut self, item: usize) {
        if std::mem::replace(&mut self.items[item].is_acknowledged, true) {
            self.record_violation(
                "P4",
                "flow-once",
                item,
                "was delivered again after it was acknowledged".into(),
            );
        }
    }

    fn check_not_refused(&mut self, number: usize) {
        let item = &self.items[number];
        if item.outcome == Outcome::Refused && (item.output.is_some() || !item.inputs.is_empty()) {
            self.record_violation(
                "P6",
                "flow-phantom",
                number,
                "was delivered although it was refused".into(),
            );
        }
    }

    fn check_output(&mut self, number: usize, delivery: &Delivery<Note>) {
        let item = &self.items[number];
        match item.kind {
            Kind::Entry { .. } => {
                let is_overtaken = |earlier: &Item| {
                    earlier.kind == item.kind
                        && !earlier.is_void
                        && matches!(earlier.outcome, Outcome::ConfirmedAt(at) if at <= item.began)
                        && earlier
                            .output
                            .is_none_or(|place| place.position > delivery.position)
                };
                if let Some(earlier) = self.items[..number].iter().position(is_overtaken) {
                    self.record_violation(
                        "P3",
                        "flow-order",
                        number,
                        format!("overtakes the confirmed item {earlier}"),
                    );
                }
            }
            Kind::FanIn { children } if item.inputs.len() < children as usize => {
                self.record_violation(
                    "P6",
                    "fan-in",
                    number,
                    "continues before all its children have run".into(),
                );
            }
            Kind::Wait { is_long } => {
                let event = delivery.event::<usize>();
                let is_right = match event {
                    Ok(None) => !is_long,
                    Ok(Some(event)) => {
                        event == number && item.signal.is_some_and(|it| it != Outcome::Refused)
                    }
                    Err(_) => false,
                };
                if !is_right {
                    self.record_violation(
                        "P6",
                        "signal",
                        number,
                        format!("continues with the event {event:?}"),
                    );
                }
            }
            _ => {}
        }
    }

    fn record_violation(
        &mut self,
        promise: &'static str,
        check: &'static str,
        number: usize,
        what: String,
    ) {
        if !self.items[number].is_void && self.violations.iter().all(|known| known.check != check) {
            self.violations
                .push(self.violation(Sort::Safety, promise, check, number, &what));
        }
    }

    fn violation(
        &self,
        sort: Sort,
        promise: &'static str,
        check: &'static str,
        number: usize,
        what: &str,
    ) -> Violation {
        let what = format!("item {number} {what}: {:?}", self.items[number]);
        Violation {
            sort,
            promise,
            check,
            what,
            at: interpose::elapsed(),
        }
    }

    /// The violations found while the work items ran.
    pub(crate) fn violations(&self) -> Vec<Violation> {
        [&self.violations, self.runs.violations()].concat()
    }

    fn must_finish(&self, item: &Item) -> bool {
        let has_started = item.outcome.is_committed() || !item.inputs.is_empty();
        let can_finish = match item.kind {
            Kind::Wait { is_long: true } => item.signal.is_some_and(Outcome::is_committed),
            _ => !item.uses_ledger() || item.began >= self.ledger_since,
        };
        has_started && can_finish && !item.is_void
    }

    pub(crate) fn finished_count(&self, before: Duration) -> usize {
        self.items
            .iter()
            .filter(|item| item.began < before && item.output.is_some())
            .count()
            + self.runs.finished_count(before)
    }

    /// Reports unfinished work items that began before `before`, at most one per check.
    pub(crate) fn unfinished_violations(&self, before: Duration) -> Vec<Violation> {
        let mut first = BTreeMap::new();
        for (number, item) in self
            .items
            .iter()
            .enumerate()
            .take_while(|(_, item)| item.began < before)
        {
            if item.output.is_none() && self.must_finish(item) {
                first.entry(item.check_name("flow-lost")).or_insert(number);
            }
        }
        let describe =
            |(check, number)| self.violation(Sort::Safety, "P1", check, number, "never finishes");
        first
            .into_iter()
            .map(describe)
            .chain(self.runs.unfinished_violation(before))
            .collect()
    }

    /// The work items that must make progress: those that began in `period`, use the ledger queue,
    /// avoid the `impaired` partitions and were not refused.
    fn healthy_items(&self, period: &Range<Duration>, impaired: &BTreeSet<u32>) -> Vec<usize> {
        let is_healthy = |item: &Item| {
            period.contains(&item.began)
                && item.uses_ledger()
                && item.outcome != Outcome::Refused
                && !item.touches(impaired)
        };
        (0..self.items.len())
            .filter(|number| is_healthy(&self.items[*number]))
            .collect()
    }

    /// Reports the first unfinished work item and the first unconfirmed one. Ignores items that use
    /// the `impaired` partitions.
    pub(crate) fn progress_violations(
        &mut self,
        period: &Range<Duration>,
        impaired: &BTreeSet<u32>,
    ) -> Vec<Violation> {
        let healthy = self.healthy_items(period, impaired);
        self.checked_for_progress = healthy.len() as u64;
        let first = |state: &str, is_late: fn(&Item) -> bool| {
            let late = Vec::from_iter(
                healthy
                    .iter()
                    .filter(|number| is_late(&self.items[**number])),
            );
            let what = format!(
                "is {state} while partitions {impaired:?} are impaired ({} of {} items on healthy \
                 partitions are affected)",
                late.len(),
                healthy.len()
            );
            late.first().map(|number| {
                self.violation(Sort::Liveness, "P8", "flow-progress", **number, &what)
            })
        };
        let unfinished = first("unfinished", |item| item.output.is_none());
        let unconfirmed = first("unconfirmed", |item| {
            !matches!(item.outcome, Outcome::ConfirmedAt(_))
        });
        unfinished.into_iter().chain(unconfirmed).collect()
    }

    /// Records the ledger queue's new partition count. Unfinished work items may now end in other
    /// partitions.
    pub(crate) fn record_ledger_repartition(&mut self, partitions: u32) {
        self.ledger_partitions = partitions;
        let unfinished = self
            .items
            .iter_mut()
            .filter(|item| item.uses_ledger() && item.output.is_none());
        unfinished.for_each(|item| item.route = None);
    }

    /// Marks these partitions as losing data until [`Pages::end_data_loss`]. Items that use them
    /// may be lost or repeated.
    pub(crate) fn begin_data_loss(&mut self, partitions: BTreeSet<u32>) {
        self.items
            .iter_mut()
            .for_each(|item| item.is_void |= item.touches(&partitions));
        self.losing = partitions;
        self.runs.begin_data_loss();
    }

    pub(crate) fn end_data_loss(&mut self) {
        self.losing.clear();
        self.runs.end_data_loss();
    }

    /// The number of work items that each check examined.
    pub(crate) fn counts_by_check(&self) -> Counts {
        let mut counts = Counts::from([("flow-progress".to_owned(), self.checked_for_progress)]);
        counts.extend(["flow-once", "fan-in", "signal"].map(|check| (check.to_owned(), 0)));
        counts.insert(
            "run-replay".into(),
            self.runs.finished_count(Duration::MAX) as u64,
        );
        for item in self
            .items
            .iter()
            .filter(|item| item.output.is_some() && !item.is_void)
        {
            *counts
                .entry(item.check_name("flow-once").to_owned())
                .or_default() += 1;
        }
        counts
    }
}
