//! Opens a producer session. Each open starts a new epoch, which fences in-flight requests of the
//! old one.
//!
//! A client that opens a session by name alone becomes its holder, and only the holder may resume
//! the session. A resuming client resends unconfirmed messages under their old sequence numbers. If
//! another client had used the session in between, those messages would be mistaken for duplicates
//! (guarantee P5).

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};

use crate::command::OpenProducer;
use crate::error::{Done, Stop};
use crate::limits::{
    PRODUCER_TTL_MS_DEFAULT, PRODUCER_TTL_MS_MAX, PRODUCER_TTL_MS_MIN, PRODUCERS_MAX,
};
use crate::lookup;
use crate::names::ProducerName;
use crate::reply::{ProducerOpened, Refusal, Reply};
use crate::settings::in_range;
use crate::store::{Store, StoreError};
use crate::tables::row::{self, Ids, Producer};
use crate::tables::{key, key::deadline_producer};
use crate::tx::Tx;

pub(crate) fn open_producer<S: Store>(tx: &mut Tx<'_, S>, command: &OpenProducer) -> Done {
    let namespace = lookup::namespace(&tx.rows, &command.namespace)?;
    let name = ProducerName::of(&command.session)?;
    let ttl_ms = ttl_ms(command.ttl_ms)?;
    let known = row::get_u64(&tx.rows, &key::producer_name(namespace, name))?;
    let resumes = command.resume != 0;
    let id = match known {
        Some(id) if !resumes || id == command.resume => id,
        _ if resumes => return Err(Refusal::UnknownProducer.into()),
        _ => add_session(tx, namespace, name)?,
    };
    let used_at_ms = tx.now_ms;
    let idle_check_ms = used_at_ms.saturating_add(ttl_ms);
    let row = tx
        .find_producer(id)?
        .as_mut()
        .ok_or_else(|| missing_producer(id))?;
    if resumes && row.holder != command.holder && !planted(Bug::FormerHolderResumes) {
        return Err(Refusal::ProducerTaken { epoch: row.epoch }.into());
    }
    row.holder = Bytes::copy_from_slice(&command.holder);
    let old_check_ms = row.idle_check_ms;
    row.epoch += 1;
    row.ttl_ms = ttl_ms;
    row.used_at_ms = used_at_ms;
    row.idle_check_ms = idle_check_ms;
    let opened = ProducerOpened {
        producer: id,
        epoch: row.epoch,
        last_seq: row.last_seq,
    };
    tx.rows.delete(&deadline_producer(old_check_ms, id))?;
    tx.rows
        .insert(&deadline_producer(idle_check_ms, id), Bytes::new())?;
    Ok(Reply::ProducerOpened(opened))
}

/// Validates how long an idle producer session is kept. 0 means the default.
pub(crate) fn ttl_ms(given: u64) -> Result<u64, Refusal> {
    in_range(
        "ttl_ms",
        given,
        PRODUCER_TTL_MS_DEFAULT,
        PRODUCER_TTL_MS_MIN,
        PRODUCER_TTL_MS_MAX,
    )
}

fn missing_producer(id: u64) -> StoreError {
    StoreError(format!("producer {id} has a name but no record"))
}

/// Creates a new producer session.
fn add_session<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    name: ProducerName<'_>,
) -> Result<u64, Stop> {
    let counts = tx.namespace(namespace)?;
    if counts.producers >= PRODUCERS_MAX {
        let refusal = Refusal::LimitReached {
            what: "producer sessions in a namespace",
            limit: PRODUCERS_MAX,
        };
        return Err(refusal.into());
    }
    counts.producers += 1;
    let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
    ids.last_producer += 1;
    tx.put_message(&key::ids(), &ids)?;
    let id = ids.last_producer;
    tx.rows
        .insert(&key::producer_name(namespace, name), row::of_u64(id))?;
    *tx.find_producer(id)? = Some(Producer {
        namespace,
        name: name.as_str().into(),
        ..Producer::default()
    });
    Ok(id)
}
