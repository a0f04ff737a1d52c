//! Fan-ins and events together with limits, quotas, cancels and reused names.

use quorate_machine::apply_within;
use quorate_machine::command::Batch;
use quorate_machine::limits::{JOINS_RESERVE_BYTES, TIMERS_WITHDRAWN_MAX};
use quorate_machine::read::Earlier::{Removals, Signals, Steps};

use super::*;

#[test]
fn name_that_is_deleted_in_any_partition_can_be_used_again() {
    let mut cluster = cluster_with_queues();
    for at in [2, 3] {
        let mut again = steps(at, [child(0, 1, "jobs")]);
        again.put.push(Put {
            key: "fan-in/f".into(),
            delete: true,
            ..Put::default()
        });
        cluster.ok(at, again);
        cluster.drain();
    }
    assert_eq!(cluster.ready_messages("jobs").len(), 2);
}

fn cancel(at: u32, if_delayed: bool) -> Op {
    let cancel = Cancel {
        queue: "parts".into(),
        id: "event/e".into(),
        if_delayed,
        ..Cancel::default()
    };
    Transact {
        cancel: vec![cancel],
        ..steps(at, [])
    }
    .into()
}

#[test]
fn waiters_of_other_partitions_do_not_use_the_limits_of_partition_0() {
    let mut cluster = cluster_with_queues();
    cluster.define(set_limit("parts", 1));
    for at in 1..4 {
        assert_eq!(
            cluster.commit_join(0, wait(&at.to_string(), "parts", at)),
            Kept
        );
    }
    cluster.ok(0, transact("", "parts", &messages_for(0, "x")));
    let status = read::current_status(
        cluster.store(0),
        &partition_namespace(0),
        ("parts", ""),
        "event/1",
    );
    assert_eq!(
        status.expect("the queue").map(|it| it.message.state),
        Some(read::State::Delayed)
    );
    assert_eq!(cluster.commit_join(0, signal("1")), Delivered);
    cluster.pass_time(TIMEOUT_MS);
    assert_eq!(
        cluster.ready_messages("parts"),
        ["0 x -", "1 w 1", "2 w no event", "3 w no event"]
    );
}

#[test]
fn waiter_with_or_without_a_timer_ends_with_a_cancel_a_purge_or_its_queue() {
    let purge = Purge {
        namespace: partition_namespace(0),
        name: "parts".into(),
    };
    let endings = [
        (0, cancel(0, false)),
        (2, cancel(2, true)),
        (0, purge.into()),
        (0, delete("parts")),
    ];
    for (at, ending) in endings {
        for (limit, waited_ms) in [(0, 0), (9, 0), (9, TIMEOUT_MS)] {
            let mut cluster = cluster_with_queues();
            if limit > 0 {
                cluster.define(set_limit("parts", limit));
            }
            cluster.commit_join(1, wait("e", "parts", 1));
            cluster.ok(at, ending.clone());
            cluster.drain();
            if ending == delete("parts") {
                cluster.define(partitioned(plain("parts"), 4));
            }
            cluster.pass_time(waited_ms);
            assert_eq!(cluster.commit_join(0, signal("e")), Late, "{ending:?}");
            assert!(cluster.ready_messages("parts").is_empty(), "{ending:?}");
        }
    }
}

#[test]
fn signals_and_timeouts_need_no_quota() {
    let mut cluster = cluster_with_queues();
    cluster.ok(
        0,
        steps(
            0,
            [
                wait("a", "jobs", 0),
                wait("b", "parts", 1),
                timeout(2, "jobs"),
            ],
        ),
    );
    let quotas = Some(Quotas {
        bytes: 1,
        ..Quotas::default()
    });
    cluster.ok(
        0,
        PutNamespace {
            name: "default".into(),
            revision: 1,
            quotas,
        },
    );
    assert_eq!(
        ["a", "b"].map(|name| cluster.commit_join(0, signal(name))),
        [Delivered; 2]
    );
    cluster.pass_time(TIMEOUT_MS);
    assert_eq!(cluster.ready_messages("jobs").len(), 2);
}

#[test]
fn children_of_a_begun_fan_in_need_no_quota() {
    for last in [0, 2] {
        let mut cluster = cluster_with_queues();
        cluster.commit_join(0, child(0, 2, "jobs"));
        for (at, name) in [(0, "default"), (1, "default@1"), (2, "default@2")] {
            let quotas = Some(Quotas {
                bytes: 1,
                ..Quotas::default()
            });
            cluster.ok(
                at,
                PutNamespace {
                    name: name.into(),
                    revision: 1,
                    quotas,
                },
            );
        }
        cluster.commit_join(last, child(1, 2, "parts"));
        assert_eq!(cluster.ready_messages("parts"), ["1 d -"]);
    }
}

#[test]
fn new_names_cannot_fill_another_partition_beyond_its_reserve() {
    const BODY_BYTES: u64 = 40_000;
    let mut cluster = cluster_with_queues();
    let quotas = Some(Quotas {
        bytes: 1,
        ..Quotas::default()
    });
    cluster.ok(
        1,
        PutNamespace {
            name: "default@1".into(),
            revision: 1,
            quotas,
        },
    );
    let large = Message {
        body: vec![0; BODY_BYTES as usize].into(),
        ..message("", 1)
    };
    let fitting = JOINS_RESERVE_BYTES / BODY_BYTES + 1;
    for nth in 0..fitting + 2 {
        let key = format!("fan-in/{nth}");
        cluster.commit_join(
            0,
            Join {
                key,
                message: large.encode_to_vec().into(),
                ..child(0, 1, "parts")
            },
        );
    }
    assert_eq!(cluster.in_transit(), 2);

    cluster.ok(
        1,
        Purge {
            namespace: partition_namespace(1),
            name: "parts".into(),
        },
    );
    cluster.pass_time(1);
    assert_eq!(cluster.in_transit(), 0);
    assert_eq!(cluster.ready_messages("parts").len(), 2);
}

#[test]
fn client_needs_quota_to_reopen_a_fan_in() {
    let mut cluster = cluster_with_queues();
    let record = |of| {
        put(
            0,
            "fan-in/f",
            format!(r#"{{"fan_in":{{"of":{of},"remaining":1,"done":""}}}}"#),
        )
    };
    cluster.ok(0, record(2));
    let quotas = Some(Quotas {
        bytes: 1,
        ..Quotas::default()
    });
    cluster.ok(
        0,
        PutNamespace {
            name: "default".into(),
            revision: 1,
            quotas,
        },
    );
    cluster.ok(0, record(1));
    assert_eq!(cluster.commit_join(0, child(0, 1, "jobs")), Delivered);
    assert_eq!(
        cluster.run(0, record(1)),
        Err(Refusal::QuotaReached {
            what: "bytes",
            limit: 1
        })
    );
}

#[test]
fn no_child_of_an_open_fan_in_is_relayed_for_a_missing_queue() {
    let mut cluster = cluster_with_queues();
    let fits = |cluster: &Cluster| {
        read::check_join(
            cluster.store(0),
            &partition_namespace(0),
            &child(0, 3, "typo"),
        )
        .is_ok()
    };
    assert!(!fits(&cluster));
    cluster.commit_join(0, child(1, 3, "jobs"));
    assert!(!fits(&cluster));
    [0, 2]
        .into_iter()
        .for_each(|index| _ = cluster.commit_join(0, child(index, 3, "jobs")));
    assert!(fits(&cluster), "a duplicate publishes nothing");
}

#[test]
fn search_for_steps_in_transit_leaves_out_other_outboxes() {
    let mut cluster = cluster_with_queues();
    cluster.ok(
        1,
        transact(&partition_namespace(1), "parts", &messages_for(2, "m")),
    );
    cluster.ok(1, steps(1, [child(0, 2, "parts")]));
    let cargo = |namespace| {
        let found = read::step_outboxes(cluster.store(1), namespace).expect("a valid name");
        Vec::from_iter(found.into_iter().map(|outbox| outbox.cargo))
    };
    assert_eq!(cargo("default@0"), [Cargo::Joins]);
    assert!(cargo("other").is_empty());
}

#[test]
fn next_waiter_of_a_name_is_no_duplicate_of_the_unfinished_one() {
    for at in [0, 1] {
        let mut cluster = cluster_with_queues();
        for is_signalled in [true, true, false] {
            let mut again = steps(at, [wait("e", "parts", at)]);
            again.put.push(Put {
                key: "event/e".into(),
                delete: true,
                ..Put::default()
            });
            cluster.ok(at, again);
            cluster.drain();
            assert!(!is_signalled || cluster.commit_join(0, signal("e")) == Delivered);
        }
        cluster.pass_time(TIMEOUT_MS);
        assert_eq!(
            cluster.ready_messages("parts"),
            ["1", "1", "no event"].map(|header| format!("{at} w {header}"))
        );
    }
}

#[test]
fn full_queue_gets_only_a_share_of_the_outbox_for_steps() {
    let mut cluster = cluster_with_queues();
    cluster.ok(0, transact("", "jobs", &messages_for(0, "x")));
    cluster.ok(0, set_limit("jobs", 1));
    let message = Message {
        body: vec![0; 9 << 20].into(),
        ..Message::default()
    }
    .encode_to_vec()
    .into();
    cluster.commit_join(
        1,
        Join {
            key: "fan-in/large".into(),
            message,
            ..child(0, 1, "jobs")
        },
    );
    let fits = |queue| {
        read::check_join(
            cluster.store(0),
            &partition_namespace(0),
            &child(0, 1, queue),
        )
        .is_ok()
    };
    assert_eq!(["jobs", "parts"].map(fits), [false, true]);
}

#[test]
fn waiter_whose_key_is_deleted_times_out_in_its_own_partition() {
    for (at, is_limited) in [(0, false), (1, true)] {
        let mut cluster = cluster_with_queues();
        if is_limited {
            cluster.define(set_limit("parts", 9));
        }
        cluster.commit_join(at, wait("e", "parts", 1));
        cluster.ok(at, deletion(at, "event/e"));
        cluster.drain();
        assert!(cluster.ready_messages("parts").is_empty());
        cluster.pass_time(TIMEOUT_MS);
        assert_eq!(cluster.ready_messages("parts"), ["1 w no event"]);
    }
}

#[test]
fn signal_finds_its_timer_although_the_previous_message_arrives_after_that() {
    let mut cluster = cluster_with_queues();
    cluster.commit_join(0, wait("e", "parts", 0));
    cluster.ok(1, steps(1, [signal("e")]));
    cluster.ok(
        1,
        Transact {
            joins: vec![wait("e", "parts", 0)],
            ..deletion(1, "event/e")
        },
    );
    cluster.drain();
    assert_eq!(cluster.commit_join(0, signal("e")), Delivered);
}

#[test]
fn copy_of_a_waiter_that_a_client_publishes_is_deduplicated() {
    let mut cluster = cluster_with_queues();
    cluster.ok(0, steps(0, [signal("e"), wait("e", "jobs", 0)]));
    let woken = cluster.messages(0, "jobs");
    cluster.ok(0, transact("", "jobs", &woken));
    assert_eq!(cluster.ready_messages("jobs").len(), 1);
}

#[test]
fn limit_that_is_added_later_does_not_count_the_waiters_of_other_partitions() {
    let mut cluster = cluster_with_queues();
    let names = Vec::from_iter((0..=TIMERS_WITHDRAWN_MAX).map(|name| name.to_string()));
    for some in names.chunks(32) {
        cluster.ok(0, steps(0, some.iter().map(|name| wait(name, "parts", 1))));
    }
    assert_eq!(
        cluster.run(0, set_limit("parts", 1)),
        Err(Refusal::Postponed)
    );
    cluster.define(set_limit("parts", 1));
    cluster.ok(0, transact("", "parts", &messages_for(0, "x")));
    assert_eq!(cluster.commit_join(0, signal("7")), Delivered);
    assert_eq!(cluster.ready_messages("parts"), ["0 x -", "1 w 1"]);
}

#[test]
fn waiter_without_a_timer_can_be_rescheduled() {
    let mut cluster = cluster_with_queues();
    cluster.define(set_limit("parts", 9));
    cluster.ok(
        0,
        steps(
            0,
            [wait("moved", "parts", 1), wait("cancelled", "parts", 2)],
        ),
    );
    let later_ms = read::now_ms(cluster.store(0)).expect("the time") + 2 * TIMEOUT_MS;
    for (id, deliver_at_ms) in [("event/moved", later_ms), ("event/cancelled", 0)] {
        let queue = "parts".into();
        cluster.ok(
            0,
            Reschedule {
                namespace: partition_namespace(0),
                queue,
                id: id.into(),
                position: 0,
                deliver_at_ms,
            },
        );
    }
    cluster.pass_time(TIMEOUT_MS);
    assert!(cluster.ready_messages("parts").is_empty());
    cluster.pass_time(TIMEOUT_MS);
    assert_eq!(cluster.ready_messages("parts"), ["1 w no event"]);
}

#[test]
fn signal_wakes_its_waiter_although_its_transaction_deletes_the_name() {
    for at in [0, 2] {
        let mut cluster = cluster_with_queues();
        cluster.commit_join(0, wait("e", "parts", 1));
        cluster.ok(
            at,
            Transact {
                joins: vec![signal("e")],
                ..deletion(at, "event/e")
            },
        );
        cluster.drain();
        assert_eq!(cluster.ready_messages("parts"), ["1 w 1"]);
    }
}

#[test]
fn wait_and_signal_commit_together_in_an_entry_whose_work_budget_is_used_up() {
    let mut store = cluster_with_queues().store(0).clone();
    let command = Op::from(steps(0, [wait("e", "jobs", 0), signal("e")]));
    let entry = Batch::new(
        read::now_ms(&store).expect("the time"),
        vec![command.into()],
    )
    .encode();
    let replies = apply_within(&mut store, &entry, 1)
        .expect("memory works")
        .replies;
    let [Ok(Reply::Transacted(done))] = &replies[..] else {
        panic!("{replies:?}")
    };
    assert_eq!(Vec::from_iter(done.outcomes()), [Kept, Delivered]);
}

#[test]
fn deletion_beside_a_step_spares_an_open_name_and_frees_an_ended_one() {
    for at in [0, 2] {
        let mut cluster = cluster_with_queues();
        cluster.ok(
            0,
            steps(0, [child(0, 2, "jobs"), signal("e"), wait("e", "parts", 1)]),
        );
        cluster.ok(
            at,
            Transact {
                joins: vec![child(1, 2, "jobs")],
                ..deletion(at, "fan-in/f")
            },
        );
        cluster.ok(
            at,
            Transact {
                joins: vec![signal("e")],
                ..deletion(at, "event/e")
            },
        );
        cluster.drain();
        assert_eq!(cluster.ready_messages("jobs"), ["0 d -"]);
        assert_eq!(
            cluster.commit_join(0, child(0, 2, "jobs")),
            Kept,
            "the last child has freed the name"
        );
        assert_eq!(cluster.commit_join(0, wait("e", "parts", 1)), Delivered);
    }
}

#[test]
fn waiters_that_fill_their_queue_do_not_keep_signals_out() {
    let mut cluster = cluster_with_queues();
    cluster.ok(0, steps(0, [wait("a", "jobs", 0), wait("b", "jobs", 0)]));
    cluster.ok(0, set_limit("jobs", 1));
    cluster.commit_join(1, wait("relayed", "jobs", 0));
    assert_eq!(
        ["a", "b", "relayed"].map(|name| cluster.commit_join(0, signal(name))),
        [Delivered; 3]
    );
    assert_eq!(cluster.ready_messages("jobs").len(), 2);
    cluster.define(set_limit("jobs", 3));
    assert_eq!(cluster.ready_messages("jobs").len(), 3);
}

#[test]
fn rescheduled_waiter_keeps_its_record() {
    let mut cluster = cluster_with_queues();
    cluster.commit_join(0, wait("e", "jobs", 0));
    let deliver_at_ms = read::now_ms(cluster.store(0)).expect("the time") + 3 * KEPT_MS;
    cluster.ok(
        0,
        Reschedule {
            queue: "jobs".into(),
            position: 1,
            deliver_at_ms,
            ..Reschedule::default()
        },
    );
    cluster.pass_time(2 * KEPT_MS);
    assert_eq!(cluster.commit_join(0, signal("e")), Delivered);
}

#[test]
fn step_in_transit_is_found_behind_any_number_of_newer_ones() {
    let mut cluster = cluster_with_queues();
    cluster.ok(1, steps(1, [signal("first")]));
    for round in 0..10 {
        cluster.ok(
            1,
            steps(1, (0..30).map(|nth| signal(&format!("{round}-{nth}")))),
        );
    }
    let store = cluster.store(1);
    let outbox = read::outboxes(store, Some(&partition_namespace(1)))
        .expect("the outboxes")
        .remove(0);
    let is_found = |key, earlier| {
        read::last_of_name(store, &outbox.key, key, 0..u64::MAX, earlier)
            .expect("a read")
            .is_some()
    };
    assert!(is_found("event/first", Steps) && is_found("event/first", Signals));
    assert!(!is_found("event/first", Removals) && !is_found("event/other", Steps));
}

#[test]
fn late_children_that_delete_their_name_do_not_complete_it() {
    let mut cluster = cluster_with_queues();
    cluster.commit_join(0, timeout(2, "jobs"));
    cluster.pass_time(TIMEOUT_MS);
    for index in 0..2 {
        cluster.ok(
            index,
            Transact {
                joins: vec![child(index, 2, "jobs")],
                ..deletion(index, "fan-in/f")
            },
        );
        cluster.drain();
    }
    assert_eq!(cluster.ready_messages("jobs").len(), 1);
}
