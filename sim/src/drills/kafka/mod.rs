//! Tests these Kafka features: transactions that span three shards, an idempotent producer,
//! compaction, record deletion and a consumer group. Meanwhile, nodes crash and are cut off, and an
//! operator aborts transactions while their producers try to commit them. Finally, the drill
//! restores a backup that was taken under load.

mod group;
pub(super) mod peer;
pub(super) mod recovery;
mod writer;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use futures::future::{join_all, join3};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{AlterConfigsRequest, CreateTopicsRequest};

use super::harness::{LOAD, NODES, OPERATOR, Outcome, Shape, Stage, ms};
use super::shards::{SLOW, await_balanced, loss, set_partitioned};
use crate::disk::Loss;
use crate::plan::Profile;
use crate::seed::Rng;
use group::Member;
use peer::{Peer, Place, topic};
use writer::Writer;

pub(super) const SHAPE: Shape = Shape {
    is_sharded: true,
    keeps_voters: false,
    ..Shape::ONE_SHARD
};
const EVENTS: &str = "events";
const COMPACTED: Place = ("state", 1);
const PLAIN: Place = ("plain", 2);
/// The topic partitions that each Kafka transaction writes to.
const PLACES: [Place; 4] = [(EVENTS, 0), (EVENTS, 1), (EVENTS, 2), COMPACTED];
const WRITERS: usize = 4;
/// How many transactions the operator aborts.
const ABORTS: usize = 2;

/// The `buggify` hooks to enable in this drill. The only one delays backups.
pub(super) fn hook_profile() -> Profile {
    Profile {
        plain: true,
        hooks: vec![("node/backup_cut/late".into(), 100)],
        ..Profile::default()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Fate {
    /// The transaction is open or aborted, so its records must not be visible.
    Hidden,
    /// The commit was requested, but is not confirmed.
    Unknown,
    Committed,
}

struct History {
    /// Each transaction's producer and outcome, indexed by transaction number.
    transactions: RefCell<Vec<(usize, Fate)>>,
    /// The transactions whose abort was confirmed to the operator.
    aborted: RefCell<BTreeSet<u64>>,
    /// How many of the idempotent producer's records were confirmed.
    plain: Cell<u64>,
    /// How many of the idempotent producer's records were deleted.
    trimmed: Cell<u64>,
    is_closed: Cell<bool>,
    has_ended: Cell<bool>,
    rng: RefCell<Rng>,
}

impl History {
    fn begin(&self, writer: usize) -> u64 {
        self.transactions.borrow_mut().push((writer, Fate::Hidden));
        self.transactions.borrow().len() as u64 - 1
    }

    fn set_fate(&self, number: u64, fate: Fate) {
        self.transactions.borrow_mut()[number as usize].1 = fate;
    }

    fn below(&self, end: u64) -> u64 {
        self.rng.borrow_mut().below(end)
    }

    fn wants_an_abort(&self) -> bool {
        !self.is_closed.get() && self.aborted.borrow().len() < ABORTS && self.below(3) == 0
    }

    fn transactions_with_fate(&self, fate: Fate) -> BTreeSet<u64> {
        (0..)
            .zip(&*self.transactions.borrow())
            .filter(|(_, it)| it.1 == fate)
            .map(|(number, _)| number)
            .collect()
    }

    fn check_none_hidden(&self, numbers: &[u64]) -> Outcome {
        let hidden = numbers
            .iter()
            .find(|it| self.transactions.borrow()[**it as usize].1 == Fate::Hidden);
        hidden.map_or(Ok(()), |number| {
            Err(format!(
                "a record of the open or aborted transaction {number} was read"
            ))
        })
    }
}

pub(super) fn describe_error(code: Code) -> String {
    format!("a Kafka request failed with {code:?}")
}

/// Runs a Kafka client on the operator's host.
pub(super) fn operator_call<T: 'static, F: Future<Output = Outcome<T>> + 'static>(
    stage: &mut Stage,
    what: &str,
    work: impl Fn(Peer) -> F + Clone + 'static,
) -> Outcome<T> {
    let host = Rc::clone(&stage.world.clients[OPERATOR]);
    let nodes = stage.world.nodes.len();
    stage.operator_call(what, move |_| {
        let mut peer = Peer::new(&host);
        peer.nodes = nodes;
        let done = Box::pin(work(peer));
        async move { Ok(done.await) }
    })?
}

pub(super) fn run(stage: &mut Stage) -> Outcome {
    set_up(stage, 3)?;
    let first = operator_call(stage, "join the group", async |mut peer| {
        Member::default()
            .join(&mut peer)
            .await
            .map_err(describe_error)
    })?;
    let history = start_load(stage);
    let compacts_from = stage.rng.below(3);
    for round in 0..3 {
        let node = stage.any_node();
        let goal = history.transactions_with_fate(Fate::Committed).len() + 4;
        match stage.rng.below(3) {
            0 => stage.world.crash(node, Loss::Unsynced),
            1 => stage.fail_power_within(node, 40),
            _ => {
                let others = Vec::from_iter(NODES.filter(|other| *other != node));
                set_partitioned(stage, &[node], &others, true);
                stage.wait(ms(2500))?;
                set_partitioned(stage, &[node], &others, false);
            }
        }
        if round == compacts_from {
            start_compaction(stage)?;
        }
        trim(stage, &history)?;
        stage.until("transactions commit", |_| {
            history.transactions_with_fate(Fate::Committed).len() >= goal
        })?;
    }
    stage.until("the operator aborts transactions", |_| {
        history.aborted.borrow().len() >= ABORTS
    })?;
    await_balanced(stage)?;
    let backup = loss::back_up(stage)?;
    history.is_closed.set(true);
    stage.until("the producers finish", |_| history.has_ended.get())?;
    check_group(stage, first)?;
    check(stage, &history, true)?;
    loss::restore_all(stage, &backup)?;
    check(stage, &history, false).map_err(|why| format!("after the restore: {why}"))
}

fn set_up(stage: &mut Stage, shards: u32) -> Outcome {
    for node in 0..stage.world.nodes.len() {
        stage.world.nodes[node].has_kafka.set(true);
        stage.world.crash(node, Loss::Nothing);
    }
    stage.operator_call("add shards", move |client| async move {
        client
            .with_timeout(SLOW)
            .namespaces()
            .add_partitions("default", 3, shards)
            .await
    })?;
    await_balanced(stage)?;
    operator_call(stage, "create the topics", async |mut peer| {
        for name in [EVENTS, PLAIN.0, COMPACTED.0] {
            let one = CreatableTopic::default()
                .with_name(topic(name))
                .with_num_partitions(3);
            let request =
                CreateTopicsRequest::default().with_topics(vec![one.with_replication_factor(-1)]);
            match peer.call(&request, 5, |it| it.topics[0].error_code).await {
                Ok(_) | Err(Code::TopicAlreadyExists) => {}
                Err(code) => return Err(describe_error(code)),
            }
        }
        Ok(())
    })
}

fn start_compaction(stage: &mut Stage) -> Outcome {
    operator_call(stage, "start compaction", async |mut peer| {
        let config = |(name, value): (&'static str, &'static str)| {
            AlterableConfig::default()
                .with_name(name.into())
                .with_value(Some(value.into()))
        };
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "1"),
        ]
        .map(config);
        let one = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(COMPACTED.0.into());
        let request =
            AlterConfigsRequest::default().with_resources(vec![one.with_configs(configs.into())]);
        peer.call(&request, 2, |it| it.responses[0].error_code)
            .await
            .map(drop)
            .map_err(describe_error)
    })
}

/// Deletes the older half of the idempotent producer's records.
fn trim(stage: &mut Stage, history: &History) -> Outcome {
    let offset = history.plain.get() / 2;
    history.trimmed.set(offset);
    let trim = move |mut peer: Peer| async move {
        peer.trim(PLAIN, offset as i64)
            .await
            .map_err(describe_error)
    };
    operator_call(stage, "delete records", trim).map(drop)
}

fn start_load(stage: &mut Stage) -> Rc<History> {
    let (transactions, aborted, plain, trimmed, is_closed, has_ended) = Default::default();
    let history = Rc::new(History {
        transactions,
        aborted,
        plain,
        trimmed,
        is_closed,
        has_ended,
        rng: stage.rng.fork().into(),
    });
    let own = Rc::clone(&history);
    let host = Rc::clone(&stage.world.clients[LOAD]);
    let books = Rc::clone(&stage.books);
    stage.add_load(move |operator| {
        let history = Rc::clone(&own);
        let host = Rc::clone(&host);
        let books = Rc::clone(&books);
        async move {
            let history = &*history;
            let report = |done: Outcome| {
                done.err()
                    .into_iter()
                    .for_each(|why| drop(books.broken.replace(Some(why))))
            };
            let choose = || (!history.is_closed.get()).then(|| history.below(4) > 0);
            let writer = |nth| Writer {
                peer: Peer::new(&host),
                operator: &operator,
                history,
                nth,
            };
            let transact =
                async |nth| report(writer(nth).run(choose).await.map_err(describe_error));
            let write = async {
                report(
                    writer::write_idempotently(&mut Peer::new(&host), history)
                        .await
                        .map_err(describe_error),
                )
            };
            let read = async { report(read_and_check_visibility(Peer::new(&host), history).await) };
            Box::pin(join3(join_all((0..WRITERS).map(transact)), write, read)).await;
            // Commit one transaction and then abort one, so that the last record of the key in the
            // compacted topic is an aborted record.
            let mut last = [true, false].into_iter();
            report(
                Box::pin(writer(0).run(|| last.next()))
                    .await
                    .map_err(describe_error),
            );
            history.has_ended.set(true);
        }
    });
    history
}

/// Reads a partition while transactions are open.
async fn read_and_check_visibility(mut peer: Peer, history: &History) -> Outcome {
    let mut offset = 0;
    while !history.is_closed.get() {
        let mut numbers = Vec::new();
        peer.fetch(PLACES[1], &mut offset, &mut numbers)
            .await
            .map_err(describe_error)?;
        history.check_none_hidden(&numbers)?;
    }
    Ok(())
}

/// Checks that the consumer group has survived the faults without a rebalance, and that a member of
/// an earlier generation cannot commit.
fn check_group(stage: &mut Stage, first: Member) -> Outcome {
    operator_call(stage, "check the group", move |mut peer| {
        let first = first.clone();
        async move {
            first.heartbeat(&mut peer).await.map_err(describe_error)?;
            first
                .join(&mut peer)
                .await
                .map_err(describe_error)?
                .commit(&mut peer, 2)
                .await
                .map_err(describe_error)?;
            match (
                first.commit(&mut peer, 1).await,
                group::fetch_committed_offset(&mut peer, group::GROUP).await,
            ) {
                (Err(Code::IllegalGeneration), Ok(2)) => Ok(()),
                other => Err(format!("an earlier generation has committed: {other:?}")),
            }
        }
    })
}

/// Checks that each transaction is visible in all its partitions and consumer group offsets, or in
/// none. If `is_whole` is set, also checks that nothing confirmed is lost.
fn check(stage: &mut Stage, history: &Rc<History>, is_whole: bool) -> Outcome {
    stage.wait(ms(500))?;
    let (logs, (start, plain), offsets) =
        operator_call(stage, "read everything", async |mut peer| {
            let mut logs = Vec::new();
            let mut offsets = Vec::new();
            for place in PLACES {
                logs.push(peer.read_all(place, 0).await.map_err(describe_error)?);
            }
            for nth in 0..WRITERS {
                offsets.push(
                    group::fetch_committed_offset(&mut peer, &writer::writer_name(nth))
                        .await
                        .map_err(describe_error)?,
                );
            }
            let start = peer.trim(PLAIN, 0).await.map_err(describe_error)?;
            Ok((
                logs,
                (
                    start as u64,
                    peer.read_all(PLAIN, start).await.map_err(describe_error)?,
                ),
                offsets,
            ))
        })?;
    logs.iter()
        .try_for_each(|log| history.check_none_hidden(log))?;
    let found = BTreeSet::from_iter(logs[0].iter().copied());
    let last_of = |nth| {
        found
            .iter()
            .rfind(|it| history.transactions.borrow()[**it as usize].0 == nth)
            .map_or(-1, |it| *it as i64)
    };
    let is_same = |log: &Vec<u64>| {
        log.len() == found.len() && log.iter().all(|number| found.contains(number))
    };
    let end = start + plain.len() as u64;
    let demands = [
        (
            logs[..3].iter().all(is_same),
            "the partitions have different transactions",
        ),
        (
            (0..WRITERS).map(last_of).eq(offsets.iter().copied()),
            "the offsets do not match the records",
        ),
        (
            logs[3]
                .last()
                .is_some_and(|last| !is_whole || Some(last) == found.last()),
            "compaction has lost the latest value",
        ),
        (
            found.is_disjoint(&history.aborted.borrow()),
            "a transaction that the operator aborted is visible",
        ),
        (logs[3].len() < found.len(), "nothing was compacted"),
        (
            start == history.trimmed.get(),
            "the log does not start where it was trimmed",
        ),
        (
            plain.iter().copied().eq(start..end),
            "the idempotent producer has a gap or a duplicate",
        ),
        (
            !is_whole || found.is_superset(&history.transactions_with_fate(Fate::Committed)),
            "a committed transaction is lost",
        ),
        (
            !is_whole || end == history.plain.get(),
            "a confirmed record is lost",
        ),
    ];
    demands.iter().find(|it| !it.0).map_or(Ok(()), |(_, why)| {
        Err(format!("{why}: {logs:?}, offsets {offsets:?}"))
    })
}
