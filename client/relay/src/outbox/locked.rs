//! Works around rows that another transaction has locked, because waiting would stop all others.
//!
//! Such a row gets a *note* in `quorate_outbox_locked`. If it is published, the note stands for its
//! deletion. If it should have been held, reads skip its sequence: the rows that must keep their
//! order with it.

use std::collections::HashSet;

use tokio_postgres::types::Type;

use super::row::{Row, RowId};
use super::table::{ROWS_MAX, Table};
use crate::Error;

/// The sequence of the row `stored`. It has at least the rows of a key's list.
pub(super) const SEQUENCE: &str = "hashtextextended((
    stored.queue, coalesce(nullif(stored.run, ''), nullif(stored.key, ''), stored.serial::text)
)::text, 0)";

const HAS_NOTE: &str = "EXISTS (
    SELECT FROM quorate_outbox_locked AS note
    WHERE note.serial = stored.serial AND note.created_at = stored.created_at
)";

/// A condition on the row `stored`: neither it nor a row of its sequence has a note.
pub(super) fn is_unaffected() -> String {
    format!(
        "NOT {HAS_NOTE}
        AND NOT EXISTS (SELECT FROM quorate_outbox_locked AS note WHERE note.sequence = {SEQUENCE})"
    )
}

impl Table<'_> {
    /// Leaves out the held rows that an operator is editing, and those after them in their lists.
    pub(super) async fn without_locked(&self, mut rows: Vec<Row>) -> Result<Vec<Row>, Error> {
        let free = format!(
            "SELECT serial FROM quorate_outbox AS stored WHERE serial = ANY($1) AND NOT {HAS_NOTE}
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

    /// Removes the notes of rows that are no longer locked, and deletes the published ones. Returns
    /// whether there may be more.
    pub(super) async fn release_unlocked(&mut self) -> Result<bool, Error> {
        let unlocked = format!(
            "SELECT serial, date_part('epoch', created_at), sequence IS NULL
            FROM quorate_outbox_locked JOIN quorate_outbox AS stored USING (serial, created_at)
            LIMIT {ROWS_MAX} FOR UPDATE OF stored SKIP LOCKED"
        );
        const FORGET: &str = "
            DELETE FROM quorate_outbox_locked AS note
            WHERE sequence IS NOT NULL AND serial = ANY($1) OR NOT EXISTS (
                SELECT FROM quorate_outbox AS stored
                WHERE note.serial = stored.serial AND note.created_at = stored.created_at
            )";
        const ANY: &str = "SELECT FROM quorate_outbox_locked LIMIT 1";
        let rows = self.connection.query(&unlocked, &[]).await?;
        let published = rows.iter().filter(|row| row.get(2)).map(|row| RowId {
            serial: row.get(0),
            created_at: row.get(1),
        });
        self.delete(&Vec::from_iter(published)).await?;
        let serials = Vec::from_iter(rows.iter().map(|row| row.get::<_, i64>(0)));
        let parameters = [(&serials as _, Type::INT8_ARRAY)];
        self.connection.query(FORGET, &parameters).await?;
        self.has_notes = !self.connection.query(ANY, &[]).await?.is_empty();
        Ok(rows.len() == ROWS_MAX)
    }
}
