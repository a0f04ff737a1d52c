//! Runs the simulation until a condition holds, and reports a violation if that takes too long.

use std::time::Duration;

use super::{Run, Stop, settled};
use crate::violation::{Sort, Violation};
use crate::workload::flows;

/// Once the faults are healed, every node that can recover must serve requests within this time.
const CONVERGE_MAX: Duration = Duration::from_secs(30);
/// Deadline for all nodes to have applied the same entries, once the queues are drained.
const SETTLE_MAX: Duration = Duration::from_secs(20);
/// Replaces `SETTLE_MAX` if there are data shards, whose replicas may have to be replaced first.
const SHARDS_SETTLE_MAX: Duration = Duration::from_secs(90);
/// Deadline for the operator's jobs when no fault is active.
const OPERATOR_MAX: Duration = Duration::from_secs(60);
/// While workflows remain unfinished, at least one of them must finish in each period of this
/// length.
const FLOW_MAX: Duration = Duration::from_secs(20);
/// How often to evaluate wait conditions that are expensive to compute.
const EVALUATE_EVERY: Duration = Duration::from_millis(100);

impl Run {
    pub(super) fn await_setup(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<(), Stop> {
        let mut has_paused_hooks = false;
        while !is_done(self) {
            if self.world.elapsed() >= OPERATOR_MAX {
                return Err(self.timed_out("setup", "the layout is not ready".into()));
            }
            // Turn off the `buggify` hooks if setup is slow. Hooks may drop most responses, and
            // then a request that spans several log entries rarely completes.
            if self.world.elapsed() >= OPERATOR_MAX / 2 {
                has_paused_hooks |= self.points.enable_hooks(false);
            }
            self.step()?;
        }
        if has_paused_hooks {
            self.points.enable_hooks(true);
        }
        Ok(())
    }

    pub(super) fn convergence_timeout(&self) -> Duration {
        if self.plan.layout.is_sharded() {
            SHARDS_SETTLE_MAX
        } else {
            SETTLE_MAX
        }
    }

    pub(super) fn await_nodes(&mut self) -> Result<(), Stop> {
        self.run_until(
            CONVERGE_MAX,
            "recovery",
            "every recoverable node is serving",
            Self::are_nodes_running,
        )
    }

    pub(super) fn await_operator(&mut self) -> Result<(), Stop> {
        self.run_until(
            OPERATOR_MAX,
            "operator",
            "the operator's calls succeed",
            |run| run.operator.is_idle(),
        )
    }

    /// Waits until the nodes are running and the membership of every shard has settled.
    pub(super) fn await_members(&mut self) -> Result<(), Stop> {
        let whole = "every running replica is a voter and no membership change is in progress";
        let has_members =
            |run: &Self| run.are_nodes_running() && settled::has_settled_membership(&run.world);
        self.run_until(self.convergence_timeout(), "members", whole, has_members)
    }

    /// Waits until the workflows that have already begun are finished.
    pub(super) fn await_started_workflows(&mut self) -> Result<(), Stop> {
        let now = self.world.elapsed();
        loop {
            let finished = self.book.open().finished_count(now);
            self.until_no_violations(FLOW_MAX, |run| {
                let pages = run.book.open();
                if pages.finished_count(now) > finished {
                    Vec::new()
                } else {
                    pages.unfinished_violations(now)
                }
            })?;
            if self.book.open().unfinished_violations(now).is_empty() {
                return Ok(());
            }
        }
    }

    pub(super) fn await_relayed_messages(&mut self) -> Result<(), Stop> {
        self.until_no_violations(SETTLE_MAX, |run| {
            let stuck = settled::pending_outboxes(&run.world, flows::is_flow_queue)
                .into_iter()
                .take(1);
            stuck
                .map(|outbox| {
                    run.liveness_violation("in-transit", format!("{outbox:?} is never relayed"))
                })
                .collect()
        })
    }

    /// Runs until a condition holds. Reports a liveness violation on timeout.
    pub(super) fn run_until(
        &mut self,
        most: Duration,
        check: &'static str,
        what: &str,
        is_true: impl Fn(&Self) -> bool,
    ) -> Result<(), Stop> {
        let end = self.world.elapsed() + most;
        while !is_true(self) {
            if self.world.elapsed() >= end {
                return Err(self.timed_out(
                    check,
                    format!("timed out after {} s waiting until {what}", most.as_secs()),
                ));
            }
            self.step_all()?;
        }
        Ok(())
    }

    /// Runs until the callback `overdue` returns no violations. On timeout, reports the violations
    /// that it still returns.
    pub(super) fn until_no_violations(
        &mut self,
        most: Duration,
        overdue: impl Fn(&Self) -> Vec<Violation>,
    ) -> Result<(), Stop> {
        let end = self.world.elapsed() + most;
        loop {
            let mut found = overdue(self);
            if found.is_empty() {
                return Ok(());
            }
            if self.world.elapsed() >= end {
                self.late.append(&mut found);
                return Err(Stop::Violated);
            }
            self.run_for(EVALUATE_EVERY)?;
        }
    }

    fn timed_out(&mut self, check: &'static str, what: String) -> Stop {
        self.late.append(&mut self.faults.violations(&self.world));
        self.late.push(self.liveness_violation(check, what));
        Stop::Violated
    }

    fn liveness_violation(&self, check: &'static str, what: String) -> Violation {
        let what = format!("{what}; {}", settled::describe_nodes(&self.world));
        Violation {
            sort: Sort::Liveness,
            promise: "P8",
            check,
            what,
            at: self.world.elapsed(),
        }
    }
}
