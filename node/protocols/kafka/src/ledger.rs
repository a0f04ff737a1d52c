//! Reads and writes the state of groups and transactions, which may be too large for one value of
//! the key-value store.
//!
//! A state is therefore split into parts under consecutive keys. Each value starts with the total
//! number of parts. The first key's version serves as the version of the whole state.

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use quorate_machine::command::Put;
use quorate_machine::read::KvEntry;
use quorate_service::logs::LedgerWrite;
use quorate_service::{Context, Service};
use quorate_terms::names::KAFKA_PREFIX;
use twox_hash::XxHash3_128;

use crate::fault::Fault;
use crate::limits::STATE_BYTES_MAX;

const PART_BYTES: usize = 60 << 10;

/// Where a group's or transaction's state is stored. `version` and `parts` are as of the last read.
#[derive(Clone, Debug, Default)]
pub(crate) struct StateLocation {
    prefix: String,
    /// 0 if the state does not exist.
    pub(crate) version: u64,
    parts: usize,
}

/// Hashes a name of any length for use in a key.
pub(crate) fn hash_name(name: &str) -> String {
    format!("{:032x}", XxHash3_128::oneshot(name.as_bytes()))
}

/// The key prefix of all stored states of one kind: groups or transactions.
pub(crate) fn prefix(kind: &str) -> String {
    format!("{KAFKA_PREFIX}{kind}/")
}

/// Calls `each` for every key with a prefix. Returns the shard's data loss epoch.
pub(crate) async fn scan(
    service: &Service,
    context: &Context,
    prefix: &str,
    mut each: impl FnMut(KvEntry),
) -> Result<u64, Fault> {
    let mut after = String::new();
    loop {
        let page = service.ledger(context, prefix, &after)?;
        after = page
            .entries
            .last()
            .map(|last| last.key.clone())
            .unwrap_or_default();
        page.entries.into_iter().for_each(&mut each);
        if !page.has_more {
            return Ok(page.data_loss_epoch);
        }
        tokio::task::yield_now().await;
    }
}

/// Calls `each` for every group or transaction state under a key prefix. A state that changes while
/// its parts are being read may be skipped.
pub(crate) async fn for_each_state<T: prost::Message + Default>(
    service: &Service,
    context: &Context,
    prefix: &str,
    mut each: impl FnMut(StateLocation, T),
) -> Result<u64, Fault> {
    let mut place = StateLocation::default();
    let mut bytes = Vec::new();
    let mut missing = 0;
    scan(
        service,
        context,
        prefix,
        |KvEntry {
             key,
             version,
             value,
             ..
         }| {
            let Some((parts, part)) = value.split_first() else {
                return;
            };
            if let Some(prefix) = key.strip_suffix("00") {
                place = StateLocation {
                    prefix: prefix.into(),
                    version,
                    parts: usize::from(*parts),
                };
                bytes = Vec::new();
                missing = place.parts;
            }
            bytes.extend_from_slice(part);
            missing = missing.wrapping_sub(1);
            if missing == 0
                && let Ok(state) = T::decode(Bytes::from(std::mem::take(&mut bytes)))
            {
                each(place.clone(), state);
            }
        },
    )
    .await
}

/// Reads the first string field of a stored state, such as its id. `None` unless this KV entry is
/// the state's first part.
pub(crate) fn leading_string_field(entry: &KvEntry) -> Option<&str> {
    // Skip the number of parts and the field's tag.
    let mut rest = entry.value.get(2..).filter(|_| entry.key.ends_with("00"))?;
    let length = prost::decode_length_delimiter(&mut rest).ok()?;
    std::str::from_utf8(rest.get(..length)?).ok()
}

/// Loads one state, or the default if it does not exist. Also returns the shard's data loss epoch.
pub(crate) async fn load<T: prost::Message + Default>(
    service: &Service,
    context: &Context,
    kind: &str,
    name: &str,
) -> Result<(StateLocation, T, u64), Fault> {
    let own = format!("{}{}/", prefix(kind), hash_name(name));
    let mut found = (
        StateLocation {
            prefix: own.clone(),
            ..StateLocation::default()
        },
        T::default(),
    );
    let data_loss_epoch = for_each_state(service, context, &own, |place, state| {
        found = (place, state)
    })
    .await?;
    Ok((found.0, found.1, data_loss_epoch))
}

impl StateLocation {
    /// A write condition that the state has not changed.
    pub(crate) fn unchanged_condition(&self) -> (String, u64) {
        (format!("{}00", self.prefix), self.version)
    }

    /// Replaces the state, or fails if it has changed since it was read. An empty state is deleted.
    pub(crate) async fn save(
        &mut self,
        service: &Service,
        context: &Context,
        state: &[u8],
        ttl_ms: u64,
        mut write: LedgerWrite,
    ) -> Result<(), Fault> {
        if state.len() > STATE_BYTES_MAX {
            return Err(Fault::new(
                Code::InvalidRequest,
                format!("its state exceeds {STATE_BYTES_MAX} bytes"),
            ));
        }
        let count = state.len().div_ceil(PART_BYTES);
        let mut parts = state.chunks(PART_BYTES);
        write
            .puts
            .extend((0..count.max(self.parts).max(1)).map(|nth| {
                let key = format!("{}{nth:02}", self.prefix);
                match parts.next() {
                    Some(part) => Put {
                        key,
                        value: [&[count as u8], part].concat().into(),
                        ttl_ms,
                        delete: false,
                    },
                    None => Put {
                        key,
                        delete: true,
                        ..Put::default()
                    },
                }
            }));
        write.requires.push(self.unchanged_condition());
        write.needs_space = self.version == 0;
        let version = service.write_ledger(context, write).await?;
        self.version = if count == 0 { 0 } else { version };
        self.parts = count;
        Ok(())
    }
}
