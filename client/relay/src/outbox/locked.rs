//! Skips outbox rows that another database transaction has locked. Waiting for one would block all
//! other rows.
//!
//! Such a row gets a *note* in `quorate_outbox_locked`. Reads then skip that row, and all later
//! rows that must stay in order behind it (its *sequence*). If the row is already published, the
//! note instead marks it for later deletion.

use std::collections::HashSet;

use tokio_postgres::types::Type;

use super::row::{Row, RowId};
use super::table::{ROWS_MAX, Table, serial_range_sql};
use crate::Error;

/// An SQL expression for the sequence id of the outbox row `stored`. A sequence is a group of rows
/// that must be published in order. All rows of one key's retry list share a sequence.
pub(super) const SEQUENCE: &str = "hashtextextended((
    stored.queue,
    coalesce('k' || coalesce(nullif(stored.run, ''), nullif(stored.key, '')), stored.serial::text)
)::text, 0)";

const IS_PUBLISHED: &str = "EXISTS (
    SELECT FROM quorate_outbox_locked AS note
    WHERE note.serial = stored.serial AND note.created_at = stored.created_at
        AND note.sequence IS NULL
)";

/// The upsert clause for `quorate_outbox_locked`. It updates the `sequence` column, because editing
/// an outbox row can move it to another ordering group.
pub(super) const ON_CONFLICT: &str = "ON CONFLICT (serial, created_at)
    DO UPDATE SET sequence = excluded.sequence WHERE quorate_outbox_locked.sequence IS NOT NULL";

/// An SQL condition that is true if reads may return the outbox row `stored`. It is false if
/// `quorate_outbox_locked` lists that row, or an earlier row that it must follow.
pub(super) fn not_skipped_sql() -> String {
    format!(
        "NOT {IS_PUBLISHED} AND NOT EXISTS (
            SELECT FROM quorate_outbox_locked AS note
            WHERE note.sequence = {SEQUENCE} AND note.serial <= stored.serial
        )"
    )
}

impl Table<'_> {
    /// Filters rows that were read from retry lists. Drops each row that another transaction has
    /// locked, and the later rows of the same list.
    pub(super) async fn without_locked(&self, mut rows: Vec<Row>) -> Result<Vec<Row>, Error> {
        let free = format!(
            "SELECT serial FROM quorate_outbox AS stored WHERE serial = ANY($1) AND NOT {IS_PUBLISHED}
            FOR UPDATE SKIP LOCKED"
        );
        let serials = Vec::from_iter(rows.iter().map(|row| row.id.serial));
        let parameters = [(&serials as _, Type::INT8_ARRAY)];
        let free = self.connection.query(&free, &parameters).await?;
        let free = HashSet::<i64>::from_iter(free.iter().map(|row| row.get::<_, i64>(0)));
        let mut stopped = None;
        rows.retain(|row| {
            if !free.contains(&row.id.serial) {
                stopped = Some(row.list);
            }
            stopped != Some(row.list)
        });
        Ok(rows)
    }

    /// Records in `quorate_outbox_locked` which of these rows another transaction has locked, so
    /// that reads skip them.
    pub(super) async fn note_locked(&mut self, serials: &[i64]) -> Result<(), Error> {
        let wanted = format!("serial = ANY($1) AND serial {}", serial_range_sql(serials));
        let note = format!(
            "WITH free AS (SELECT serial FROM quorate_outbox WHERE {wanted} FOR UPDATE SKIP LOCKED)
            INSERT INTO quorate_outbox_locked
            SELECT serial, created_at, {SEQUENCE} FROM quorate_outbox AS stored
            WHERE {wanted} AND serial NOT IN (TABLE free) {ON_CONFLICT}"
        );
        let parameters = [(&serials as _, Type::INT8_ARRAY)];
        self.connection.query(&note, &parameters).await?;
        self.has_notes = true;
        Ok(())
    }

    /// Removes rows that are no longer locked from `quorate_outbox_locked`. If such a row was
    /// already published, also deletes it from the outbox. Returns whether more rows may be left to
    /// release.
    pub(super) async fn release_unlocked(&mut self) -> Result<bool, Error> {
        // Look up each outbox row by index, because stale statistics can make a join look cheap
        // when it is not.
        const ITS_ROW: &str = "SELECT stored.created_at FROM quorate_outbox AS stored
            WHERE stored.serial BETWEEN note.serial AND note.serial ORDER BY stored.serial LIMIT 1";
        let unlocked = format!(
            "SELECT serial, date_part('epoch', note.created_at), sequence IS NULL
            FROM quorate_outbox_locked AS note, LATERAL ({ITS_ROW} FOR UPDATE SKIP LOCKED) AS free
            WHERE free.created_at = note.created_at LIMIT {ROWS_MAX}"
        );
        let forget = format!(
            "DELETE FROM quorate_outbox_locked AS note
            WHERE sequence IS NOT NULL AND serial = ANY($1) OR ({ITS_ROW}) IS DISTINCT FROM created_at"
        );
        const ANY: &str = "SELECT FROM quorate_outbox_locked LIMIT 1";
        let rows = self.connection.query(&unlocked, &[]).await?;
        let published = rows.iter().filter(|row| row.get(2)).map(|row| RowId {
            serial: row.get(0),
            created_at: row.get(1),
        });
        self.delete(&Vec::from_iter(published)).await?;
        let serials = Vec::from_iter(rows.iter().map(|row| row.get::<_, i64>(0)));
        let parameters = [(&serials as _, Type::INT8_ARRAY)];
        self.connection.query(&forget, &parameters).await?;
        self.has_notes = !self.connection.query(ANY, &[]).await?.is_empty();
        Ok(rows.len() == ROWS_MAX)
    }
}
