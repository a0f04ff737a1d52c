//! Creates, configures and trims log queues.

use super::{create_queue, delete_sub};
use crate::command::{CreateLog, CreateQueue, LogSettings, PartitionQueue, TrimLog, UpdateLog};
use crate::error::{Done, Stop};
use crate::log::{self, compact};
use crate::lookup;
use crate::names::Name;
use crate::ops::partitioned::partition_queue::set_partition_count;
use crate::reply::{Refusal, Reply};
use crate::store::{Read, Store, StoreError};
use crate::subs::sweep;
use crate::tables::key::LogRow;
use crate::tables::row::{self, Log};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::versions::JOINS;

pub(crate) fn create_log<S: Store>(tx: &mut Tx<'_, S>, command: &CreateLog) -> Done {
    let CreateLog {
        namespace,
        name,
        partitions,
        settings,
    } = command;
    if lookup::find_queue(
        &tx.rows,
        lookup::namespace(&tx.rows, namespace)?,
        Name::queue("name", name)?,
    )?
    .is_some()
    {
        return Err(Refusal::QueueExists(name.clone()).into());
    }
    let create = CreateQueue {
        namespace: namespace.clone(),
        name: name.clone(),
        ..CreateQueue::default()
    };
    tx.atomically(|tx| {
        create_queue::create_queue(tx, &create)?;
        let id = lookup::queue(&tx.rows, namespace, name)?;
        delete_sub::remove(tx, lookup::sub(&tx.rows, id, "")?, Name::DEFAULT)?;
        configure(tx, id, settings)?;
        if *partitions > 1 {
            let partitions = *partitions;
            set_partition_count(
                tx,
                &PartitionQueue {
                    create,
                    partitions,
                    ..PartitionQueue::default()
                },
                id,
                0,
            )?;
        }
        Ok(Reply::Done)
    })
}

pub(crate) fn update_log<S: Store>(tx: &mut Tx<'_, S>, command: &UpdateLog) -> Done {
    let id = find(tx, &command.namespace, &command.name)?;
    super::update_queue::check_revision(command.revision, tx.queue(id)?.revision)?;
    configure(tx, id, &command.settings)?;
    tx.queue(id)?.revision += 1;
    Ok(Reply::Done)
}

pub(crate) fn trim_log<S: Store>(tx: &mut Tx<'_, S>, command: &TrimLog) -> Done {
    let id = find(tx, &command.namespace, &command.queue)?;
    let bounds = tx.queue(id)?.log_bounds(0);
    let offset = command.offset.unwrap_or(bounds.end);
    if offset > bounds.end {
        return Err(Refusal::OutOfRange {
            position: offset,
            first: bounds.start,
            next: bounds.end,
        }
        .into());
    }
    if offset <= bounds.start {
        return Ok(Reply::Sought {
            position: bounds.start,
        });
    }
    log::state(tx, id)?.start = bounds.base + offset;
    let position = tx.queue(id)?.log_bounds(0).start;
    sweep::apply_settings(tx, id)?;
    Ok(Reply::Sought { position })
}

/// Looks up a queue, and refuses it unless it is a log.
pub(crate) fn find<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: &str,
    name: &str,
) -> Result<QueueId, Stop> {
    let id = lookup::queue(&tx.rows, namespace, name)?;
    let problem = || {
        format!("{name:?} is an ordinary queue; this needs a topic that a Kafka client has created")
    };
    match tx.queue(id)?.log {
        Some(_) => Ok(id),
        None => Err(Refusal::Invalid {
            field: "queue",
            problem: problem().into(),
        }
        .into()),
    }
}

pub(crate) fn log_settings(
    rows: &impl Read,
    id: QueueId,
) -> Result<Option<LogSettings>, StoreError> {
    row::get(rows, &key::log_rows(id, LogRow::Settings))
}

/// Applies settings to a log, or turns an empty queue into a log.
pub(crate) fn configure<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
    settings: &LogSettings,
) -> Result<(), StoreError> {
    tx.put_message(&key::log_rows(id, LogRow::Settings), settings)?;
    let base = tx.next_position(id)?;
    let queue = tx.queue(id)?;
    queue
        .log
        .get_or_insert_with(|| Log {
            base,
            ..Log::default()
        })
        .compaction = settings.compaction;
    let before = std::mem::replace(&mut queue.settings.retain, settings.retention_policy());
    log::size::configure(tx, id)?;
    // Since version 7, settings other than the retention limits also affect which bytes count
    // towards those limits.
    if before != settings.retention_policy() || tx.version >= JOINS {
        sweep::apply_settings(tx, id)?;
    }
    compact::schedule(tx, id, tx.now_ms)
}

/// After a data loss, makes a log partition's offsets skip ahead by as much as its positions do.
/// Consumer groups may still hold the lost offsets, so those must not be reused.
pub(crate) fn skip_lost_offsets<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
) -> Result<(), StoreError> {
    log::state(tx, id)?.base = tx.queue(id)?.next_position;
    if tx.version >= JOINS {
        tx.queue(id)?.may_replace_lost = crate::read::loss_time_ms(tx.next_position(id)?).is_some();
    }
    Ok(())
}
