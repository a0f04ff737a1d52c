//! Applying an entry: the commands in their order, then what is forwarded because of them, then one
//! assignment for each subscription they touched.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use crate::command::{Caller, Command, Op};
use crate::effect::Effect;
use crate::error::Stop;
use crate::limits::ENTRY_ROWS;
use crate::reply::{Outcome, Refusal, Reply};
use crate::store::{Read, Store, StoreError};
use crate::subs::{assign, trace};
use crate::tables::time;
use crate::tx::{Finished, Tx};
use crate::versions::{self, ApplyError, Versions};
use crate::work::{Budget, Step};
use crate::{acts, ops, validate};

/// What an entry brought about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// One answer for each command, in their order.
    pub replies: Vec<Outcome>,
    /// What the leader's shell has to do, in this order.
    pub effects: Vec<Effect>,
    /// When the next tick has something to do, by replicated time in milliseconds: in the past if it has
    /// already.
    pub next_deadline_ms: Option<u64>,
    /// The active version, if a command was about it.
    pub version: Option<u32>,
    /// What it carried out of what was due, in this order.
    pub steps: Vec<Step>,
    /// How many rows it read and wrote, long ones counted as several.
    pub rows: u64,
}

/// [`apply_as`] a program of [`Versions::OWN`].
pub fn apply<S: Store>(store: &mut S, entry: &Bytes) -> Result<Applied, ApplyError> {
    apply_as(Versions::OWN, store, entry)
}

/// Applies one entry, an encoded [`Batch`](crate::command::Batch), as a program of these versions. Total:
/// whatever the bytes are, it answers and never panics. See [`ApplyError`] for what is to be done with the
/// store then.
pub fn apply_as<S: Store>(versions: Versions, store: &mut S, entry: &Bytes) -> Result<Applied, ApplyError> {
    within(versions, store, entry, quorate_simpoint::entry_rows(ENTRY_ROWS))
}

/// Applies one entry with another bound of what it may do than [`ENTRY_ROWS`], for tests: all replicas have
/// to have the same.
pub fn apply_within<S: Store>(store: &mut S, entry: &Bytes, rows_max: u64) -> Result<Applied, ApplyError> {
    within(Versions::OWN, store, entry, rows_max)
}

fn within<S: Store>(
    versions: Versions,
    store: &mut S,
    entry: &Bytes,
    rows_max: u64,
) -> Result<Applied, ApplyError> {
    let batch = match versions::read(versions, entry) {
        Ok(batch) => batch,
        Err(_) if planted(Bug::UnreadableSkipped) => return Ok(skipped(store)?),
        Err(unreadable) => return Err(unreadable.into()),
    };
    let mut tx = Tx::begin(store, batch.time_ms, Budget { rows_max })?;
    let mut replies = Vec::with_capacity(batch.commands.len());
    let mut version = None;
    // Each command has a verb, or the batch could not have been read.
    for Command { op, caller, by } in batch.commands {
        let Some(op) = op else { continue };
        let act = acts::begin(by, &op);
        tx.caller = caller.map_or(0, |caller| caller.user);
        let outcome = match is_permitted(&mut tx, caller)? {
            true => carry_out(&mut tx, op)?,
            false => Err(Refusal::AccessChanged),
        };
        if let Some(act) = act {
            acts::record(&mut tx, act, &outcome)?;
        }
        if let Ok(Reply::VersionActive(active)) = &outcome {
            version = Some(*active);
        }
        replies.push(outcome);
    }
    tx.caller = 0;
    ops::forward(&mut tx)?;
    assign::assign_all(&mut tx)?;
    trace::write(&mut tx)?;
    let Finished { rows, effects, steps, next_deadline_ms } = tx.finish()?;
    Ok(Applied { replies, effects, next_deadline_ms, version, steps, rows })
}

/// Whether the caller is still the one by whose revision the command was permitted.
fn is_permitted<S: Store>(tx: &mut Tx<'_, S>, caller: Option<Caller>) -> Result<bool, StoreError> {
    match caller {
        Some(_) if planted(Bug::CallerNotHeld) => Ok(true),
        // Nobody has the revision 0 but anybody.
        Some(Caller { user, revision: 0 }) if user != 0 => Ok(false),
        Some(Caller { user, revision }) => Ok(tx.revision_of(user)? == revision),
        None => Ok(true),
    }
}

/// What [`Bug::UnreadableSkipped`] makes of an entry.
fn skipped(store: &impl Read) -> Result<Applied, StoreError> {
    let next_deadline_ms = time::next_deadline_ms(store)?;
    let (replies, effects, steps) = (Vec::new(), Vec::new(), Vec::new());
    Ok(Applied { replies, effects, next_deadline_ms, version: None, steps, rows: 0 })
}

fn carry_out<S: Store>(tx: &mut Tx<'_, S>, op: Op) -> Result<Outcome, StoreError> {
    if let Err(refusal) = validate(&op) {
        return Ok(Err(refusal));
    }
    let done = match op {
        Op::CreateQueue(command) => ops::create_queue(tx, &command),
        Op::DeleteQueue(command) => ops::delete_queue(tx, &command),
        Op::OpenProducer(command) => ops::open_producer(tx, &command),
        Op::CloseProducer(command) => ops::close_producer(tx, command),
        Op::Publish(command) => ops::publish(tx, command),
        Op::Attach(command) => ops::attach(tx, command),
        Op::Credit(command) => ops::credit(tx, command),
        Op::Detach(command) => ops::detach(tx, command),
        Op::Settle(command) => ops::settle(tx, &command),
        Op::Tick(_) => ops::tick(tx),
        Op::GiveNodeIds(command) => ops::give_node_ids(tx, command),
        Op::RaiseVersion(command) => ops::raise_version(tx, command),
        Op::UpdateQueue(command) => ops::update_queue(tx, &command),
        Op::Purge(command) => ops::purge(tx, &command),
        Op::CreateSub(command) => ops::create_sub(tx, &command),
        Op::UpdateSub(command) => ops::update_sub(tx, &command),
        Op::DeleteSub(command) => ops::delete_sub(tx, &command),
        Op::Pause(command) => ops::pause(tx, &command),
        Op::Seek(command) => ops::seek(tx, &command),
        Op::Reschedule(command) => ops::reschedule(tx, &command),
        Op::Unpark(command) => ops::unpark(tx, &command),
        Op::Transact(command) => ops::transact(tx, &command),
        Op::PutUser(command) => ops::put_user(tx, command),
        Op::PutNamespace(command) => ops::put_namespace(tx, &command),
        Op::RecordAudit(_) => Ok(crate::reply::Reply::Done), // it is recorded like every act, and that is all
        Op::BeginEpoch(command) => ops::begin_epoch(tx, command),
    };
    match done {
        Ok(reply) => Ok(Ok(reply)),
        Err(Stop::Refused(refusal)) => Ok(Err(refusal)),
        Err(Stop::Store(error)) => Err(error),
    }
}
