//! Generates a simulation's workload from its seed: the queues, the client processes and how each
//! client behaves.

use std::time::Duration;

use quorate_machine::limits::DEATHS_MIN;

use super::flows::Duty;
use crate::plan::Layout;
use crate::seed::Rng;

/// The longest TTL of a producer session. It exceeds every clock jump, so such a session never
/// expires during a run.
pub(crate) const TTL_LONG_MS: u64 = 30 * 24 * 60 * 60 * 1000;

/// The most messages that fall due together.
const BULK_MESSAGES_MAX: u64 = 900;

/// A queue that lasts for the whole run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QueuePlan {
    pub(crate) name: String,
    pub(crate) total: bool,
    /// The lease duration. 0 means the default, here and in `backoff_ms`.
    pub(crate) lease_ms: u64,
    /// The first and the longest backoff.
    pub(crate) backoff_ms: (u64, u64),
}

/// A client process: when it dies, and for how long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostPlan {
    /// The range of the process's lifetimes, or `None` if it is never killed.
    pub(crate) lives_ms: Option<(u64, u64)>,
    /// The range of the process's downtimes. 0 means that it restarts in the same tick.
    pub(crate) down_ms: (u64, u64),
}

/// A recurring idle period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Quiet {
    pub(crate) period_ms: u64,
    pub(crate) quiet_ms: u64,
}

/// An actor and the host that runs it.
#[derive(Debug, Clone)]
pub(crate) struct ActorPlan {
    pub(crate) host: usize,
    /// The call timeout of the actor's client.
    pub(crate) timeout: Duration,
    pub(crate) quiet: Option<Quiet>,
    pub(crate) role: Role,
}

/// What an actor does.
#[derive(Debug, Clone)]
pub(crate) enum Role {
    Producer(ProducerPlan),
    Consumer(ConsumerPlan),
    Reader(ReaderPlan),
    Admin(AdminPlan),
    AllFeatures(AllFeaturesPlan),
    Recreate(RecreatePlan),
    Bulk(BulkPlan),
    Users(UsersPlan),
    Scheduling(SchedulingPlan),
    Copying(CopyingPlan),
    /// Publishes through exchanges. Holds the range of its pauses, in milliseconds.
    Routing((u64, u64)),
    Flows(Duty),
}

/// The settings of an actor that publishes to one queue. See [`Role`].
#[derive(Debug, Clone)]
pub(crate) struct ProducerPlan {
    /// An index into the plan's queues.
    pub(crate) queue: usize,
    /// The producer session's name; `None` lets the client choose a random one.
    pub(crate) session: Option<String>,
    /// Whether another actor uses the same session name. If so, neither actor can tell which of its
    /// messages were stored.
    pub(crate) shared_session: bool,
    pub(crate) ttl_ms: u64,
    pub(crate) window: u32,
    pub(crate) batch_messages: usize,
    /// The range of message body lengths, in bytes.
    pub(crate) bytes: (u64, u64),
    /// Messages in a burst.
    pub(crate) burst: (u64, u64),
    /// The pause between bursts.
    pub(crate) every_ms: (u64, u64),
    /// The chance of waiting for all receipts after a burst.
    pub(crate) flush_percent: u64,
    /// The chance of closing or abandoning the session after a burst.
    pub(crate) reopen_percent: u64,
}

/// The settings of an actor that consumes one queue. See [`Role`].
#[derive(Debug, Clone)]
pub(crate) struct ConsumerPlan {
    /// An index into the plan's queues.
    pub(crate) queue: usize,
    pub(crate) credit: u64,
    pub(crate) session_timeout_ms: u64,
    /// How long the consumer takes to process a batch.
    pub(crate) think_ms: (u64, u64),
    /// The most deliveries that the consumer takes in one batch.
    pub(crate) hand: u64,
    pub(crate) mix: Mix,
    /// How many batches the consumer processes per session.
    pub(crate) stay: (u64, u64),
    /// The chance of abandoning a session instead of detaching.
    pub(crate) abandon_percent: u64,
    /// The chance of changing its credit after a batch.
    pub(crate) credit_percent: u64,
    /// Pause between two sessions.
    pub(crate) away_ms: (u64, u64),
}

/// The percentages of deliveries that get something other than a prompt acknowledgement.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Mix {
    pub(crate) retry: u64,
    pub(crate) release: u64,
    pub(crate) extend: u64,
    /// Acknowledged after the lease has ended.
    pub(crate) late: u64,
    pub(crate) never: u64,
}

/// The settings of an actor that sends read-only requests. See [`Role`].
#[derive(Debug, Clone)]
pub(crate) struct ReaderPlan {
    pub(crate) every_ms: (u64, u64),
}

/// The settings of an actor that manages temporary queues and queries the cluster. See [`Role`].
#[derive(Debug, Clone)]
pub(crate) struct AdminPlan {
    pub(crate) every_ms: (u64, u64),
    /// The number of scratch queue names. It is small so that names are reused.
    pub(crate) scratch: u64,
}

/// The settings of an actor that exercises all queue features. See [`Role`].
#[derive(Debug, Clone)]
pub(crate) struct AllFeaturesPlan {
    /// The actor's own queue, which nobody else uses.
    pub(crate) queue: String,
    pub(crate) every_ms: (u64, u64),
}

/// The settings of an actor that deletes and recreates queues. See [`Role`].
#[derive(Debug, Clone)]
pub(crate) struct RecreatePlan {
    pub(crate) every_ms: (u64, u64),
    /// The chance of deleting a queue in each round.
    pub(crate) delete_percent: u64,
    /// The most deliveries that the actor holds in order to settle them late.
    pub(crate) keep: u64,
}

/// The settings of an actor that sends large requests and runs bulk operations. See [`Role`].
#[derive(Debug, Clone)]
pub(crate) struct BulkPlan {
    pub(crate) every_ms: (u64, u64),
    /// How many messages one bulk operation affects.
    pub(crate) messages: u64,
    /// The chance of sending large requests instead of running a bulk operation.
    pub(crate) long_percent: u64,
    /// The limit on concurrent large transactions, and on the large values and headers in each.
    pub(crate) long_max: u64,
}

/// The settings of an actor that manages users and permissions. See [`Role`].
#[derive(Debug, Clone)]
pub(crate) struct UsersPlan {
    pub(crate) every_ms: (u64, u64),
}

/// The settings of an actor that manages cron schedules. See [`Role`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct SchedulingPlan {
    pub(crate) every_ms: (u64, u64),
}

/// The settings of an actor that copies one queue to another. See [`Role`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct CopyingPlan {
    pub(crate) every_ms: (u64, u64),
}

/// All parameters of a run's clients.
#[derive(Debug, Clone)]
pub(crate) struct WorkloadPlan {
    /// The seed for choices made during the run.
    pub(crate) seed: u64,
    pub(crate) layout: Layout,
    pub(crate) queues: Vec<QueuePlan>,
    pub(crate) hosts: Vec<HostPlan>,
    pub(crate) actors: Vec<ActorPlan>,
    /// How many consumers in a row may crash holding a message before it is parked; `None` means
    /// the default.
    pub(crate) max_deaths: Option<u32>,
}

impl WorkloadPlan {
    /// Draws a plan. Each part uses its own random stream.
    pub(crate) fn from_seed(rng: &mut Rng) -> Self {
        let seed = rng.next();
        let [mut sizes, mut queues, mut hosts, mut actors] = std::array::from_fn(|_| rng.fork());
        let large = sizes.percent(30);
        let count = |rng: &mut Rng, small: (u64, u64), big: (u64, u64)| match large {
            true => rng.between(big.0, big.1),
            false => rng.between(small.0, small.1),
        };
        let producers = count(&mut sizes, (1, 2), (3, 6));
        let consumers = count(&mut sizes, (1, 3), (3, 6));
        let queues: Vec<QueuePlan> = draw_queues(&mut queues, count(&mut sizes, (1, 2), (2, 4)));
        let hosts = draw_hosts(&mut hosts, count(&mut sizes, (1, 3), (2, 4)));
        let mut roles = draw_producers(&mut actors, producers, queues.len());
        for n in 0..consumers {
            roles.push(Role::Consumer(ConsumerPlan::sample(
                &mut actors,
                n as usize % queues.len(),
            )));
        }
        for _ in 0..sizes.below(3) {
            roles.push(Role::Reader(ReaderPlan {
                every_ms: draw_range(&mut actors, 100, 3000),
            }));
        }
        if sizes.percent(70) {
            let every_ms = draw_range(&mut actors, 300, 4000);
            roles.push(Role::Admin(AdminPlan {
                every_ms,
                scratch: actors.between(1, 3),
            }));
        }
        for n in 0..sizes.below(3) {
            let queue = format!("model-{}", n + 1);
            let every_ms = draw_range(&mut actors, 50, 1000);
            roles.push(Role::AllFeatures(AllFeaturesPlan { queue, every_ms }));
        }
        let place = |role| ActorPlan {
            host: actors.below(hosts.len() as u64) as usize,
            timeout: Duration::from_millis(actors.between(2000, 10_000)),
            quiet: actors.percent(25).then(|| draw_quiet(&mut actors)),
            role,
        };
        let mut actors: Vec<ActorPlan> = roles.into_iter().map(place).collect();
        // These actors' random generators are forked last. Adding such an actor therefore does not
        // change the actors that a seed already had.
        actors.extend(draw_recreate_actors(&mut rng.fork(), hosts.len() as u64));
        actors.extend(draw_bulk_actor(&mut rng.fork(), hosts.len()));
        actors.extend(draw_users_actor(&mut rng.fork(), hosts.len()));
        actors.extend(draw_scheduling_actor(&mut rng.fork(), hosts.len()));
        actors.extend(draw_copying_actors(&mut rng.fork(), hosts.len()));
        let max_deaths = rng.fork().percent(50).then_some(DEATHS_MIN);
        if !actors
            .iter()
            .any(|actor| matches!(actor.role, Role::Reader(_)))
        {
            actors.push(draw_reader(&mut rng.fork(), hosts.len()));
        }
        WorkloadPlan {
            seed,
            layout: Layout::default(),
            queues,
            hosts,
            actors,
            max_deaths,
        }
    }
}

/// Draws an actor that reads, since a run without reads is inconclusive.
fn draw_reader(rng: &mut Rng, hosts: usize) -> ActorPlan {
    let role = Role::Reader(ReaderPlan {
        every_ms: draw_range(rng, 1000, 3000),
    });
    ActorPlan {
        host: rng.below(hosts as u64) as usize,
        timeout: Duration::from_secs(5),
        quiet: None,
        role,
    }
}

/// In some runs, draws a few actors that delete and recreate each other's queues.
fn draw_recreate_actors(rng: &mut Rng, hosts: u64) -> Vec<ActorPlan> {
    let count = if rng.percent(40) {
        rng.between(2, 3)
    } else {
        0
    };
    let actor = |_| ActorPlan {
        host: rng.below(hosts) as usize,
        timeout: Duration::from_millis(rng.between(2000, 10_000)),
        quiet: None,
        role: Role::Recreate(RecreatePlan {
            every_ms: draw_range(rng, 50, 500),
            delete_percent: rng.between(2, 8),
            keep: rng.between(1, 8),
        }),
    };
    (0..count).map(actor).collect()
}

fn draw_bulk_actor(rng: &mut Rng, hosts: usize) -> Option<ActorPlan> {
    let crowd = BulkPlan {
        every_ms: draw_range(rng, 500, 6000),
        messages: rng.magnitude(20, BULK_MESSAGES_MAX),
        long_percent: *rng.pick(&[0, 0, 30, 100]),
        long_max: rng.between(2, 8),
    };
    let host = rng.below(hosts as u64) as usize;
    let timeout = Duration::from_millis(rng.between(4000, 10_000));
    rng.percent(50).then_some(ActorPlan {
        host,
        timeout,
        quiet: None,
        role: Role::Bulk(crowd),
    })
}

/// In some runs, draws an actor that creates users. Once a user exists, every client must
/// authenticate.
fn draw_users_actor(rng: &mut Rng, hosts: usize) -> Option<ActorPlan> {
    let users = UsersPlan {
        every_ms: draw_range(rng, 30, 600),
    };
    let host = rng.below(hosts as u64) as usize;
    let timeout = Duration::from_millis(rng.between(2000, 10_000));
    rng.percent(30).then_some(ActorPlan {
        host,
        timeout,
        quiet: None,
        role: Role::Users(users),
    })
}

fn draw_scheduling_actor(rng: &mut Rng, hosts: usize) -> Option<ActorPlan> {
    let scheduling = SchedulingPlan {
        every_ms: draw_range(rng, 100, 2000),
    };
    let host = rng.below(hosts as u64) as usize;
    let timeout = Duration::from_millis(rng.between(2000, 10_000));
    let role = Role::Scheduling(scheduling);
    rng.percent(30).then_some(ActorPlan {
        host,
        timeout,
        quiet: None,
        role,
    })
}

/// In some runs, draws one or two actors that copy a queue.
fn draw_copying_actors(rng: &mut Rng, hosts: usize) -> Vec<ActorPlan> {
    let count = if rng.percent(25) {
        rng.between(1, 2)
    } else {
        0
    };
    let actor = |_| ActorPlan {
        host: rng.below(hosts as u64) as usize,
        timeout: Duration::from_millis(rng.between(2000, 10_000)),
        quiet: None,
        role: Role::Copying(CopyingPlan {
            every_ms: draw_range(rng, 50, 1000),
        }),
    };
    (0..count).map(actor).collect()
}

fn draw_quiet(rng: &mut Rng) -> Quiet {
    let period_ms = rng.between(5000, 30_000);
    Quiet {
        period_ms,
        quiet_ms: period_ms * rng.between(10, 60) / 100,
    }
}

/// Draws a range around a log-uniform value.
fn draw_range(rng: &mut Rng, low: u64, high: u64) -> (u64, u64) {
    let middle = rng.magnitude(low, high);
    (middle / 2, middle * 3 / 2)
}

/// Draws queues, usually with at least one ordered and one unordered.
pub(super) fn draw_queues(rng: &mut Rng, count: u64) -> Vec<QueuePlan> {
    let both = rng.percent(90);
    let queue = |n: u64| {
        let any = rng.percent(50);
        let first = rng.magnitude(10, 2000);
        QueuePlan {
            name: format!("q{}", n + 1),
            total: if n < 2 && count > 1 && both {
                n == 0
            } else {
                any
            },
            lease_ms: rng.magnitude(100, 30_000),
            backoff_ms: (first, first * rng.between(1, 5)),
        }
    };
    (0..count).map(queue).collect()
}

fn draw_hosts(rng: &mut Rng, count: u64) -> Vec<HostPlan> {
    let host = |_| {
        let lives = rng.percent(60).then(|| draw_range(rng, 3000, 30_000));
        let down_ms = if rng.percent(40) {
            (0, 0)
        } else {
            draw_range(rng, 100, 8000)
        };
        HostPlan {
            lives_ms: lives,
            down_ms,
        }
    };
    (0..count).map(host).collect()
}

fn draw_producers(rng: &mut Rng, count: u64, queues: usize) -> Vec<Role> {
    // The total number of messages that all producers send per ten seconds.
    let volume = rng.magnitude(60, 160);
    let mut made: Vec<ProducerPlan> = Vec::new();
    for n in 0..count {
        let queue = n as usize % queues;
        let mut plan = ProducerPlan::sample(rng, n, queue, volume / count);
        let twin = made
            .last_mut()
            .filter(|other| other.session.is_some() && !other.shared_session);
        if let Some(other) = twin
            && rng.percent(20)
        {
            other.shared_session = true;
            plan.shared_session = true;
            plan.session.clone_from(&other.session);
        }
        made.push(plan);
    }
    made.into_iter().map(Role::Producer).collect()
}

impl ProducerPlan {
    pub(super) fn sample(rng: &mut Rng, n: u64, queue: usize, in_ten_seconds: u64) -> Self {
        let burst = match rng.below(10) {
            0..=3 => (1, 1),
            4..=7 => (1, rng.between(2, 8)),
            _ => (rng.between(5, 20), rng.between(20, 60)),
        };
        let pause_ms = 10_000 * (burst.0 + burst.1) / 2 / in_ten_seconds.max(1);
        let short_ttl = rng.percent(15);
        ProducerPlan {
            queue,
            session: rng.percent(70).then(|| format!("producer-{}", n + 1)),
            shared_session: false,
            ttl_ms: if short_ttl {
                rng.magnitude(1000, 8000)
            } else {
                TTL_LONG_MS
            },
            window: *rng.pick(&[1, 2, 16, 1024]),
            batch_messages: *rng.pick(&[1, 3, 16, 256]),
            bytes: if rng.percent(75) {
                (16, rng.magnitude(16, 400))
            } else {
                (16, rng.magnitude(1024, 65_536))
            },
            burst,
            every_ms: (pause_ms / 2, pause_ms * 3 / 2),
            flush_percent: *rng.pick(&[0, 20, 100]),
            reopen_percent: *rng.pick(&[0, 2, 10]),
        }
    }
}

impl ConsumerPlan {
    pub(super) fn sample(rng: &mut Rng, queue: usize) -> Self {
        let slow = rng.percent(20);
        ConsumerPlan {
            queue,
            credit: rng.magnitude(1, 500),
            session_timeout_ms: rng.magnitude(1000, 12_000),
            think_ms: if slow {
                draw_range(rng, 200, 2000)
            } else {
                (0, rng.magnitude(1, 100))
            },
            hand: rng.magnitude(1, 20),
            mix: Mix::sample(rng),
            stay: draw_range(rng, 5, 200),
            abandon_percent: *rng.pick(&[0, 30, 100]),
            credit_percent: *rng.pick(&[0, 2, 10]),
            away_ms: draw_range(rng, 10, 2000),
        }
    }
}

impl Mix {
    /// Draws the percentage of each consumer action independently, and often leaves it at zero.
    fn sample(rng: &mut Rng) -> Self {
        let mut share = |most| {
            if rng.percent(60) {
                rng.between(1, most)
            } else {
                0
            }
        };
        Mix {
            retry: share(20),
            release: share(15),
            extend: share(20),
            late: share(8),
            never: share(8),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plans() -> impl Iterator<Item = WorkloadPlan> {
        (0..2000).map(|seed| WorkloadPlan::from_seed(&mut Rng::new(seed, "workload")))
    }

    #[test]
    fn same_seed_generates_the_same_workload() {
        let made = |seed| {
            format!(
                "{:?}",
                WorkloadPlan::from_seed(&mut Rng::new(seed, "workload"))
            )
        };
        assert_eq!(made(1), made(1));
        assert_ne!(made(1), made(2));
    }

    #[test]
    fn generated_workloads_use_only_settings_within_server_limits() {
        for plan in plans() {
            assert!((1..=4).contains(&plan.queues.len()) && (1..=4).contains(&plan.hosts.len()));
            assert!(
                plan.queues
                    .iter()
                    .all(|q| (100..=30_000).contains(&q.lease_ms))
            );
            assert!(
                plan.queues
                    .iter()
                    .all(|q| q.backoff_ms.0 <= q.backoff_ms.1 && q.backoff_ms.1 <= 10_000)
            );
            assert!(
                plan.actors
                    .iter()
                    .any(|actor| matches!(actor.role, Role::Reader(_)))
            );
            for actor in &plan.actors {
                assert!(actor.host < plan.hosts.len());
                match &actor.role {
                    Role::Producer(p) => assert!(p.queue < plan.queues.len() && p.ttl_ms >= 1000),
                    Role::Consumer(c) => {
                        assert!(c.queue < plan.queues.len() && (1..=500).contains(&c.credit))
                    }
                    Role::Recreate(again) => assert!(again.delete_percent < 50 && again.keep > 0),
                    Role::Reader(_)
                    | Role::Admin(_)
                    | Role::AllFeatures(_)
                    | Role::Bulk(_)
                    | Role::Users(_)
                    | Role::Scheduling(_)
                    | Role::Copying(_)
                    | Role::Flows(_)
                    | Role::Routing(_) => {}
                }
            }
        }
    }

    #[test]
    fn seeds_cover_every_kind_of_generated_workload() {
        let any = |is: &dyn Fn(&WorkloadPlan) -> bool| plans().any(|plan| is(&plan));
        let producer = |is: &dyn Fn(&ProducerPlan) -> bool| {
            any(&|plan| {
                plan.actors
                    .iter()
                    .any(|a| matches!(&a.role, Role::Producer(p) if is(p)))
            })
        };
        assert!(producer(&|p| p.shared_session) && producer(&|p| p.session.is_none()));
        assert!(producer(&|p| p.window == 1) && producer(&|p| p.bytes.1 > 30_000));
        assert!(producer(&|p| p.ttl_ms < 5000));
        assert!(any(
            &|plan| plan.queues.iter().any(|q| q.total) && plan.queues.iter().any(|q| !q.total)
        ));
        assert!(any(&|plan| plan
            .hosts
            .iter()
            .all(|host| host.lives_ms.is_none())));
        assert!(any(&|plan| plan
            .actors
            .iter()
            .any(|a| matches!(a.role, Role::Admin(_)))));
        let again = |plan: &WorkloadPlan| {
            plan.actors
                .iter()
                .any(|a| matches!(a.role, Role::Recreate(_)))
        };
        assert!(any(&again) && any(&|plan| !again(plan)));
        let crowd = |is: &dyn Fn(&BulkPlan) -> bool| {
            any(&|plan| {
                plan.actors
                    .iter()
                    .any(|a| matches!(&a.role, Role::Bulk(c) if is(c)))
            })
        };
        assert!(
            crowd(&|c| c.messages > BULK_MESSAGES_MAX / 2) && crowd(&|c| c.long_percent == 100)
        );
    }
}
