//! Finds the log entry that applied each client write, and checks that the client's response
//! matches that entry's result.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::command::{Order, Outcome as Settling, Settings};
use quorate_machine::reply::{Refusal, Reply};

use super::{CHECK, ORDER, Witness};
use crate::check::history_index::{Fate, Op, send_outcome, settle_outcome};
use crate::check::log_effects::{Done, Settled, Transacted, reason_code};
use crate::history::{Answer, Call, How};

const ABSENT: &str = "absent";
const ONCE: &str = "once";

/// The index of a log entry that may have applied an operation, and whether that entry's result
/// matches the operation's response.
type Candidate = (u64, bool);

impl<'a> Witness<'a, '_> {
    /// Checks a completed write. If the response implies that a log entry applied the write,
    /// returns that entry's index.
    pub(super) fn check_write(
        &mut self,
        op: &Op<'a>,
        at: Duration,
        answer: &Answer,
    ) -> Option<u64> {
        let candidates = self.witness_candidates(op, answer)?;
        self.checked.writes += 1;
        self.pick_witness(op, at, answer, &candidates)
    }

    fn witness_candidates(&self, op: &Op<'_>, answer: &Answer) -> Option<Vec<Candidate>> {
        let facts = self.facts;
        Some(match (op.call, answer) {
            (Call::Publish { body, queue, .. }, Answer::Receipt { position, .. }) => {
                let rows = facts.publishes.get(body).map_or(&[][..], Vec::as_slice);
                rows.iter()
                    .map(|row| {
                        let there = row
                            .outcome
                            .is_ok_and(|at| at.position == *position && at.is_there);
                        (row.index, row.queue == *queue && there)
                    })
                    .collect()
            }
            (Call::Transact { number, .. }, _) => {
                return self.transaction_candidates(*number, answer);
            }
            (
                Call::Settle {
                    queue,
                    position,
                    token,
                    how,
                },
                Answer::Done | Answer::Refused(_),
            ) => {
                let refused = match answer {
                    Answer::Refused(reason) if is_lease_error(reason) => Some(reason.as_str()),
                    Answer::Refused(_) => return None,
                    _ => None,
                };
                let rows = facts.settles.get(&(queue.clone(), *position, *token));
                rows.map_or(&[][..], Vec::as_slice)
                    .iter()
                    .filter(|row| matches_settle(row, to_wire(*how)))
                    .map(|row| {
                        (
                            row.index,
                            row.refusal.is_none_or(|refusal| refusal == refused),
                        )
                    })
                    .collect()
            }
            (
                Call::CreateQueue {
                    queue,
                    total,
                    lease_ms,
                    backoff_ms,
                },
                _,
            ) => {
                let meant = (*total, *lease_ms, *backoff_ms);
                let rows = facts.creates.get(queue).map_or(&[][..], Vec::as_slice);
                let of_it = rows
                    .iter()
                    .filter(|row| requested_settings(&row.command.settings) == meant);
                let rows = of_it.map(|row| (row.index, matches_create(row, answer)));
                match answer {
                    Answer::Created(_) => rows.collect(),
                    Answer::Refused(reason) if reason == "QUEUE_EXISTS" => rows.collect(),
                    _ => return None,
                }
            }
            // A retried delete succeeds even if the queue no longer exists.
            (Call::DeleteQueue { queue }, Answer::Done) => {
                candidates_for(&facts.deletes, queue, |outcome| {
                    matches!(outcome, Ok(_) | Err(Refusal::UnknownQueue(_)))
                })
            }
            (Call::OpenProducer { session, .. }, Answer::Opened { last_seq }) => candidates_for(
                &facts.opens,
                session,
                |outcome| matches!(outcome, Ok(Reply::ProducerOpened(opened)) if opened.last_seq == *last_seq),
            ),
            // Two kinds of entry can explain a successful close. One is the close command, even if
            // the session had already expired or been fenced. The other is a failed attempt to
            // resume the session: a client that lost the response to its close tries to resume, to
            // learn whether the session is gone.
            (Call::CloseProducer { session }, Answer::Done) => {
                let mut candidates = candidates_for(&facts.closes, session, |outcome| {
                    matches!(
                        outcome,
                        Ok(_) | Err(Refusal::UnknownProducer | Refusal::ProducerFenced { .. })
                    )
                });
                candidates.extend(candidates_for(&facts.opens, session, |outcome| {
                    *outcome == Err(Refusal::UnknownProducer)
                }));
                candidates.sort_unstable();
                candidates
            }
            (Call::Attach { queue, .. }, Answer::Done) => {
                candidates_for(&facts.attaches, queue, Result::is_ok)
            }
            _ => return None,
        })
    }

    fn transaction_candidates(&self, number: u64, answer: &Answer) -> Option<Vec<Candidate>> {
        let fits = |row: &Transacted| match answer {
            Answer::Transacted { version, .. } => {
                Some(row.outcome.is_ok_and(|done| done.version == *version))
            }
            // The server rejects for lack of disk space before writing to the log.
            Answer::Refused(reason) if reason != "NO_SPACE" => {
                Some(row.outcome == Err(reason.as_str()))
            }
            _ => None,
        };
        let rows = self
            .facts
            .transacts
            .get(&number)
            .map_or(&[][..], Vec::as_slice);
        if let (true, Answer::Transacted { .. }) = (rows.is_empty(), answer) {
            return Some(Vec::new()); // reported as committed, but not in the log
        }
        let found = rows
            .iter()
            .filter_map(|row| Some((row.index, fits(row)?)))
            .collect::<Vec<_>>();
        (!found.is_empty()).then_some(found)
    }

    /// Picks the earliest log entry that can have applied the operation. The entry must have been
    /// applied during the call, match the response, and follow every operation that completed
    /// before the call began.
    fn pick_witness(
        &mut self,
        op: &Op<'_>,
        at: Duration,
        answer: &Answer,
        candidates: &[Candidate],
    ) -> Option<u64> {
        let floor = self.min_witness_index(op);
        let during = |index: &u64| {
            self.log
                .get(*index)
                .is_some_and(|entry| (op.invoked_at..=at).contains(&entry.at))
        };
        let fitting: Vec<u64> = candidates
            .iter()
            .filter(|(index, fits)| *fits && during(index))
            .map(|(index, _)| *index)
            .collect();
        if let Some(index) = fitting.iter().find(|index| **index > floor) {
            return Some(*index);
        }
        let id = op.id.0;
        let call = op.call;
        if let Some(index) = fitting.first() {
            let what = format!(
                "#{id} {call:?} is entry {index}, but an earlier call had completed at index \
                     {floor}"
            );
            self.report.safety("P2", ORDER, at, what);
            return Some(*index);
        }
        let entries: Vec<String> = candidates
            .iter()
            .take(8)
            .map(|(index, fits)| {
                format!(
                    "{index}{}",
                    if *fits {
                        " matches, but not during the call"
                    } else {
                        ""
                    }
                )
            })
            .collect();
        let what = format!(
            "#{id} {call:?} returned {answer:?}, which no log entry explains; candidates: \
             {entries:?}"
        );
        self.report.safety("P1", CHECK, at, what);
        None
    }

    /// Checks the log against the client history: each effect in the log was requested, happened
    /// once, and was not reported to the client as failed.
    pub(super) fn check_log_against_history(&mut self) {
        self.check_published_once();
        self.check_publishes_requested();
        self.check_failed_settles();
        self.check_transactions();
    }

    /// Checks that each transaction in the log was requested, took effect at most once, and was not
    /// reported as rejected.
    fn check_transactions(&mut self) {
        let mut asked = BTreeMap::new();
        for op in self.past.ops.values() {
            if let Call::Transact { number, .. } = op.call {
                asked.insert(*number, op);
            }
        }
        for (number, rows) in &self.facts.transacts {
            let fresh: Vec<u64> = rows
                .iter()
                .filter(|row| row.outcome.is_ok_and(|done| !done.duplicate))
                .map(|row| row.index)
                .collect();
            let Some(op) = asked.get(number) else {
                let what =
                    format!("no client sent transaction {number}, found in entries {fresh:?}");
                self.report.safety("P6", CHECK, Duration::ZERO, what);
                continue;
            };
            let (answer, at) = op
                .returned
                .map_or((None, op.invoked_at), |(_, at, answer)| (Some(answer), at));
            if fresh.len() > 1 {
                let what = format!(
                    "#{} transaction {number} was applied more than once, in entries {fresh:?}",
                    op.id.0
                );
                self.report.safety("P6", ONCE, at, what);
            }
            let absent = matches!(answer, Some(Answer::Refused(_) | Answer::NotDone(_)));
            if absent && let Some(index) = fresh.first() {
                let what = format!(
                    "#{} returned {answer:?}, but took effect in entry {index}",
                    op.id.0
                );
                self.report.safety("P11", ABSENT, at, what);
            }
        }
    }

    fn check_published_once(&mut self) {
        for (body, rows) in &self.facts.publishes {
            let fresh: Vec<_> = rows
                .iter()
                .filter(|row| row.outcome.is_ok_and(|at| !at.duplicate))
                .map(|row| row.index)
                .collect();
            let strange = rows
                .iter()
                .find(|row| row.outcome.is_ok_and(|at| !at.is_there));
            let at = rows
                .last()
                .and_then(|row| self.log.get(row.index))
                .map_or(Duration::ZERO, |entry| entry.at);
            if fresh.len() > 1 {
                let what = format!(
                    "body {body} was stored in {} more than once, by entries {fresh:?}",
                    rows[0].queue
                );
                self.report.safety("P5", ONCE, at, what);
            }
            if let Some(row) = strange {
                let index = row.index;
                let outcome = row.outcome;
                let what = format!(
                    "entry {index} reports {outcome:?} for body {body}, but that position holds \
                     another message"
                );
                self.report.safety("P5", ONCE, at, what);
            }
        }
    }

    fn check_publishes_requested(&mut self) {
        // A client may send a body again after a failed attempt. So the body must be absent from
        // the queue only if every attempt failed.
        let mut asked = BTreeMap::new();
        for op in self.past.ops.values() {
            if let Call::Publish {
                body,
                session,
                queue,
                bytes,
            } = op.call
            {
                let slot = asked
                    .entry(*body)
                    .or_insert((op, session, queue, *bytes, true));
                slot.4 &= send_outcome(op.returned.map(|(_, _, answer)| answer)) == Fate::Absent;
            }
        }
        for (body, rows) in &self.facts.publishes {
            let Some((op, session, queue, bytes, absent)) = asked.get(body) else {
                let what = format!(
                    "no client sent body {body}, found in entry {}",
                    rows[0].index
                );
                self.report.safety("P2", CHECK, Duration::ZERO, what);
                continue;
            };
            let other = rows.iter().find(|row| {
                let same_session = row.session.as_ref().is_none_or(|name| name == *session);
                row.queue != **queue || row.bytes != *bytes || !same_session
            });
            if let Some(row) = other {
                let what = format!("#{} {:?} is in the log as {row:?}", op.id.0, op.call);
                self.report.safety("P2", CHECK, op.invoked_at, what);
            }
            let (answer, at) = op
                .returned
                .map_or((None, op.invoked_at), |(_, at, answer)| (Some(answer), at));
            let stored = rows.iter().find(|row| row.outcome.is_ok());
            if *absent
                && !(self.past.deleted.contains(queue.as_str()) && is_deleted_queue_error(answer))
                && let Some(row) = stored
            {
                let what = format!(
                    "#{} body {body} returned {answer:?}, but was stored by entry {}",
                    op.id.0, row.index
                );
                self.report.safety("P11", ABSENT, at, what);
            }
        }
    }

    /// Checks that a settle reported as failed had no effect, unless another call requested the
    /// same outcome for that lease.
    fn check_failed_settles(&mut self) {
        let mut asked: BTreeMap<_, (bool, &Op<'_>)> = BTreeMap::new();
        for op in self.past.ops.values() {
            let Call::Settle {
                queue,
                position,
                token,
                how,
            } = op.call
            else {
                continue;
            };
            let absent = settle_outcome(op.returned.map(|(_, _, answer)| answer)) == Fate::Absent;
            let key = (queue.clone(), *position, *token, to_wire(*how));
            let slot = asked.entry(key).or_insert((true, op));
            slot.0 &= absent;
        }
        for ((queue, position, token, how), (absent, op)) in asked {
            let rows = self.facts.settles.get(&(queue, position, token));
            let done = rows
                .into_iter()
                .flatten()
                .find(|row| matches_settle(row, how) && row.refusal == Some(None));
            if let (true, Some(row), Some((_, at, answer))) = (absent, done, op.returned) {
                let what = format!(
                    "#{} {:?} returned {answer:?}, but took effect in entry {}",
                    op.id.0, op.call, row.index
                );
                self.report.safety("P11", ABSENT, at, what);
            }
        }
    }
}

fn is_lease_error(reason: &str) -> bool {
    ["STALE_LEASE", "NEVER_LEASED"].contains(&reason)
}

/// Whether a retried publish was rejected because its queue was deleted or recreated. If so, an
/// earlier attempt may still have succeeded.
fn is_deleted_queue_error(answer: Option<&Answer>) -> bool {
    let reasons = ["UNKNOWN_QUEUE", "INVALID"];
    matches!(answer, Some(Answer::Refused(reason)) if reasons.contains(&reason.as_str()))
}

fn candidates_for(
    rows: &BTreeMap<String, Vec<Done<()>>>,
    key: &str,
    fits: impl Fn(&quorate_machine::reply::Outcome) -> bool,
) -> Vec<Candidate> {
    rows.get(key)
        .into_iter()
        .flatten()
        .map(|row| (row.index, fits(&row.outcome)))
        .collect()
}

/// A settle as it appears in the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct WireSettle {
    outcome: i32,
    /// `None` matches any delay.
    delay_ms: Option<u64>,
}

/// Converts a settle to the outcome and delay that the client sends. On the wire, a zero delay
/// means the subscription's default. For an extension, the client always sends an explicit
/// duration, so that it knows when the lease ends.
fn to_wire(how: How) -> WireSettle {
    let delay = |given: Option<u64>| given.map_or(0, |ms| ms.max(1));
    let (outcome, delay_ms) = match how {
        How::Ack => (Settling::Ack, Some(0)),
        How::Retry(after) => (Settling::Retry, Some(delay(after))),
        How::Release(after) => (Settling::Release, Some(delay(after))),
        How::Extend(by) => (Settling::Extend, by.map(|ms| ms.max(1))),
    };
    WireSettle {
        outcome: outcome.into(),
        delay_ms,
    }
}

fn matches_settle(row: &Settled, asked: WireSettle) -> bool {
    let WireSettle { outcome, delay_ms } = asked;
    row.outcome == outcome && delay_ms.is_none_or(|delay_ms| row.delay_ms == delay_ms)
}

fn requested_settings(settings: &Settings) -> (bool, u64, (u64, u64)) {
    let backoff = (settings.backoff_first_ms, settings.backoff_last_ms);
    (settings.order() == Order::Total, settings.lease_ms, backoff)
}

fn matches_create(row: &Done<quorate_machine::command::CreateQueue>, answer: &Answer) -> bool {
    match (&row.outcome, answer) {
        (
            Ok(Reply::QueueCreated {
                settings,
                created,
                created_at_ms,
                ..
            }),
            Answer::Created(given),
        ) => {
            *created == given.created
                && given.queue.created_at_ms == *created_at_ms
                && super::reads::same_settings(&given.queue, Some(settings))
        }
        (Err(refusal), Answer::Refused(given)) => reason_code(refusal) == given,
        _ => false,
    }
}
