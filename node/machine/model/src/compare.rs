//! Compares the state machine's responses, effects and state with the reference model's.

use std::collections::BTreeSet;
use std::fmt::Debug;

use quorate_machine::Applied;
use quorate_machine::command::Away;
use quorate_machine::command::{Retain, Start, StartKind};
use quorate_machine::effect::{Effect, Lease};
use quorate_machine::limits::TRACE_BYTES_MAX;
use quorate_machine::read::{
    self, KvEntry, NamespaceInfo, Peeked, QueueInfo, ReadError, State, SubInfo, TraceEvent,
    UserInfo,
};
use quorate_machine::reply::Outcome;
use quorate_machine::split;
use quorate_machine::store::Read;
use quorate_machine::tables::{EventKind, Table};

use crate::event::Event;
use crate::naive::{Known, Naive, Queue, Sub};
use crate::namespaces::{Held, parts};
use crate::view;

/// `Ok`, or a description of the mismatch.
pub type Same = Result<(), String>;

/// Identifies a queue when reading the real state machine. For a partitioned queue, the namespace
/// includes the partition.
#[derive(Clone, Copy)]
struct QueueName<'a> {
    namespace: &'a str,
    name: &'a str,
}

pub(crate) fn check_equal<T: PartialEq + Debug>(what: &str, given: &T, expected: &T) -> Same {
    if given == expected {
        return Ok(());
    }
    Err(format!(
        "{what}: {given:?}, and the model says {expected:?}"
    ))
}

pub(crate) fn read_error(error: impl std::fmt::Display) -> String {
    format!("a read failed: {error}")
}

/// Compares an entry's responses and effects with the model's.
pub fn answers(applied: &Applied, expected: &[Outcome], naive: &Naive) -> Same {
    naive.wrong.clone().map_or(Ok(()), Err)?;
    check_equal("number of answers", &applied.replies.len(), &expected.len())?;
    for (at, (given, expected)) in applied.replies.iter().zip(expected).enumerate() {
        check_equal(
            &format!("answer to command {at}"),
            &view::reply(given),
            &view::reply(expected),
        )?;
    }
    let [given, expected] = [&applied.effects, &naive.effects].map(|all| view::effects(all));
    let same = given.iter().zip(&expected).take_while(|(a, b)| a == b);
    let same = same.count();
    // Failure reports are truncated, so show the effects from the first difference on.
    let [given, expected] = [&given, &expected].map(|all| &all[same..all.len().min(same + 2)]);
    check_equal(
        &format!("effects after the first {same}"),
        &given,
        &expected,
    )
}

/// Tells the model which obsolete rows the real state machine has not garbage-collected yet. While
/// a queue has such rows, its first stored position is not compared. If a deleted queue has left
/// rows, the model expects a tick to be due at once.
pub fn note_sweeps(store: &impl Read, naive: &mut Naive) -> Same {
    let table = Table::Garbage as u8;
    let mut from = vec![table];
    let end = [table + 1];
    naive.unswept = false;
    naive.splitting.has_departed_rows = split::is_sweeping(store).map_err(read_error)?;
    if !naive.splitting.has_departed_rows {
        naive.splitting.forget_departed();
    }
    naive
        .queues
        .values_mut()
        .for_each(|queue| queue.is_unswept = false);
    while let Some((key, _)) = store.first(&from, &end).map_err(read_error)? {
        let id = key
            .get(6..14)
            .and_then(|id| id.try_into().ok())
            .map(u64::from_be_bytes);
        let queue = naive.queues.values_mut().find(|queue| Some(queue.id) == id);
        match (key[1], queue) {
            (19 | 20, _) => {}
            // The machine may keep work for a consumer that has ended. That work makes a tick due.
            (1 | 2 | 8 | 9 | 10 | 14..=18, _) | (_, None) => naive.unswept = true,
            (3..=6 | 12 | 13, Some(queue)) => queue.is_unswept = true,
            // The model itself tracks the other background work: scans, detaches, assignments.
            (_, Some(_)) => {}
        }
        from = [&key[..], &[0]].concat();
    }
    Ok(())
}

/// Checks that the real state machine and the model agree on when the next tick is due.
pub fn deadline(applied: &Applied, naive: &Naive) -> Same {
    let given = applied.next_deadline_ms;
    if naive.splitting.importing.is_some() {
        return check_equal("the next deadline of an import", &given, &None);
    }
    let expected = view::next_deadline(naive);
    // After a shard split, the real state machine's next tick may be earlier than the model's. It
    // still has timers and cleanup work for the namespaces that moved away.
    if naive.splitting.has_departed_rows
        && given.unwrap_or(u64::MAX) <= expected.unwrap_or(u64::MAX)
    {
        return Ok(());
    }
    let is_at_once = given.is_some_and(|due_ms| due_ms <= naive.now_ms);
    let mut subs = naive.queues.values().flat_map(|queue| queue.subs.values());
    let is_behind = subs.any(|sub| !sub.following.is_empty() || sub.is_behind());
    let left = [
        (naive.unswept, "of what was deleted"),
        (!naive.ending.is_empty(), "of consumers that end"),
        (is_behind, "of a subscription that is behind"),
        (!naive.leaving.is_empty(), "of consumers that leave"),
        (!naive.unassigned.is_empty(), "of what is to be handed out"),
        (!naive.over_limit().is_empty(), "of what is over a limit"),
        (!naive.unsent.is_empty(), "of what is to be forwarded"),
        (!naive.outcomes.is_empty(), "of the outcomes of steps"),
    ];
    let left: Vec<&str> = left
        .iter()
        .filter(|(is_left, _)| *is_left)
        .map(|(_, what)| *what)
        .collect();
    if !left.is_empty() {
        let now_ms = naive.now_ms;
        return match is_at_once {
            true => Ok(()),
            false => Err(format!(
                "the rest {} is due at {now_ms}, not at {given:?}",
                left.join(", ")
            )),
        };
    }
    // The state machine's next tick may be earlier than the model's. Obsolete messages can be due
    // for cleanup or expiry, and a retention timer can remain after its batch is deleted.
    let has_other_bounds = |queue: &Queue| {
        let Retain {
            for_ms,
            bytes,
            count,
            latest_per_key,
            ..
        } = queue.settings.retain;
        for_ms > 0 && (bytes > 0 || count > 0 || latest_per_key)
    };
    let may_be_early = naive.had_options
        || naive
            .queues
            .values()
            .any(|queue| queue.is_unswept || has_other_bounds(queue));
    let is_early = given.is_some_and(|given| expected.is_none_or(|expected| given < expected));
    if may_be_early && (is_at_once || is_early) {
        return Ok(());
    }
    check_equal("next deadline", &given, &expected)
}

/// Checks that each new lease delivers the messages that were published.
pub fn sent(store: &impl Read, applied: &Applied, naive: &Naive) -> Same {
    for effect in &applied.effects {
        let Effect::Assigned { lease, .. } = effect else {
            continue;
        };
        let Some(queue) = naive.queues.values().find(|queue| queue.id == lease.queue) else {
            continue;
        };
        let sent = read::lease_messages(store, lease).map_err(read_error)?;
        check_equal(
            "number of messages of a lease",
            &sent.len(),
            &(lease.count as usize),
        )?;
        for (sent, single) in sent.iter().zip(view::singles(lease)) {
            let row = queue.message(sent.position);
            let position = single.first_position;
            let token = single.first_token;
            check_equal("leased", &(sent.position, sent.token), &(position, token))?;
            let given = (sent.published_at_ms, &sent.message);
            check_equal(
                &format!("message {position}"),
                &given,
                &(row.published_at_ms, &row.bytes),
            )?;
        }
    }
    Ok(())
}

/// Checks that every read of the real state machine's state returns what the model predicts.
pub fn reads(store: &impl Read, naive: &Naive) -> Same {
    check_equal(
        "time",
        &read::now_ms(store).map_err(read_error)?,
        &naive.now_ms,
    )?;
    check_equal(
        "active version",
        &read::active_version(store).map_err(read_error)?,
        &naive.version(),
    )?;
    compare_exchanges(store, naive)?;
    crate::partitions::compare::outboxes(store, naive)?;
    check_equal(
        "data loss epoch",
        &read::data_loss_epoch(store).map_err(read_error)?,
        &naive.data_loss_epoch,
    )?;
    for (path, queue) in &naive.queues {
        let (namespace, name) = parts(path);
        let bound = queue
            .partitioning
            .map(|row| quorate_terms::partitions::bind(namespace, row.own));
        let namespace = bound.as_deref().unwrap_or(namespace);
        let queue_name = QueueName { namespace, name };
        compare_subs(store, naive, queue_name, queue)?;
        compare_stored_messages(store, queue_name, queue)?;
        crate::workflows::compare::runs(store, namespace, name, queue)?;
        let declared = read::declared(store, namespace, name).map_err(read_error)?;
        let default = queue.subs.get("default").map(|sub| sub.id);
        let consumers = naive
            .active_consumers(queue.id)
            .filter(|(_, row)| Some(row.sub) == default)
            .count() as u32;
        check_equal(
            "options",
            &(&declared.options, declared.consumers),
            &(&queue.declared.options, consumers),
        )?;
        compare_traces(store, queue_name, queue)?;
        for (sub_name, sub) in &queue.subs {
            let stat = without_compressed_sizes(
                read::stat(store, namespace, name, sub_name).map_err(read_error)?,
            );
            check_equal(
                &format!("figures of {path}/{sub_name}"),
                &stat,
                &view::stat(queue, sub, naive),
            )?;
            compare_consumers(store, naive, queue_name, sub_name, sub)?;
            compare_peeks(store, naive, queue_name, sub_name, queue, sub, None)?;
            for state in [
                State::Ready,
                State::Leased,
                State::Delayed,
                State::Retrying,
                State::Parked,
            ] {
                compare_peeks(store, naive, queue_name, sub_name, queue, sub, Some(state))?;
            }
            compare_leases(store, naive, sub)?;
            compare_statuses(store, naive, queue_name, sub_name, queue, sub)?;
        }
    }
    compare_namespaces(store, naive)?;
    compare_users(store, naive)?;
    compare_audit_log(store, naive)?;
    let listed = read::consumers(store).map_err(read_error)?;
    let listed: Vec<_> = listed
        .iter()
        .map(|row| {
            (
                row.consumer,
                row.generation,
                row.credit,
                row.session_timeout_ms,
            )
        })
        .collect();
    let expected: Vec<_> = naive
        .consumers
        .iter()
        .map(|(id, row)| (*id, row.generation, row.credit, row.session_timeout_ms))
        .collect();
    check_equal("consumers", &listed, &expected)
}

/// Compares a subscription's options, and the status of each of its message ids.
fn compare_statuses(
    store: &impl Read,
    naive: &Naive,
    QueueName { namespace, name }: QueueName<'_>,
    sub_name: &str,
    queue: &Queue,
    sub: &Sub,
) -> Same {
    check_equal(
        "options",
        &read::sub_options(store, namespace, name, sub_name).map_err(read_error)?,
        &sub.options,
    )?;
    let ids: BTreeSet<&str> = sub
        .rows
        .iter()
        .map(|row| &*row.id)
        .filter(|id| !id.is_empty())
        .collect();
    // Skip a subscription that lags in scanning: its unscanned messages may be deleted already.
    for id in ids.into_iter().filter(|_| !sub.is_behind()) {
        let found = read::status(store, namespace, (name, sub_name), id).map_err(read_error)?;
        check_equal(
            &format!("the status of {id:?} in {name}/{sub_name}"),
            &found,
            &naive.status((queue, sub), id),
        )?;
    }
    Ok(())
}

/// Compares the audit log, read in pages and from a start time.
fn compare_audit_log(store: &impl Read, naive: &Naive) -> Same {
    let since_ms = naive
        .acts
        .get(naive.acts.len() / 2)
        .map_or(0, |act| act.time_ms);
    for since_ms in [0, since_ms] {
        let mut found = Vec::new();
        let mut from = 0;
        loop {
            let page = read::acts(store, since_ms, "", from, 7).map_err(read_error)?;
            found.extend(page.acts.into_iter().map(|(_, act)| act));
            from = page.next;
            if from == 0 {
                break;
            }
        }
        let expected = naive
            .acts
            .iter()
            .filter(|act| act.time_ms >= since_ms)
            .cloned()
            .collect();
        check_equal("the acts", &found, &expected)?;
    }
    Ok(())
}

/// Compares the users, the revisions that commands are checked against, and the catalogue.
fn compare_users(store: &impl Read, naive: &Naive) -> Same {
    let mut found: Vec<UserInfo> = Vec::new();
    let mut after: String = String::new();
    loop {
        let (page, more) = read::users(store, &after, 2).map_err(read_error)?;
        found.extend(page);
        match found.last() {
            Some(last) if more => after.clone_from(&last.name),
            _ => break,
        }
    }
    let expected = naive
        .users
        .iter()
        .map(|(name, Known { id, revision, user })| UserInfo {
            id: *id,
            revision: *revision,
            name: name.clone(),
            user: user.clone(),
        });
    check_equal("users", &found, &expected.collect())?;
    for user in &found {
        check_equal(
            "a revision",
            &read::revision_of(store, user.id).map_err(read_error)?,
            &user.revision,
        )?;
    }
    check_equal(
        "whether there are users",
        &read::revision_of(store, 0).map_err(read_error)?,
        &u64::from(naive.had_users),
    )?;
    check_equal(
        "the catalogue's progress",
        &read::catalogue_progress(store).map_err(read_error)?,
        &naive.progress,
    )?;
    check_equal(
        "the catalogue",
        &read::catalogue(store).map_err(read_error)?,
        &naive.catalogue(),
    )
}

/// Compares the namespaces and their contents.
fn compare_namespaces(store: &impl Read, naive: &Naive) -> Same {
    let mut found: Vec<NamespaceInfo> = Vec::new();
    let mut after: String = String::new();
    loop {
        let (page, more) = read::namespaces(store, &after, 1).map_err(read_error)?;
        found.extend(page);
        match found.last() {
            Some(last) if more => after.clone_from(&last.name),
            _ => break,
        }
    }
    let mut names: Vec<&str> = naive.spaces.keys().map(String::as_str).collect();
    names.push("default");
    names.sort_unstable();
    names.dedup();
    check_equal(
        "namespaces",
        &found.iter().map(|one| one.name.as_str()).collect(),
        &names,
    )?;
    for found in found {
        let name = &found.name;
        let space = naive.space(name).map_err(|refusal| refusal.to_string())?;
        check_equal(
            "a namespace",
            &(found.revision, found.quotas),
            &(space.revision, space.quotas),
        )?;
        check_equal(
            "keys",
            &(found.keys, found.idempotency_keys),
            &naive.keys_in(name),
        )?;
        let NamespaceInfo {
            queues,
            subscriptions,
            consumers,
            producers,
            ..
        } = found;
        let held = Held {
            queues,
            subscriptions,
            consumers,
            producers,
        };
        check_equal(
            &format!("what {name} has"),
            &held,
            &naive.held_in(name, space.id),
        )?;
        compare_queues(store, naive, name)?;
        compare_kv(store, naive, name)?;
    }
    Ok(())
}

/// Compares a namespace's KV, read in pages and key by key.
fn compare_kv(store: &impl Read, naive: &Naive, namespace: &str) -> Same {
    let expected: Vec<KvEntry> = naive
        .kv
        .iter()
        .map(|(path, kept)| (parts(path), kept))
        .filter(|((of, _), _)| *of == namespace)
        .map(|((_, key), kept)| KvEntry {
            key: key.into(),
            version: kept.version,
            value: kept.value.clone(),
            expires_ms: kept.expires_ms.unwrap_or(0),
        })
        .collect();
    let mut found: Vec<KvEntry> = Vec::new();
    let mut after: String = String::new();
    loop {
        let (page, more) = read::kv_keys(store, namespace, "", &after, 3).map_err(read_error)?;
        found.extend(page);
        match found.last() {
            Some(last) if more => after = last.key.clone(),
            _ => break,
        }
    }
    check_equal("the state", &found, &expected)?;
    let mut keys: Vec<String> = expected.iter().map(|entry| entry.key.clone()).collect();
    keys.push("nothing is there".into());
    let pages: Result<Vec<_>, _> = keys
        .chunks(100)
        .map(|keys| read::kv(store, namespace, keys))
        .collect();
    check_equal(
        "the state, key by key",
        &pages.map_err(read_error)?.concat(),
        &expected,
    )
}

/// Compares the leases of each consumer of a subscription, in token order.
fn compare_leases(store: &impl Read, naive: &Naive, sub: &Sub) -> Same {
    for consumer in naive
        .consumers
        .iter()
        .filter(|(_, row)| (row.queue, row.sub) == (sub.queue, sub.id))
    {
        let given = read::held(store, *consumer.0).map_err(read_error)?;
        let leases: Vec<Lease> = given.leases.iter().flat_map(view::singles).collect();
        let mut expected: Vec<Lease> = sub
            .held(*consumer.0)
            .into_iter()
            .map(|at| sub.lease(at))
            .collect();
        expected.sort_by_key(|lease| lease.first_token);
        let what = format!("what {} holds", consumer.0);
        check_equal(
            &what,
            &(leases, given.next_token),
            &(expected, sub.last_token + 1),
        )?;
    }
    Ok(())
}

/// Compares a subscription's consumers, and how many messages each holds.
fn compare_consumers(
    store: &impl Read,
    naive: &Naive,
    QueueName { namespace, name }: QueueName<'_>,
    sub_name: &str,
    sub: &Sub,
) -> Same {
    let listed = read::consumers_of(store, namespace, name, sub_name).map_err(read_error)?;
    let given = listed.into_iter().map(|one| {
        (
            one.consumer,
            one.label,
            one.credit,
            one.outstanding,
            one.is_away,
            one.credit_bytes,
            one.generation,
        )
    });
    let here = naive
        .consumers
        .iter()
        .filter(|(_, row)| (row.queue, row.sub) == (sub.queue, sub.id));
    let expected = here.map(|(id, row)| {
        let held = sub.held(*id).len() as u64;
        let is_away = row.away != Away::No;
        (
            *id,
            row.label.clone(),
            row.credit,
            held,
            is_away,
            row.credit_bytes,
            row.generation,
        )
    });
    let given: Vec<_> = given.collect();
    let expected: Vec<_> = expected.collect();
    check_equal(
        &format!("consumers of {name}/{sub_name}"),
        &given,
        &expected,
    )
}

/// Zeroes the bytes saved by compression, which the invariant checks verify instead of the model.
fn without_compressed_sizes(stat: read::Stat) -> read::Stat {
    read::Stat {
        saved_bytes: 0,
        ..stat
    }
}

fn compare_queues(store: &impl Read, naive: &Naive, namespace: &str) -> Same {
    let (mut listed, more) = read::queues(store, namespace, "", 0).map_err(read_error)?;
    listed
        .iter_mut()
        .for_each(|queue| queue.stat = queue.stat.map(without_compressed_sizes));
    let info = |(path, row): (&String, &Queue)| QueueInfo {
        is_log: false,
        name: parts(path).1.into(),
        settings: row
            .subs
            .get("default")
            .map(|sub| (sub.settings, sub.filter.clone(), sub.forward.clone())),
        created_at_ms: row.created_at_ms,
        queue: row.settings,
        revision: row.revision,
        routes: row.routes.clone(),
        stat: row
            .subs
            .get("default")
            .filter(|_| row.partitioning.is_none_or(|it| it.own > 0))
            .map(|sub| view::stat(row, sub, naive)),
        partitions: row.partitioning.map_or(0, |it| it.count),
    };
    let here = naive
        .queues
        .iter()
        .filter(|(path, _)| parts(path).0 == namespace);
    let expected: Vec<QueueInfo> = here.map(info).collect();
    check_equal("queues", &(listed, more), &(expected, false))
}

fn compare_subs(
    store: &impl Read,
    naive: &Naive,
    QueueName { namespace, name }: QueueName<'_>,
    queue: &Queue,
) -> Same {
    let mut listed = read::subs(store, namespace, name).map_err(read_error)?;
    listed
        .iter_mut()
        .for_each(|sub| sub.stat = without_compressed_sizes(sub.stat));
    let info = |(name, sub): (&String, &Sub)| SubInfo {
        options: sub.options.clone(),
        name: name.clone(),
        settings: sub.settings,
        filter: sub.filter.clone(),
        forward: sub.forward.clone(),
        revision: sub.revision,
        paused: sub.is_paused,
        stat: view::stat(queue, sub, naive),
    };
    let expected: Vec<SubInfo> = queue.subs.iter().map(info).collect();
    check_equal(&format!("subscriptions of {name}"), &listed, &expected)
}

/// Compares the traces of a sample of messages, in each existing subscription.
fn compare_traces(
    store: &impl Read,
    QueueName { namespace, name }: QueueName<'_>,
    queue: &Queue,
) -> Same {
    let trace_bytes = queue.settings.trace_bytes;
    let step = queue.messages.len() / 5 + 1;
    for position in queue
        .positions()
        .step_by(step)
        .filter(|_| !queue.is_trace_cut)
    {
        let mut found: Vec<TraceEvent> = Vec::new();
        let mut from: u64 = 0;
        loop {
            match read::trace(store, namespace, name, position, from) {
                Ok(page) => {
                    found.extend(page.events);
                    from = page.next;
                }
                Err(ReadError::Refused(_)) if trace_bytes == 0 => {}
                Err(error) => return Err(read_error(error)),
            }
            if from == 0 {
                break;
            }
        }
        let of_queue = [("", &queue.traced)].into_iter();
        let of_subs = queue
            .subs
            .iter()
            .map(|(name, sub)| (name.as_str(), &sub.traced));
        for (sub, expected) in of_queue.chain(of_subs) {
            let is_of_queue = |kind| matches!(kind, EventKind::Published | EventKind::Purged);
            let is_of = |one: &&TraceEvent| {
                one.subscription == sub && (!sub.is_empty() || is_of_queue(one.kind))
            };
            let found = found.iter().filter(is_of);
            let found: Vec<Event> = found
                .map(|one| view::normalize_event(position, one))
                .collect();
            let all = expected
                .iter()
                .filter(|one| one.position == position && trace_bytes > 0);
            let mut expected: Vec<Event> = all.cloned().collect();
            // A message trace with a small size limit may have dropped its oldest events.
            if trace_bytes < TRACE_BYTES_MAX {
                expected.drain(..expected.len().saturating_sub(found.len()));
            }
            check_equal(
                &format!("what became of {position} of {name} in {sub:?}"),
                &found,
                &expected,
            )?;
        }
    }
    Ok(())
}

/// Compares a queue's stored and missing messages, from the first position on.
fn compare_stored_messages(
    store: &impl Read,
    QueueName { namespace, name }: QueueName<'_>,
    queue: &Queue,
) -> Same {
    if queue.is_unswept {
        return Ok(());
    }
    let mut found = Vec::new();
    let mut missing = Vec::new();
    let mut at = 1;
    while at < queue.next_position() {
        let start = Start {
            kind: StartKind::Position.into(),
            at,
        };
        let page = read::messages(store, namespace, name, &start, 5).map_err(read_error)?;
        check_equal(
            "where the page begins, and the end",
            &(page.from, page.end),
            &(at, queue.next_position()),
        )?;
        if page.next <= at {
            return Err(format!("reading {name} does not get on from {at}"));
        }
        at = page.next;
        found.extend(page.messages.into_iter().map(|row| {
            (
                row.position,
                row.published_at_ms,
                row.due_ms.unwrap_or(row.published_at_ms),
                row.message,
            )
        }));
        missing.extend(page.missing.into_iter().flat_map(|(from, to)| from..to));
    }
    let all = || queue.positions().zip(&queue.messages);
    let expected: Vec<_> = all()
        .filter(|(position, _)| queue.is_stored(*position) && !queue.is_superseded(*position))
        .map(|(position, row)| (position, row.published_at_ms, row.due_ms, row.bytes.clone()))
        .collect();
    check_equal(&format!("what {name} stores"), &found, &expected)?;
    // Ignore messages that were superseded by a later message with the same key. Whether a read
    // reports them as missing depends on whether retention removed their batch first.
    let is_superseded =
        |position: &u64| queue.positions().contains(position) && queue.is_superseded(*position);
    missing.retain(|position| !is_superseded(position));
    let is_missing = |position: &u64| !queue.is_stored(*position) && !is_superseded(position);
    let expected: Vec<u64> = (1..queue.next_position()).filter(is_missing).collect();
    check_equal(&format!("what is missing of {name}"), &missing, &expected)
}

fn compare_peeks(
    store: &impl Read,
    naive: &Naive,
    QueueName { namespace, name }: QueueName<'_>,
    sub_name: &str,
    queue: &Queue,
    sub: &Sub,
    state: Option<State>,
) -> Same {
    // Read in small pages, to test the page boundaries too.
    let mut found: Vec<Peeked> = Vec::new();
    let mut from: u64 = 0;
    loop {
        let (page, next) =
            read::peek(store, namespace, name, sub_name, from, 7, state).map_err(read_error)?;
        found.extend(page);
        from = next;
        if next == 0 {
            break;
        }
    }
    let what = format!("messages of {name}/{sub_name} in state {state:?}");
    check_equal(&what, &found, &view::peek(naive, (queue, sub), 0, state))
}

fn compare_exchanges(store: &impl Read, naive: &Naive) -> Same {
    for namespace in naive.spaces.keys().map(String::as_str).chain([""]) {
        let Some(topology) = naive
            .topologies
            .get(&naive.space(namespace).map_err(read_error)?.id)
        else {
            continue;
        };
        let found = read::exchanges(store, namespace, "").map_err(read_error)?.0;
        let expected: Vec<_> = topology
            .exchanges
            .iter()
            .map(|(name, (one, _))| (name.clone(), one.clone()))
            .collect();
        check_equal("exchanges", &found, &expected)?;
        for (name, _) in found {
            let found = read::bindings(store, namespace, read::Bindings::From(&name), &[])
                .map_err(read_error)?
                .0;
            let expected: Vec<_> = topology
                .bindings
                .iter()
                .map(|(one, _)| one)
                .filter(|one| one.source == name)
                .collect();
            if found.len() != expected.len() || !found.iter().all(|one| expected.contains(&one)) {
                return Err(format!(
                    "the bindings of {name} are {found:?}, not {expected:?}"
                ));
            }
        }
    }
    Ok(())
}
