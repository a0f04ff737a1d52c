//! Generates abstract operations and resolves them against the model's state, so that most commands
//! are valid. For example, an acknowledgement refers to a lease that is actually held.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_machine::FORMAT_VERSION;
use quorate_machine::command::{
    Attach, BeginEpoch, CloseProducer, Credit, DeleteQueue, Detach, GiveNodeIds, Op, OpenProducer,
    Purge, RaiseVersion, RecordAudit, Tick,
};
use quorate_model::naive::{Naive, Queue, Sub};

use crate::namespaces;
use crate::parked::{Selection, When};
use crate::publish::{self, PublishInput};
use crate::retain::{self, RetainChoice};
use crate::settings::{self, Defect, Filtered};
use crate::settle::{self, Pick};
use crate::subs::{self, Begin, Revision};
use crate::transact::{self, TransactInput};
use crate::users::{self, UserChange};

/// The queues that histories use. The last one is in another namespace: see
/// [`crate::namespaces::into_namespace`].
pub const QUEUES: [&str; 6] = [
    "free",
    "strict",
    "keyed",
    "other-free",
    "other-keyed",
    "shop\0free",
];
pub const SUBS: [&str; 4] = ["default", "one", "two", "three"];

/// Indexes into `QUEUES` and `SUBS`.
pub type Place = (usize, usize);

#[derive(Clone, Debug)]
pub enum Input {
    Create {
        queue: usize,
        defect: Defect,
        retain: RetainChoice,
    },
    UpdateQueue {
        queue: usize,
        ttl_ms: u64,
        priorities: bool,
        revision: Revision,
        retain: RetainChoice,
    },
    Delete {
        queue: usize,
    },
    Purge {
        queue: usize,
    },
    CreateSub {
        place: Place,
        shape: Option<usize>,
        filtered: Filtered,
        begin: Begin,
        defect: Defect,
    },
    UpdateSub {
        place: Place,
        shape: usize,
        filtered: Filtered,
        revision: Revision,
        defect: Defect,
    },
    DeleteSub {
        place: Place,
    },
    Pause {
        place: Place,
        paused: bool,
    },
    Seek {
        place: Place,
        begin: Begin,
    },
    Open {
        producer: u8,
        ttl_ms: u64,
        holder: u8,
        resume: Resume,
    },
    Close {
        producer: u8,
        stale: bool,
    },
    Publish(PublishInput),
    Transact(TransactInput),
    Attach {
        session: u8,
        place: Place,
        credit: u32,
    },
    Credit {
        consumer: usize,
        credit: u32,
        stale: bool,
        away: i32,
    },
    Detach {
        consumer: usize,
        stale: bool,
        died: bool,
    },
    Settle {
        consumer: usize,
        picks: Vec<Pick>,
    },
    Reschedule {
        queue: usize,
        share: u8,
        when: When,
    },
    Unpark {
        place: Place,
        share: u8,
        action: i32,
        selection: Selection,
    },
    Tick,
    PutUser(UserChange),
    RecordAudit {
        act: i32,
        long: bool,
    },
    PutNamespace(namespaces::NamespaceChange),
    GiveNodeIds {
        above: u64,
        count: u64,
    },
    RaiseVersion {
        to: u32,
    },
    BeginEpoch {
        numbers_from: u64,
    },
    Fixed(Box<Op>),
    Twisted(Box<(Input, crate::topology::Twist)>),
    Changed(Box<(Input, crate::options::Change)>),
}

#[derive(Clone, Copy, Debug)]
pub enum Resume {
    No,
    Yes,
    Another,
}

/// Generates the index of a queue, usually one of those that [`setup`] creates.
pub fn queue() -> impl Strategy<Value = usize> {
    prop_oneof![18 => 0usize..3, 9 => Just(2usize), 3 => 3usize..5, 6 => Just(5usize)]
}

pub fn place() -> impl Strategy<Value = Place> {
    (queue(), 0usize..4)
}

pub fn op() -> impl Strategy<Value = Input> {
    prop_oneof![
        8 => queue_op(),
        10 => sub_op(),
        4 => producer_op(),
        40 => publish::publish_input().prop_map(Input::Publish),
        42 => transact::transact_input().prop_map(Input::Transact),
        12 => consumer_op(),
        50 => (0usize..256, prop::collection::vec(settle::pick(), 1..5))
            .prop_map(|(consumer, picks)| Input::Settle { consumer, picks }),
        14 => message_op(),
        9 => Just(Input::Tick),
        2 => prop_oneof![2 => 0u64..20, 1 => (1u64 << 32) - 3..1 << 32]
            .prop_map(|above| Input::GiveNodeIds { above, count: above % 3 }),
        4 => users::user_change().prop_map(Input::PutUser),
        1 => (0i32..25, prop::bool::weighted(0.1)).prop_map(|(act, long)| Input::RecordAudit { act, long }),
        6 => namespaces::namespace_change().prop_map(Input::PutNamespace),
        1 => (0u32..=FORMAT_VERSION).prop_map(|to| Input::RaiseVersion { to }),
        // Simulates a data loss. New positions and tokens then start at `numbers_from` or above.
        // That bound is small, so it is sometimes below numbers that are already in use.
        1 => (0u64..60).prop_map(|numbers_from| Input::BeginEpoch { numbers_from }),
    ]
}

/// Generates a tick, and a settle in which one consumer retries all its leased messages.
pub fn failing() -> impl Strategy<Value = Vec<Input>> {
    (0usize..256).prop_map(|consumer| {
        vec![
            Input::Tick,
            Input::Settle {
                consumer,
                picks: vec![Pick::failing()],
            },
        ]
    })
}

fn queue_op() -> impl Strategy<Value = Input> {
    let ttl_ms = prop_oneof![4 => Just(0u64), 3 => 100u64..2000, 1 => Just(u64::MAX)];
    prop_oneof![
        6 => (queue(), settings::defect()).prop_map(|(queue, defect)| Input::Create { queue, defect, retain: None }),
        2 => (queue(), settings::defect(), retain::created())
            .prop_map(|(queue, defect, retain)| Input::Create { queue, defect, retain }),
        4 => (3usize..5, retain::created())
            .prop_map(|(queue, retain)| Input::Create { queue, defect: Defect::No, retain }),
        8 => (queue(), ttl_ms, prop::bool::weighted(0.3), subs::revision(), retain::updated()).prop_map(
            |(queue, ttl_ms, priorities, revision, retain)| {
                Input::UpdateQueue { queue, ttl_ms, priorities, revision, retain }
            }
        ),
        2 => (3usize..5).prop_map(|queue| Input::Delete { queue }),
        1 => queue().prop_map(|queue| Input::Delete { queue }),
        2 => queue().prop_map(|queue| Input::Purge { queue }),
    ]
}

fn sub_op() -> impl Strategy<Value = Input> {
    let shape = || prop_oneof![3 => Just(None), 2 => (0usize..64).prop_map(Some)];
    prop_oneof![
        8 => (place(), shape(), settings::filtered(), subs::begin(), settings::defect()).prop_map(
            |(place, shape, filtered, begin, defect)| Input::CreateSub { place, shape, filtered, begin, defect }
        ),
        6 => (place(), 0usize..64, settings::filtered(), subs::revision(), settings::defect()).prop_map(
            |(place, shape, filtered, revision, defect)| Input::UpdateSub { place, shape, filtered, revision, defect }
        ),
        2 => place().prop_map(|place| Input::DeleteSub { place }),
        4 => (3usize..5).prop_map(|queue| Input::DeleteSub { place: (queue, 0) }),
        5 => (place(), prop::bool::weighted(0.3)).prop_map(|(place, paused)| Input::Pause { place, paused }),
        5 => (place(), subs::begin()).prop_map(|(place, begin)| Input::Seek { place, begin }),
    ]
}

fn producer_op() -> impl Strategy<Value = Input> {
    let ttl_ms = prop_oneof![Just(0u64), 1000u64..3000];
    let resume =
        prop_oneof![3 => Just(Resume::No), 3 => Just(Resume::Yes), 1 => Just(Resume::Another)];
    prop_oneof![
        3 => (0u8..3, ttl_ms, 0u8..2, resume)
            .prop_map(|(producer, ttl_ms, holder, resume)| Input::Open { producer, ttl_ms, holder, resume }),
        1 => (0u8..3, any::<bool>()).prop_map(|(producer, stale)| Input::Close { producer, stale }),
    ]
}

fn consumer_op() -> impl Strategy<Value = Input> {
    prop_oneof![
        8 => (0u8..12, place(), 0u32..14)
            .prop_map(|(session, place, credit)| Input::Attach { session, place, credit }),
        6 => (0usize..256, 0u32..14, prop::bool::weighted(0.1), prop_oneof![8 => Just(0), 2 => 1..=2])
            .prop_map(|(consumer, credit, stale, away)| Input::Credit { consumer, credit, stale, away }),
        4 => (0usize..256, prop::bool::weighted(0.2), prop::bool::weighted(0.7))
            .prop_map(|(consumer, stale, died)| Input::Detach { consumer, stale, died }),
    ]
}

fn message_op() -> impl Strategy<Value = Input> {
    let action = prop_oneof![6 => Just(1), 3 => Just(2), 1 => prop_oneof![Just(0), Just(7)]];
    prop_oneof![
        2 => (queue(), any::<u8>(), crate::parked::when())
            .prop_map(|(queue, share, when)| Input::Reschedule { queue, share, when }),
        3 => (place(), any::<u8>(), action, crate::parked::selection())
            .prop_map(|(place, share, action, selection)| Input::Unpark { place, share, action, selection }),
    ]
}

/// Creates the initial queues, subscriptions and sessions. Any others come from random commands.
pub fn setup(retain: [RetainChoice; 3]) -> Vec<Input> {
    let create = |queue: usize| Input::Create {
        queue,
        defect: Defect::No,
        retain: retain[queue],
    };
    let add = |place| Input::CreateSub {
        place,
        shape: None,
        filtered: Filtered::No,
        begin: Begin::Earliest,
        defect: Defect::No,
    };
    let open = Input::Open {
        producer: 0,
        ttl_ms: 0,
        holder: 0,
        resume: Resume::No,
    };
    let attach = |session, place, credit| Input::Attach {
        session,
        place,
        credit,
    };
    let mut ops = vec![create(0), create(1), create(2), open];
    ops.extend([(0, 1), (1, 1), (2, 1), (2, 2)].map(add));
    ops.extend([
        attach(0, (0, 0), 5),
        attach(1, (1, 0), 9),
        attach(2, (0, 0), 3),
        attach(3, (1, 0), 9),
    ]);
    ops.extend([
        attach(4, (0, 1), 6),
        attach(5, (1, 1), 7),
        attach(6, (2, 0), 8),
        attach(7, (2, 0), 2),
    ]);
    ops.push(Input::PutNamespace(namespaces::NamespaceChange::new(
        "shop",
    )));
    ops.push(Input::Create {
        queue: 5,
        defect: Defect::No,
        retain: None,
    });
    ops.extend([attach(11, (5, 0), 3), attach(0, (5, 0), 2)]);
    ops.extend([
        attach(8, (2, 1), 6),
        attach(9, (2, 2), 9),
        attach(10, (2, 2), 2),
    ]);
    ops
}

/// Picks the element that lies `share / 256` of the way through the slice.
pub fn pick_by_share<T>(of: &[T], share: usize) -> Option<&T> {
    of.get(share % 256 * of.len() / 256)
}

/// The queue and the subscription at these indexes, if they exist.
pub fn find(naive: &Naive, (queue, sub): Place) -> Option<(&Queue, &Sub)> {
    let queue = naive.queues.get(QUEUES[queue])?;
    Some((queue, queue.subs.get(SUBS[sub])?))
}

/// The name of a subscription. With `short`, `default` is given as the empty string.
pub fn sub_name(sub: usize, short: bool) -> String {
    if sub == 0 && short {
        String::new()
    } else {
        SUBS[sub].into()
    }
}

pub fn namespace() -> String {
    "default".into()
}

fn attach(session: u8, place: Place, credit: u32) -> Op {
    Op::Attach(Attach {
        namespace: namespace(),
        queue: QUEUES[place.0].into(),
        subscription: sub_name(place.1, credit.is_multiple_of(2)),
        session: Bytes::from(vec![session; 16]),
        credit,
        session_timeout_ms: 5000,
        name: format!("worker {session}"),
        // Vary the byte credit: the default, or enough for one message or for a few.
        credit_bytes: [0, 1, 40, 200][usize::from(session) % 4],
        ..Attach::default()
    })
}

impl Input {
    pub fn resolve(&self, naive: &Naive) -> Op {
        namespaces::into_namespace(self.resolve_in_default(naive))
    }

    fn resolve_in_default(&self, naive: &Naive) -> Op {
        let namespace = namespace();
        match self {
            Input::Create {
                queue,
                defect,
                retain,
            } => subs::create_queue(naive, *queue, *defect, *retain),
            Input::UpdateQueue {
                queue,
                ttl_ms,
                priorities,
                revision,
                retain,
            } => subs::update_queue(naive, *queue, *ttl_ms, *priorities, *retain, *revision),
            Input::Delete { queue } => Op::DeleteQueue(DeleteQueue {
                namespace,
                name: QUEUES[*queue].into(),
            }),
            Input::Purge { queue } => Op::Purge(Purge {
                namespace,
                name: QUEUES[*queue].into(),
            }),
            Input::CreateSub {
                place,
                shape,
                filtered,
                begin,
                defect,
            } => subs::create_sub(naive, *place, *shape, *filtered, *begin, *defect),
            Input::UpdateSub {
                place,
                shape,
                filtered,
                revision,
                defect,
            } => subs::update_sub(naive, *place, *shape, *filtered, *revision, *defect),
            Input::DeleteSub { place } => subs::delete_sub(*place),
            Input::Pause { place, paused } => subs::pause(*place, *paused),
            Input::Seek { place, begin } => subs::seek(naive, *place, *begin),
            Input::Open { .. } => self.resolve_open_producer(naive),
            Input::Close { producer, stale } => {
                let (producer, epoch, ..) = publish::known_producer(naive, *producer);
                Op::CloseProducer(CloseProducer {
                    producer,
                    epoch: epoch + u64::from(*stale),
                })
            }
            Input::Publish(publishing) => publishing.resolve(naive),
            Input::Transact(transacting) => transacting.resolve(naive),
            Input::Attach { .. }
            | Input::Credit { .. }
            | Input::Detach { .. }
            | Input::Settle { .. } => self.resolve_consumer_op(naive),
            Input::Reschedule { queue, share, when } => {
                crate::parked::reschedule(naive, *queue, *share, *when)
            }
            Input::Unpark {
                place,
                share,
                action,
                selection,
            } => crate::parked::unpark(naive, *place, *share, *action, *selection),
            Input::PutUser(change) => change.resolve(naive),
            Input::RecordAudit { act, long } => {
                let subject = "n".repeat(if *long { 129 } else { 2 });
                Op::RecordAudit(RecordAudit {
                    act: *act,
                    subject,
                    done: true,
                })
            }
            Input::PutNamespace(change) => change.resolve(naive),
            Input::Fixed(op) => (**op).clone(),
            Self::Changed(both) => both.1.apply(both.0.resolve(naive), naive),
            Input::Twisted(both) => both.1.apply(both.0.resolve_in_default(naive)),
            Input::Tick => Op::Tick(Tick {}),
            Input::BeginEpoch { numbers_from } => Op::BeginEpoch(BeginEpoch {
                numbers_from: *numbers_from,
            }),
            Input::RaiseVersion { to } => Op::RaiseVersion(RaiseVersion { to: *to, voters: 0 }),
            Input::GiveNodeIds { above, count } => Op::GiveNodeIds(GiveNodeIds {
                above: *above,
                count: *count,
            }),
        }
    }

    /// Turns a generated input for a consumer session into a command, using the model's state.
    fn resolve_consumer_op(&self, naive: &Naive) -> Op {
        let consumer = |share: usize| {
            let all: Vec<(u64, u64)> = naive
                .consumers
                .iter()
                .map(|(id, row)| (*id, row.generation))
                .collect();
            pick_by_share(&all, share).copied().unwrap_or((999, 1))
        };
        match self {
            Input::Attach {
                session,
                place,
                credit,
            } => attach(*session, *place, *credit),
            Input::Credit {
                consumer: at,
                credit,
                stale,
                away,
            } => {
                let (consumer, generation) = consumer(*at);
                let generation = generation + u64::from(*stale);
                Op::Credit(Credit {
                    consumer,
                    generation,
                    credit: *credit,
                    away: *away,
                })
            }
            Input::Detach {
                consumer: at,
                stale,
                died,
            } => {
                let (consumer, generation) = consumer(*at);
                Op::Detach(Detach {
                    consumer,
                    generation: generation + u64::from(*stale),
                    died: *died,
                })
            }
            Input::Settle {
                consumer: at,
                picks,
            } => settle::resolve(naive, *at, consumer(*at).0, picks),
            _ => unreachable!("it concerns no consumer"),
        }
    }

    fn resolve_open_producer(&self, naive: &Naive) -> Op {
        let Input::Open {
            producer,
            ttl_ms,
            holder,
            resume,
        } = self
        else {
            panic!("it opens nothing")
        };
        let session = format!("producer-{producer}");
        let resume = match resume {
            Resume::No => 0,
            Resume::Yes => publish::known_producer(naive, *producer).0,
            Resume::Another => publish::known_producer(naive, producer + 1).0,
        };
        let ttl_ms = *ttl_ms;
        let holder = Bytes::from(vec![*holder; 16]);
        Op::OpenProducer(OpenProducer {
            namespace: namespace(),
            session,
            ttl_ms,
            holder,
            resume,
        })
    }
}
