//! Makes a job's transaction commit only while the job's lease is held, even if the handler commits
//! the transaction itself.

use quorate_proto::v1;
use quorate_proto::v1::require::Condition;
use quorate_terms::limits::TRANSACTION_PARTS_MAX;

use super::Transaction;
use crate::consumer::{Delivery, PendingAck};
use crate::error::{Error, Reason, Refusal, Unmet};

/// The lease of a job. It does not keep the message in memory.
#[derive(Clone)]
pub(crate) struct JobLease {
    lease: PendingAck,
    position: u64,
    partition: Option<u32>,
}

impl JobLease {
    /// The delivery's lease; `None` if it has none, because it was auto-acknowledged or is a mock.
    pub(crate) fn of<T>(delivery: &Delivery<T>) -> Option<Self> {
        delivery.renewal().map(|_| Self {
            lease: delivery.pending_ack(),
            position: delivery.position,
            partition: delivery.partition(),
        })
    }
}

impl<T> Delivery<T> {
    /// Whether a transaction has acknowledged this delivery.
    #[doc(hidden)]
    pub fn is_committed(&self) -> bool {
        self.pending_ack().is_committed()
    }
}

impl Transaction {
    /// Makes the commit require this job's lease, like
    /// [`Job::transaction`](crate::Job::transaction).
    #[doc(hidden)]
    pub fn of_job<T>(mut self, job: &Delivery<T>) -> Self {
        self.jobs.extend(JobLease::of(job));
        self
    }

    /// Like [`Transaction::try_commit`], but requires its jobs to still hold their leases.
    pub(crate) async fn commit_for_jobs(&mut self) -> Result<v1::TransactResponse, Error> {
        let mut jobs = std::mem::take(&mut self.jobs);
        // Do not require leases that the handler acknowledged itself, earlier or in this
        // transaction.
        jobs.retain(|job| !job.lease.is_committed() && !self.acks_job(job));
        if jobs.is_empty() {
            self.try_commit().await
        } else {
            Box::pin(self.commit_checking_leases(jobs)).await
        }
    }

    async fn commit_checking_leases(
        &mut self,
        jobs: Vec<JobLease>,
    ) -> Result<v1::TransactResponse, Error> {
        self.forgotten = None;
        let required = self.parts.require.len();
        if required + jobs.len() + self.parts.joins.len() <= TRANSACTION_PARTS_MAX {
            let core = self.core.clone();
            let leases = self.leases.clone();
            match self.commit_requiring_leases(&jobs).await {
                Err(error) if needs_another_partition(&error) => {}
                done => return done,
            }
            self.parts.require.truncate(required);
            self.parts.namespace = core.calls.namespace();
            self.core = core;
            self.leases = leases;
        }
        // The lease checks and this transaction cannot share a log entry, so check the leases just
        // before the commit.
        for some in jobs.chunks(TRANSACTION_PARTS_MAX) {
            Transaction::new(self.core.unbound())
                .commit_requiring_leases(some)
                .await?;
        }
        self.try_commit().await
    }

    async fn commit_requiring_leases(
        &mut self,
        jobs: &[JobLease],
    ) -> Result<v1::TransactResponse, Error> {
        // Add the lease requirements last, so that the application's requirements keep their
        // indexes.
        let first = self.parts.require.len();
        for job in jobs {
            let place = job.lease.place();
            let held = v1::RequireHeld {
                queue: place.queue.clone(),
                subscription: place.subscription.clone(),
                first_position: job.position,
                count: 1,
                first_token: job.lease.token(),
            };
            self.parts.require.push(v1::Require {
                condition: Some(Condition::Held(held)),
            });
            self.leases.add_in_partition(job.partition);
        }
        self.try_commit().await.map_err(|error| match error {
            Error::Refused(Refusal {
                unmet: Some(Unmet::Require { nth, .. }),
                ..
            }) if (first..first + jobs.len()).contains(&nth) => Error::StaleLease {
                position: jobs[nth - first].position,
            },
            error => error,
        })
    }

    fn acks_job(&self, job: &JobLease) -> bool {
        self.acks.iter().any(|ack| ack.is_same_lease(&job.lease))
    }
}

fn needs_another_partition(error: &Error) -> bool {
    let Error::Refused(refusal) = error else {
        return false;
    };
    matches!(
        refusal.reason,
        Reason::CrossPartition | Reason::PartitionRequired
    )
}
