//! Publishes each row once.
//!
//! Each cluster transaction that publishes rows also writes their ids to a KV key, the *marker*. A
//! relay deletes those rows from the table before it reads more. The marker is written by
//! compare-and-swap, so the transaction fails if another relay has changed it. Each row is thus
//! published once even if several relays believe that they hold the lease.

use quorate_client::{Client, Refusal, Transaction, Unmet};

use super::row::RowId;
use super::table::Table;
use crate::Error;

pub(super) const KEY_PREFIX: &str = "outbox/";

pub(super) struct Marker {
    key: String,
    version: u64,
}

impl Marker {
    /// Deletes the rows that the previous relay published last, and fences its open transaction.
    pub(super) async fn recover(
        client: &Client,
        table: &mut Table<'_>,
        outbox: &str,
    ) -> Result<Self, Error> {
        let key = format!("{KEY_PREFIX}{outbox}");
        let found = client.kv().get(&key).await?;
        let rows = found.as_ref().map(|found| decode(&found.value));
        table.delete(&rows.unwrap_or_default()).await?;
        let version = found.map_or(0, |found| found.version);
        let mut marker = Self { key, version };
        marker.fence(client).await?;
        Ok(marker)
    }

    /// Rewrites the KV key that marks the relay's progress, so that a cluster transaction still in
    /// flight cannot commit. Fails if that transaction has already committed.
    pub(super) async fn fence(&mut self, client: &Client) -> Result<(), Error> {
        // Write a placeholder row id, so that the progress key does not shrink. A full byte quota
        // still admits workflow signals, but would refuse one whose commit had to grow this key.
        self.commit(client.transaction(), &[RowId::default()]).await
    }

    /// Fails if the marker cannot be read.
    pub(super) async fn check_readable(&self, client: &Client) -> Result<(), Error> {
        Ok(client.kv().get(&self.key).await.map(drop)?)
    }

    /// Commits the transaction that publishes `rows`, and records their ids in the marker key. The
    /// caller must delete the rows before the next commit.
    pub(super) async fn commit(&mut self, all: Transaction, rows: &[RowId]) -> Result<(), Error> {
        let all = all
            .require_version(&self.key, self.version)
            .put(&self.key, encode(rows))
            .without_waiting_for_arrival();
        match all.commit().await {
            Ok(committed) => {
                self.version = committed.versions.first().copied().unwrap_or_default();
                Ok(())
            }
            Err(quorate_client::Error::Refused(Refusal {
                unmet: Some(Unmet::Require { .. }),
                ..
            })) => Err(Error::Fenced),
            Err(error) => Err(error.into()),
        }
    }
}

fn encode(rows: &[RowId]) -> Vec<u8> {
    let fields = |row: &RowId| [row.serial.to_be_bytes(), row.created_at.to_be_bytes()];
    rows.iter().flat_map(fields).flatten().collect()
}

fn decode(value: &[u8]) -> Vec<RowId> {
    let (fields, _) = value.as_chunks::<8>();
    let (rows, _) = fields.as_chunks::<2>();
    let row = |[serial, created_at]: &[[u8; 8]; 2]| RowId {
        serial: i64::from_be_bytes(*serial),
        created_at: f64::from_be_bytes(*created_at),
    };
    rows.iter().map(row).collect()
}
