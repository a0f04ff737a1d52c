//! The context in which a simulated client makes and records its calls: its identity, its
//! connection to the cluster, and the state that it shares with other clients.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use quorate_client::{Client, Error, NewQueue, Reason};
use tokio::time::{sleep, timeout};

use super::flows::Book;
use super::outbox::Outbox;
use super::peekable_random::PeekableRandom;
use super::plan::{Quiet, WorkloadPlan};
use super::site::Site;
use crate::history::{Answer, Call, History, OpId, What, Who};
use crate::interpose;
use crate::seed::Rng;

/// The longest that an actor sleeps before checking whether the workload is stopping.
pub(crate) const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// An exclusive upper bound on the number of actors on one host.
const ACTORS_MAX: u32 = 100;

/// The state that all actors share. It outlives client processes.
pub(crate) struct WorkloadState {
    pub(crate) plan: WorkloadPlan,
    pub(crate) history: Rc<History>,
    pub(crate) book: Book,
    /// Each actor's producer state that survives a crash.
    pub(crate) outboxes: Vec<Rc<RefCell<Outbox>>>,
    stopping: Cell<bool>,
    drained: Cell<bool>,
    last_body: Cell<u64>,
    hung: Cell<u64>,
    /// Hosts whose actors have all ended.
    ended: RefCell<BTreeSet<usize>>,
}

impl WorkloadState {
    pub(crate) fn new(plan: WorkloadPlan, history: &Rc<History>) -> Rc<Self> {
        let outboxes = plan.actors.iter().map(|_| Rc::default()).collect();
        Rc::new(WorkloadState {
            plan,
            history: Rc::clone(history),
            book: Book::default(),
            outboxes,
            stopping: Cell::new(false),
            drained: Cell::new(false),
            last_body: Cell::new(0),
            hung: Cell::new(0),
            ended: RefCell::default(),
        })
    }

    /// Whether the actors should stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.get()
    }

    pub(crate) fn stop(&self) {
        self.stopping.set(true);
    }

    /// Whether every queue was seen empty.
    pub(crate) fn is_drained(&self) -> bool {
        self.drained.get()
    }

    pub(crate) fn set_drained(&self) {
        self.drained.set(true);
    }

    /// Returns a unique body number.
    pub(crate) fn next_body(&self) -> u64 {
        self.last_body.set(self.last_body.get() + 1);
        self.last_body.get()
    }

    /// The number of calls that outlasted the client's own timeouts.
    pub(crate) fn hung_call_count(&self) -> u64 {
        self.hung.get()
    }

    pub(crate) fn record_hung_call(&self) {
        self.hung.set(self.hung.get() + 1);
    }

    pub(crate) fn set_ended(&self, host: usize, ended: bool) {
        let mut hosts = self.ended.borrow_mut();
        let _ = if ended {
            hosts.insert(host)
        } else {
            hosts.remove(&host)
        };
    }

    pub(crate) fn has_ended(&self, host: usize) -> bool {
        self.ended.borrow().contains(&host)
    }
}

/// An actor's context. Each restart creates a new one.
#[derive(Clone)]
pub(crate) struct Cx {
    pub(crate) who: Who,
    pub(crate) shared: Rc<WorkloadState>,
    pub(crate) site: Site,
    /// A client for the actor's namespace or partition.
    pub(crate) client: Client,
    /// A client for the namespace `default`.
    pub(crate) root: Client,
    /// A client of a restricted user, for the actor that tests permissions.
    pub(crate) guest: Option<Client>,
    /// The client's random source.
    pub(crate) random: PeekableRandom,
    pub(crate) quiet: Option<Quiet>,
}

impl Cx {
    /// Returns this actor's context for another namespace or partition. The actor gets a separate
    /// identity there, because each namespace's or partition's history is checked separately.
    pub(crate) fn at(&self, site: Site) -> Self {
        let namespace = self
            .shared
            .plan
            .layout
            .namespaces
            .iter()
            .position(|name| *name == site.namespace);
        let namespace = namespace
            .filter(|_| site.namespace != "default")
            .map_or(0, |nth| nth as u32 + 1);
        let number = namespace * 10 + site.partition.unwrap_or(0);
        let who = Who {
            actor: self.who.actor % ACTORS_MAX + number * ACTORS_MAX,
            ..self.who
        };
        self.shared.history.record_site(who, &site.to_string());
        let client = match site.partition {
            _ if site.namespace != self.site.namespace => site.client(self.root.clone()),
            Some(partition) => self.client.partition(partition),
            None => self.client.unbound(),
        };
        Self {
            who,
            site,
            client,
            ..self.clone()
        }
    }

    /// Returns this actor's context, narrowed to one partition if the namespace is partitioned. A
    /// read then reflects a single log index.
    pub(crate) fn for_consistent_reads(&self) -> Self {
        self.at(self.shared.plan.single_partition_site(self.site))
    }

    /// Creates a queue with as many partitions as the namespace has, up to the limit `most`. Only
    /// the log replay checks this call.
    pub(crate) async fn create_queue_across_partitions(
        &self,
        name: &str,
        most: u32,
        new: NewQueue,
    ) -> Result<(), Answer> {
        let NewQueue {
            settings,
            default_subscription,
        } = new;
        let partitions = self.shared.plan.layout.partitions.min(most);
        let queues = self.client.unbound().queues();
        let work = queues.create_partitioned(name, partitions, 0, default_subscription, settings);
        Box::pin(self.management_call(name, "create_queue", work)).await
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.shared.is_stopping()
    }

    /// Records the start of a call.
    pub(crate) fn invoke(&self, call: Call) -> OpId {
        self.shared.history.invoke(self.who, call)
    }

    /// Records the end of a call.
    pub(crate) fn complete(&self, op: OpId, answer: Answer) {
        self.shared.history.complete(self.who, op, answer);
    }

    pub(crate) fn record_event(&self, what: What) {
        self.shared.history.saw(self.who, what);
    }

    /// Makes a call and records its start and end. Returns its value, or the recorded answer on
    /// failure.
    pub(crate) async fn call<T>(
        &self,
        call: Call,
        work: impl Future<Output = Result<T, Error>>,
        answer: impl FnOnce(&T) -> Answer,
    ) -> Result<T, Answer> {
        let op = self.invoke(call);
        let result = self.with_hang_timeout(work).await;
        self.complete(op, result.as_ref().map_or_else(Clone::clone, answer));
        result
    }

    /// Makes a call that only the log replay checks.
    pub(crate) async fn management_call<T>(
        &self,
        queue: &str,
        verb: &'static str,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<(), Answer> {
        let call = Call::Manage {
            queue: queue.to_owned(),
            verb,
        };
        self.call(call, work, |_| Answer::Done).await.map(drop)
    }

    /// Awaits a client call. The client has its own timeouts; a longer one here catches calls that
    /// hang anyway.
    pub(crate) async fn with_hang_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Answer> {
        match within_running_time(self.client.timeout() * 4 + Duration::from_secs(10), work).await {
            Some(result) => result.map_err(|error| classify_error(&error)),
            None => {
                self.shared.history.note(format!(
                    "{:?}: a call hung beyond the client's timeout",
                    self.who
                ));
                self.shared.record_hung_call();
                Err(Answer::Unknown("the call hung in the client".into()))
            }
        }
    }

    /// Sleeps for `time`, or until the workload stops.
    pub(crate) async fn pause(&self, time: Duration) {
        let mut left = time;
        while !left.is_zero() && !self.is_stopping() {
            let part = left.min(STOP_CHECK_INTERVAL);
            sleep(part).await;
            left -= part;
        }
    }

    /// Sleeps for a random time within `bounds_ms`. If the actor is then in one of its recurring
    /// idle periods, sleeps on until that period ends.
    pub(crate) async fn think(&self, rng: &mut Rng, bounds_ms: (u64, u64)) {
        self.pause(Duration::from_millis(rng.between(bounds_ms.0, bounds_ms.1)))
            .await;
        while self.quiet.is_some_and(is_quiet) && !self.is_stopping() {
            sleep(STOP_CHECK_INTERVAL).await;
        }
    }
}

fn is_quiet(quiet: Quiet) -> bool {
    interpose::elapsed().as_millis() as u64 % quiet.period_ms < quiet.quiet_ms
}

/// Classifies an error according to its documentation. Only some errors guarantee that the call had
/// no effect.
pub(crate) fn classify_error(error: &Error) -> Answer {
    match error {
        _ if error.reason() == Some(&Reason::InTransit) => Answer::Unknown(error.to_string()),
        Error::Refused(refusal) => Answer::Refused(refusal.reason.as_str().to_owned()),
        Error::StaleLease { .. } => Answer::Refused("STALE_LEASE".to_owned()),
        Error::NoLeader { .. } | Error::Config(_) | Error::Encode(_) => {
            Answer::NotDone(error.to_string())
        }
        _ => Answer::Unknown(error.to_string()),
    }
}

/// Like `timeout`, but counts a pause of the client process as at most one second. `work` cannot
/// make progress while the process is paused, so that time must not count against it.
async fn within_running_time<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    let mut work = Box::pin(work);
    for _ in 0..limit.as_secs() {
        if let Ok(done) = timeout(Duration::from_secs(1), &mut work).await {
            return Some(done);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_call_that_exceeds_its_limit_while_running_has_hung() {
        for (second_call, expected) in [(3, Some(())), (30, None)] {
            let calls = async {
                sleep(Duration::from_secs(3)).await;
                sleep(Duration::from_secs(second_call)).await;
            };
            let mut bounded = std::pin::pin!(within_running_time(Duration::from_secs(10), calls));
            assert!(futures::poll!(&mut bounded).is_pending());
            sleep(Duration::from_secs(60)).await;
            assert_eq!(bounded.await, expected);
        }
    }

    #[test]
    fn ambiguous_client_errors_are_recorded_as_unknown_outcomes() {
        let closed = || Error::Closed("producer");
        let waited = Duration::from_secs(1);
        for (error, is) in [
            (Error::StaleLease { position: 1 }, "refused"),
            (
                Error::NoLeader {
                    waited,
                    answers: vec![],
                },
                "not done",
            ),
            (
                Error::OutOfTime {
                    waited,
                    last: String::new(),
                },
                "unknown",
            ),
            (Error::SettleUnknown { position: 1 }, "unknown"),
            (
                Error::Unknown {
                    cause: Box::new(Error::NoLeader {
                        waited,
                        answers: vec![],
                    }),
                },
                "unknown",
            ),
            (closed(), "unknown"),
        ] {
            let sort = match classify_error(&error) {
                Answer::Refused(_) => "refused",
                Answer::NotDone(_) => "not done",
                Answer::Unknown(_) => "unknown",
                other => panic!("{other:?}"),
            };
            assert_eq!(sort, is, "{error}");
        }
    }
}
