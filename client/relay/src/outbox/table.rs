//! The statements on the outbox table.
//!
//! The table's size changes faster than its statistics. Searches therefore use ranges and the order
//! of the index, so that no estimate makes a sequential scan look cheap.

use std::collections::HashSet;
use std::time::Duration;

use quorate_terms::limits::{BODY_BYTES_MAX, MESSAGE_KEY_BYTES_MAX};
use tokio_postgres::types::Type;

use super::row::{HEADERS_JSON_MAX, List, Row, RowId};
use crate::Error;
use crate::postgres::Connection;

/// The rows of one read.
const ROWS_MAX: usize = 1000;
/// Their size, unless the first one is larger.
const BYTES_MAX: usize = 4 << 20;
/// The lists of one page.
pub(super) const LISTS_MAX: usize = 100;
/// Counts stop here, which bounds their cost.
const COUNT_MAX: usize = 100_000;
/// Longer text is cut when it is read, and is then still too long for the cluster.
const TEXT_MAX: usize = MESSAGE_KEY_BYTES_MAX + 1;

/// Moves a row to a list.
pub(super) struct Hold {
    pub(super) serial: i64,
    pub(super) list: List,
    pub(super) error: String,
    pub(super) attempts: i32,
    /// The wait before the next attempt, if the row itself has failed.
    pub(super) delay: Option<Duration>,
}

pub(super) struct Backlog {
    pub(super) fresh: i64,
    pub(super) held: i64,
    pub(super) oldest_age_seconds: f64,
}

/// The table as the holder of a lease sees it. Without the lease, it reads and moves no rows.
pub(super) struct Table<'a> {
    pub(super) connection: Connection,
    pub(super) owner: &'a str,
}

impl Table<'_> {
    /// Reads the first rows of each list, by serial number. It always starts at the beginning,
    /// because a transaction with an early number may commit late.
    pub(super) async fn read(&self, lists: &[List]) -> Result<Vec<Row>, Error> {
        let per_list = ROWS_MAX / lists.len().max(1);
        let statement = format!(
            "WITH next AS (
                SELECT first.*,
                    coalesce(octet_length(body), 0)::int8
                        + coalesce(octet_length(body_bytes), 0) AS body_size,
                    coalesce(octet_length(headers::text), 0)::int8 AS headers_size
                FROM unnest($2) AS wanted, LATERAL (
                    SELECT * FROM quorate_outbox WHERE list >= wanted
                    ORDER BY list, serial LIMIT {per_list}
                ) AS first
                WHERE list = wanted AND EXISTS (SELECT FROM quorate_outbox_relay WHERE owner = $1)
            ), summed AS (
                SELECT *, sum(body_size + headers_size) OVER (ORDER BY serial) AS total FROM next
            )
            SELECT serial, date_part('epoch', created_at), list, attempts,
                left(queue, {TEXT_MAX}), left(key, {TEXT_MAX}), left(run, {TEXT_MAX}),
                left(event, {TEXT_MAX}), left(id, {TEXT_MAX}), left(subject, {TEXT_MAX}),
                left(content_type, {TEXT_MAX}), coalesce(priority, 0),
                date_part('epoch', delay) + date_part('epoch', created_at)
                    - date_part('epoch', now()),
                CASE WHEN body_size <= {BODY_BYTES_MAX} THEN body END,
                CASE WHEN body_size <= {BODY_BYTES_MAX} THEN body_bytes END,
                CASE WHEN headers_size <= {HEADERS_JSON_MAX} THEN headers::text END,
                body_size, headers_size
            FROM summed WHERE total <= {BYTES_MAX} OR total = body_size + headers_size
            ORDER BY serial"
        );
        let parameters = [
            (&self.owner as _, Type::TEXT),
            (&lists as _, Type::INT8_ARRAY),
        ];
        let rows = self.connection.query(&statement, &parameters).await?;
        Ok(rows.iter().map(decode).collect::<Result<_, _>>()?)
    }

    /// Deletes published rows. That is safe without the lease.
    pub(super) async fn delete(&self, rows: &[RowId]) -> Result<(), Error> {
        // A deletion that a crash rolls back would publish its rows again.
        const DELETE: &str = "
            DELETE FROM quorate_outbox
            WHERE serial = ANY($1) AND date_part('epoch', created_at) = ANY($2) AND (
                SELECT CASE current_setting('synchronous_commit')
                    WHEN 'off' THEN set_config('synchronous_commit', 'on', true) ELSE 'on' END
            ) = 'on'";
        let serials = Vec::from_iter(rows.iter().map(|row| row.serial));
        let times = Vec::from_iter(rows.iter().map(|row| row.created_at));
        let parameters = [
            (&serials as _, Type::INT8_ARRAY),
            (&times as _, Type::FLOAT8_ARRAY),
        ];
        self.connection.query(DELETE, &parameters).await.map(drop)
    }

    pub(super) async fn hold(&self, holds: &[Hold]) -> Result<(), Error> {
        // A row that stays in its list is skipped while an operator edits it.
        const HOLD: &str = "
            UPDATE quorate_outbox AS stored
            SET list = given.list, error = given.error, attempts = given.attempts,
                retry_at = now() + given.delay * interval '1 second'
            FROM unnest($2, $3, $4, $5, $6) AS given (serial, list, error, attempts, delay)
            WHERE stored.serial = ANY($2) AND stored.serial = given.serial
                AND (stored.list <> given.list OR stored.serial IN (
                    SELECT serial FROM quorate_outbox WHERE serial = ANY($2) FOR UPDATE SKIP LOCKED
                ))
                AND EXISTS (SELECT FROM quorate_outbox_relay WHERE owner = $1 FOR SHARE)";
        let serials = Vec::from_iter(holds.iter().map(|hold| hold.serial));
        let lists = Vec::from_iter(holds.iter().map(|hold| hold.list));
        let errors = Vec::from_iter(holds.iter().map(|hold| hold.error.as_str()));
        let attempts = Vec::from_iter(holds.iter().map(|hold| hold.attempts));
        let delays = Vec::from_iter(holds.iter().map(|it| Some(it.delay?.as_secs_f64())));
        let parameters = [
            (&self.owner as _, Type::TEXT),
            (&serials as _, Type::INT8_ARRAY),
            (&lists as _, Type::INT8_ARRAY),
            (&errors as _, Type::TEXT_ARRAY),
            (&attempts as _, Type::INT4_ARRAY),
            (&delays as _, Type::FLOAT8_ARRAY),
        ];
        self.connection.query(HOLD, &parameters).await.map(drop)
    }

    /// Returns those of the lists that have rows.
    pub(super) async fn existing(&self, lists: &[List]) -> Result<HashSet<List>, Error> {
        const EXISTING: &str = "
            SELECT list FROM unnest($1) AS wanted, LATERAL (
                SELECT list FROM quorate_outbox WHERE list BETWEEN wanted AND wanted
                ORDER BY list, serial LIMIT 1
            ) AS first";
        let parameters = [(&lists as _, Type::INT8_ARRAY)];
        let rows = self.connection.query(EXISTING, &parameters).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    /// Returns a page of the lists of held rows, each with whether its first row is due.
    pub(super) async fn lists_after(&self, after: List) -> Result<Vec<(List, bool)>, Error> {
        // The recursion skips from one list to the next, however long they are.
        let statement = format!(
            "WITH RECURSIVE heads (list, retry_at) AS (
                SELECT $1, NULL::timestamptz
                UNION ALL
                SELECT next.* FROM heads, LATERAL (
                    SELECT list, retry_at FROM quorate_outbox WHERE list > heads.list AND list < 0
                    ORDER BY list, serial LIMIT 1
                ) AS next
            )
            SELECT list, coalesce(retry_at <= now(), true) FROM heads OFFSET 1 LIMIT {LISTS_MAX}"
        );
        let parameters = [(&after as _, Type::INT8)];
        let rows = self.connection.query(&statement, &parameters).await?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }

    pub(super) async fn backlog(&self) -> Result<Backlog, Error> {
        let count = |condition| {
            format!(
                "SELECT count(*) FROM (
                    SELECT FROM quorate_outbox WHERE {condition} ORDER BY list LIMIT {COUNT_MAX}
                ) AS counted"
            )
        };
        let statement = format!(
            "SELECT ({}), ({}), coalesce((
                SELECT date_part('epoch', now()) - date_part('epoch', created_at)
                FROM quorate_outbox ORDER BY serial LIMIT 1
            ), 0)",
            count("list >= 0"),
            count("list < 0"),
        );
        let rows = self.connection.query(&statement, &[]).await?;
        Ok(Backlog {
            fresh: rows[0].get(0),
            held: rows[0].get(1),
            oldest_age_seconds: rows[0].get(2),
        })
    }
}

fn decode(row: &tokio_postgres::Row) -> Result<Row, tokio_postgres::Error> {
    let text = |index: usize| row.try_get(index).map(Option::<String>::unwrap_or_default);
    let size = |index: usize| row.try_get(index).map(|bytes: i64| bytes as usize);
    Ok(Row {
        id: RowId {
            serial: row.try_get(0)?,
            created_at: row.try_get(1)?,
        },
        list: row.try_get(2)?,
        attempts: row.try_get(3)?,
        queue: text(4)?,
        key: text(5)?,
        run: text(6)?,
        event: text(7)?,
        message_id: text(8)?,
        subject: text(9)?,
        content_type: row.try_get(10)?,
        priority: row.try_get(11)?,
        delay: row.try_get(12)?,
        body: row.try_get(13)?,
        body_bytes: row.try_get(14)?,
        headers: row.try_get(15)?,
        body_size: size(16)?,
        headers_size: size(17)?,
    })
}
