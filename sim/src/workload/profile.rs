//! Applies the `--profile` option to the workload that a seed generates, for example by adding
//! clients. These clients are busier than randomly generated ones, so that a short simulation is
//! enough.

use std::time::Duration;

use super::flows::Duty;
use super::plan::{
    ActorPlan, AdminPlan, AllFeaturesPlan, BulkPlan, ConsumerPlan, CopyingPlan, HostPlan, Mix,
    ProducerPlan, ReaderPlan, RecreatePlan, Role, SchedulingPlan, TTL_LONG_MS, UsersPlan,
    WorkloadPlan, draw_queues,
};
use crate::plan::{Actor, Layout, Profile};
use crate::seed::Rng;

impl WorkloadPlan {
    /// Draws a seed's workload. Choices that `profile` fixes override the random ones.
    pub(crate) fn new(seed: u64, profile: &Profile) -> Self {
        let rng = &mut Rng::new(seed, "workload");
        let mut plan = if profile.plain {
            Self::plain(rng)
        } else {
            Self::from_seed(rng)
        };
        let has_exchanges = profile.actors.contains(&Actor::Exchanges);
        let drawn = (!profile.plain && !has_exchanges && seed.is_multiple_of(2))
            .then_some(&Actor::Exchanges);
        for actor in profile.actors.iter().chain(drawn) {
            plan.add(plan.roles_for_actor(*actor, rng));
        }
        plan.layout = Layout::new(seed, profile);
        if plan.layout.has_flows {
            plan.add(vec![Role::Flows(Duty::Submit), Role::Flows(Duty::Serve)]);
        }
        if plan.layout.has_runs {
            // Give two client processes a worker each, so that workflow runs move between them.
            plan.add(vec![
                Role::Flows(Duty::ServeRuns),
                Role::Flows(Duty::SubmitRuns),
            ]);
        }
        // Under a byte quota, remove the actors that forward messages. The reference model does not
        // count stored bytes, so it cannot tell whether a forwarded copy fits.
        if plan.layout.limits_bytes() {
            let forwards = |role: &Role| {
                matches!(
                    role,
                    Role::AllFeatures(_) | Role::Bulk(_) | Role::Routing(_) | Role::Users(_)
                )
            };
            plan.actors.retain(|actor| !forwards(&actor.role));
        }
        for queue in &mut plan.queues {
            queue.lease_ms = profile.lease_ms.unwrap_or(queue.lease_ms);
        }
        if let Some(ms) = profile.client_life_ms {
            plan.hosts.fill(HostPlan {
                lives_ms: Some((ms / 2, ms)),
                down_ms: (0, ms / 4),
            });
        }
        plan
    }

    /// The minimal workload: one ordered and one unordered queue, each with a producer and a
    /// consumer, and one reader.
    fn plain(rng: &mut Rng) -> Self {
        let queues = draw_queues(rng, 2);
        let hosts = vec![
            HostPlan {
                lives_ms: None,
                down_ms: (0, 0)
            };
            2
        ];
        let mut plan = Self {
            seed: rng.next(),
            layout: Layout::default(),
            queues,
            hosts,
            actors: Vec::new(),
            max_deaths: None,
        };
        for (nth, queue) in plan.queues.iter_mut().enumerate() {
            queue.total = nth == 0;
            queue.lease_ms = 1000;
            queue.backoff_ms = (100, 300);
        }
        for queue in 0..plan.queues.len() {
            plan.add(vec![
                Role::Producer(plan.producer_plan(queue, rng)),
                Role::Consumer(consumer_plan(queue, rng)),
            ]);
        }
        plan.add(vec![Role::Reader(ReaderPlan {
            every_ms: (100, 500),
        })]);
        plan
    }

    fn add(&mut self, roles: Vec<Role>) {
        for (nth, role) in roles.into_iter().enumerate() {
            let host = nth % self.hosts.len();
            self.actors.push(ActorPlan {
                host,
                timeout: Duration::from_secs(3),
                quiet: None,
                role,
            });
        }
    }

    fn producer_plan(&self, queue: usize, rng: &mut Rng) -> ProducerPlan {
        ProducerPlan {
            session: Some(format!("added-{}", self.actors.len())),
            ttl_ms: TTL_LONG_MS,
            window: 16,
            bytes: (16, 8000),
            burst: (1, 4),
            every_ms: (100, 600),
            ..ProducerPlan::sample(rng, 0, queue, 1)
        }
    }

    fn roles_for_actor(&self, actor: Actor, rng: &mut Rng) -> Vec<Role> {
        let every_ms = (20, 150);
        let queues = 0..self.queues.len();
        let busy = ProducerPlan {
            every_ms,
            flush_percent: 0,
            ..self.producer_plan(queues.end - 1, rng)
        };
        let bulk = BulkPlan {
            every_ms,
            messages: 200,
            long_percent: 0,
            long_max: 8,
        };
        match actor {
            Actor::Producer => vec![Role::Producer(busy)],
            Actor::RivalProducers => vec![
                Role::Producer(ProducerPlan {
                    shared_session: true,
                    ..busy
                });
                2
            ],
            Actor::FailingConsumer => {
                let mix = Mix {
                    retry: 15,
                    release: 15,
                    extend: 20,
                    late: 8,
                    never: 8,
                };
                let failing = |queue| ConsumerPlan {
                    mix,
                    credit_percent: 50,
                    ..consumer_plan(queue, rng)
                };
                queues.map(failing).map(Role::Consumer).collect()
            }
            Actor::HoardingConsumer => {
                let mix = Mix {
                    never: 50,
                    ..Mix::default()
                };
                let hoarding = |queue| ConsumerPlan {
                    mix,
                    credit: 500,
                    stay: (10, 30),
                    ..consumer_plan(queue, rng)
                };
                queues.map(hoarding).map(Role::Consumer).collect()
            }
            Actor::Reader => vec![Role::Reader(ReaderPlan { every_ms: (5, 60) })],
            Actor::Admin => vec![Role::Admin(AdminPlan {
                every_ms,
                scratch: 1,
            })],
            Actor::AllFeatures => {
                vec![Role::AllFeatures(AllFeaturesPlan {
                    queue: format!("model-{}", self.actors.len()),
                    every_ms,
                })]
            }
            Actor::Recreate => vec![
                Role::Recreate(RecreatePlan {
                    every_ms,
                    delete_percent: 8,
                    keep: 4
                });
                2
            ],
            Actor::Bulk => vec![Role::Bulk(bulk)],
            Actor::LargeRequests => {
                vec![Role::Bulk(BulkPlan {
                    every_ms: (500, 1000),
                    long_percent: 100,
                    ..bulk
                })]
            }
            Actor::Users => vec![Role::Users(UsersPlan { every_ms })],
            Actor::Schedules => vec![Role::Scheduling(SchedulingPlan {
                every_ms: (100, 500),
            })],
            Actor::Copy => vec![Role::Copying(CopyingPlan { every_ms }); 2],
            Actor::Exchanges => vec![Role::Routing(every_ms); 3],
            // Add nothing here. These clients are added when `Layout::has_flows` is set.
            Actor::Flows | Actor::Runs => Vec::new(),
        }
    }
}

fn consumer_plan(queue: usize, rng: &mut Rng) -> ConsumerPlan {
    ConsumerPlan {
        credit: rng.between(2, 8),
        session_timeout_ms: 2000,
        think_ms: (0, 50),
        away_ms: (10, 300),
        ..ConsumerPlan::sample(rng, queue)
    }
}
