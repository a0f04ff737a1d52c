//! Tests forward rules whose target queue does not exist in the forwarding partition.

use quorate_machine::command::{Cargo, CreateSub, DeleteQueue, Forward, OnFull, Op, Settings};

use super::{Cluster, messages_for, partition_namespace, partitioned, plain, publish};

#[test]
fn copy_is_relayed_although_its_entry_deletes_the_source() {
    let short = CreateSub {
        queue: "jobs".into(),
        name: "short".into(),
        settings: Settings {
            max_lag: 1,
            on_lag: OnFull::DropOldest.into(),
            ..Settings::default()
        },
        forward: Forward {
            dropped: "dead".into(),
            ..Forward::default()
        },
        ..CreateSub::default()
    };
    let queues: [Op; 3] = [
        plain("dead").into(),
        partitioned(plain("jobs"), 2),
        short.into(),
    ];
    let mut cluster = Cluster::modelled().with_definitions(queues);
    cluster.ok(
        0,
        DeleteQueue {
            name: "jobs".into(),
            ..DeleteQueue::default()
        },
    );
    let deletion = cluster.relay_of(0, 1, Cargo::Definitions);
    let overflow = publish(&partition_namespace(1), "jobs", &messages_for(1, "ab"));
    cluster
        .world(1)
        .entry(vec![overflow.into(), deletion.into()]);
    cluster.drain();
    assert_eq!(cluster.bodies(0, "dead"), "a");
}
