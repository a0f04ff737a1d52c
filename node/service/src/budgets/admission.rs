//! Admission control: applies backpressure and checks disk space before a command is proposed.

use std::sync::Arc;

use quorate_machine::limits::REQUEST_BYTES_MAX;
use quorate_raft::Shortage;
use quorate_simpoint::{Bug, planted};
use quorate_storage::space::{Bound, FreeSpace};
use tokio::sync::{Semaphore, watch};

use crate::error::{CommandError, NoSpace, Overload};
use crate::shards::proposal::{Hold, Permit};

/// Admission limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum bytes of in-flight requests across all streams. The limit applies separately to
    /// publishes and to other commands. The same number of bytes may also wait for admission, and
    /// further requests are rejected.
    pub unanswered_bytes_max: usize,
}

/// Requests of this size or more are admitted only a few at a time. On a slow disk, small requests
/// would otherwise wait long behind them.
const LARGE_REQUEST_BYTES_MIN: usize = 1024 * 1024;
/// The maximum bytes of large requests in flight: two of the maximum size.
const LARGE_IN_FLIGHT_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX;

/// Equal byte budgets for admitted and for waiting requests. Each namespace has a fair share of
/// both.
#[derive(Clone)]
struct Budget {
    admitted: quorate_budget::Budget,
    waiting: quorate_budget::Budget,
}

impl Budget {
    fn new(bytes_max: usize) -> Self {
        let [admitted, waiting] = [bytes_max; 2].map(quorate_budget::Budget::new);
        Self { admitted, waiting }
    }

    /// Reserves a place in the admission queue; fails if the queue is full.
    fn reserve_waiting(
        &self,
        owner: &Arc<str>,
        bytes: usize,
    ) -> Result<quorate_budget::Permit, Overload> {
        self.waiting
            .share(Arc::clone(owner))
            .try_acquire(charged_bytes(bytes))
            .ok_or(Overload::Waiting)
    }

    async fn take(&self, owner: Arc<str>, bytes: usize) -> Hold {
        Hold::new(
            self.admitted
                .share(owner)
                .acquire(charged_bytes(bytes))
                .await,
            bytes,
        )
    }
}

/// The bytes that a request is charged. There is a minimum, because even a tiny request uses some
/// memory.
fn charged_bytes(bytes: usize) -> usize {
    if planted(Bug::AdmissionUnbounded) {
        0
    } else {
        bytes.max(1024)
    }
}

/// Admits publishes and other commands. Clones share the limits.
#[derive(Clone)]
pub struct Admission {
    messages: Budget,
    /// The budget for commands without messages, so that settles never wait behind publishes.
    commands: Budget,
    /// An additional limit for large requests.
    long: Arc<Semaphore>,
    /// Reports when too few of the shard's voters have free disk space.
    voters: Option<watch::Receiver<Option<Shortage>>>,
}

impl Admission {
    /// Creates admission control with these limits.
    pub fn new(limits: &Limits) -> Self {
        Self {
            messages: Budget::new(limits.unanswered_bytes_max),
            commands: Budget::new(limits.unanswered_bytes_max),
            long: Arc::new(Semaphore::new(LARGE_IN_FLIGHT_BYTES_MAX)),
            voters: None,
        }
    }

    /// Reserves `bytes` until the permit is dropped. Waiting for the permit applies backpressure to
    /// producers.
    ///
    /// # Errors
    /// The admission queue is full.
    pub async fn room(&self, owner: &str, bytes: usize) -> Result<Permit, CommandError> {
        self.room_after(owner, bytes, std::future::ready(())).await
    }

    /// Like [`Self::room`], but first awaits `delay`. During the delay, the request holds nothing
    /// that other owners' requests need.
    pub(crate) async fn room_after(
        &self,
        owner: &str,
        bytes: usize,
        delay: impl Future<Output = ()>,
    ) -> Result<Permit, CommandError> {
        let owner = owner.into();
        let _waits = self.messages.reserve_waiting(&owner, bytes)?;
        delay.await;
        // Acquire the large-request permit first, so that a waiting large request holds no budget
        // that a small one needs.
        let long = match u32::try_from(bytes.min(LARGE_IN_FLIGHT_BYTES_MAX)) {
            Ok(long) if bytes >= LARGE_REQUEST_BYTES_MIN && !planted(Bug::AdmissionUnbounded) => {
                self.long.clone().acquire_many_owned(long).await.ok()
            }
            _ => None,
        };
        Ok(Some(self.messages.take(owner, bytes).await.with(long)))
    }

    /// Like [`Self::room`], for a command that carries no messages.
    ///
    /// # Errors
    /// As [`Self::room`].
    pub async fn command_permit(&self, owner: &str, bytes: usize) -> Result<Permit, CommandError> {
        let owner = owner.into();
        let _waits = self.commands.reserve_waiting(&owner, bytes)?;
        Ok(Some(self.commands.take(owner, bytes).await))
    }

    /// Creates the admission control for one shard. It shares this instance's budgets, and rejects
    /// new data while `refusal` reports a shortage.
    #[must_use]
    pub fn of_shard(&self, refusal: watch::Receiver<Option<Shortage>>) -> Self {
        Self {
            long: Arc::new(Semaphore::new(LARGE_IN_FLIGHT_BYTES_MAX)),
            voters: Some(refusal),
            ..self.clone()
        }
    }

    /// Fails while the leader or too many voters lack disk space for new data. In-flight bytes
    /// count as used, plus 25% for page overhead. A leader that is low on disk space hands over
    /// leadership. Until then, the leader may use half of its disk reserve, to avoid rejecting
    /// writes that the next leader would accept.
    pub fn check_space(&self, node: &str, room: FreeSpace) -> Result<(), NoSpace> {
        if let Some(why) = self
            .voters
            .as_ref()
            .and_then(|refusal| refusal.borrow().clone())
        {
            return Err(NoSpace::Voters(why));
        }
        let unanswered = self.messages.admitted.used() as u64;
        let least = match room.bound {
            Bound::Volume => FreeSpace {
                reserve_bytes: room.reserve_bytes / 2,
                ..room
            },
            Bound::Quota => room,
        };
        match least.admits(unanswered + unanswered / 4) {
            true => Ok(()),
            false => Err(NoSpace::Leader {
                node: node.to_owned(),
                room,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft::{Report, Short};
    use quorate_storage::space::Bound;

    use super::*;
    use crate::error::describe::Describe as _;
    use crate::error::reason::Reason;

    #[tokio::test]
    async fn pending_writes_count_as_used_disk_space_when_admitting_requests() {
        let admission = Admission::new(&Limits {
            unanswered_bytes_max: 1 << 20,
        });
        let room = |free_bytes| FreeSpace {
            free_bytes,
            reserve_bytes: 1 << 20,
            bound: Bound::Quota,
            waiting: false,
        };
        let admits = |free_bytes| admission.check_space("n1", room(free_bytes)).is_ok();
        assert!(admits(1 << 20) && !admits((1 << 20) - 1));
        let unanswered = admission.room("shop", 200_000).await;
        assert!(!admits(1_200_000) && admits(1_300_000));
        drop(unanswered);
        assert!(admits(1_200_000));
        let refused = admission
            .check_space("n1", room(12 << 10))
            .expect_err("too little")
            .describe()
            .message;
        assert!(
            refused.contains("n1 has 12 KiB free (reserve: 1024 KiB)"),
            "{refused}"
        );
        // During a leadership transfer, half of the disk's reserve is available.
        let on_disk = |free_bytes| FreeSpace {
            bound: Bound::Volume,
            ..room(free_bytes)
        };
        assert!(admission.check_space("n1", on_disk(1 << 19)).is_ok());
        assert!(admission.check_space("n1", on_disk((1 << 19) - 1)).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn delayed_requests_do_not_block_the_large_ones_of_others() {
        let admission = Admission::new(&Limits {
            unanswered_bytes_max: 256 << 20,
        });
        let delayed = || admission.room_after("shop", REQUEST_BYTES_MAX, std::future::pending());
        tokio::select! {
            biased;
            _ = futures::future::join(delayed(), delayed()) => panic!("they were not delayed"),
            admitted = admission.room("bank", REQUEST_BYTES_MAX) => assert!(admitted.is_ok()),
            () = tokio::time::sleep(std::time::Duration::from_secs(9)) => panic!("it waits"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn large_requests_are_throttled_without_blocking_small_ones() {
        let admission = Admission::new(&Limits {
            unanswered_bytes_max: 256 << 20,
        });
        let waits = async |bytes| {
            tokio::time::timeout(
                std::time::Duration::from_secs(9),
                admission.room("shop", bytes),
            )
            .await
            .is_err()
        };
        let first = admission.room("shop", REQUEST_BYTES_MAX).await;
        let second = admission.room("shop", REQUEST_BYTES_MAX).await;
        assert!(waits(LARGE_REQUEST_BYTES_MIN).await && !waits(LARGE_REQUEST_BYTES_MIN - 1).await);
        drop(first);
        assert!(!waits(REQUEST_BYTES_MAX).await && waits(usize::MAX).await);
        drop(second);
        assert!(
            !waits(usize::MAX).await,
            "whatever is longest gets its turn"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn full_admission_queue_rejects_further_requests() {
        let admission = Admission::new(&Limits {
            unanswered_bytes_max: 1 << 20,
        });
        let half = 3 << 17;
        let all = 1 << 20; // `half` is half of a namespace's share
        let first = admission.room("shop", all).await.expect("it is let in");
        let second = admission.room("shop", half);
        let third = admission.room("shop", half);
        let mut second = Box::pin(second);
        let mut third = Box::pin(third);
        let soon = std::time::Duration::from_secs(9);
        assert!(
            tokio::time::timeout(soon, &mut second).await.is_err(),
            "it waits"
        );
        assert!(
            tokio::time::timeout(soon, &mut third).await.is_err(),
            "it waits"
        );
        let refused = tokio::time::timeout(soon, admission.room("shop", 1))
            .await
            .expect("it does not wait");
        assert_eq!(
            refused.err(),
            Some(CommandError::Overload(Overload::Waiting))
        );
        assert!(
            tokio::time::timeout(soon, admission.room("bank", 1))
                .await
                .is_err(),
            "another may wait"
        );
        assert!(
            admission.command_permit("shop", all).await.is_ok(),
            "settles are counted apart"
        );
        drop(first);
        let let_in = [second.await, third.await];
        assert!(let_in.iter().all(Result::is_ok));
        drop(let_in);
        assert!(
            admission.room("shop", all).await.is_ok(),
            "nothing of it is left"
        );
    }

    #[tokio::test]
    async fn no_space_error_reports_the_voters_that_lack_space() {
        let admission = Admission::new(&Limits {
            unanswered_bytes_max: 1 << 20,
        });
        let room = FreeSpace {
            free_bytes: 9,
            reserve_bytes: 3,
            bound: Bound::Volume,
            waiting: false,
        };
        assert!(admission.check_space("n1", room).is_ok());
        let (sender, refusal) = watch::channel(None);
        let admission = admission.of_shard(refusal);
        assert!(admission.check_space("n1", room).is_ok());
        let report = Report {
            free_bytes: 12 << 20,
            reserve_bytes: 64 << 20,
            ..Report::default()
        };
        let nodes = vec![Short {
            name: "n2".into(),
            report,
        }];
        sender.send_replace(Some(Shortage { nodes, voters: 3 }));
        let description = admission
            .check_space("n1", room)
            .expect_err("a refusal")
            .describe();
        assert_eq!(
            (description.reason, description.reason.retry()),
            (Reason::NoSpace, true)
        );
        assert!(
            description.message.contains("n2 has 12 MiB free"),
            "{}",
            description.message
        );
        let facts = [
            ("nodes", "n2"),
            ("free_bytes", "12582912"),
            ("reserve_bytes", "67108864"),
        ];
        assert_eq!(
            description.details,
            facts.map(|(name, value)| (name, value.to_owned()))
        );
        sender.send_replace(None);
        assert!(admission.check_space("n1", room).is_ok());
    }
}
