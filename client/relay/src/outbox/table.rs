//! The statements on the outbox table.
//!
//! The table's size changes faster than its statistics. Searches therefore use ranges and the order
//! of the index, so that no estimate makes a sequential scan look cheap.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use quorate_terms::limits::{BODY_BYTES_MAX, MESSAGE_KEY_BYTES_MAX};
use tokio_postgres::types::{ToSql, Type};

use super::locked::{ON_CONFLICT, SEQUENCE, not_skipped_sql};
use super::row::{HEADERS_JSON_MAX, KEY_LISTS, List, Row, RowId};
use crate::Error;
use crate::postgres::Connection;

/// Maximum rows per read.
pub(super) const ROWS_MAX: usize = 1000;
/// Maximum bytes per read. The first row may exceed it.
const BYTES_MAX: usize = 4 << 20;
/// Maximum retry lists per page.
pub(super) const LISTS_MAX: usize = 100;
/// Backlog counts stop at this many rows, which bounds the cost of the query.
const COUNT_MAX: usize = 100_000;
/// Longer text is not fetched, to bound memory. A placeholder of this many dots replaces it. The
/// placeholder is also too long, so the cluster rejects it like the original.
const TEXT_MAX: usize = MESSAGE_KEY_BYTES_MAX + 1;

const TEXT_COLUMNS: [&str; 8] = [
    "queue",
    "key",
    "run",
    "event",
    "id",
    "subject",
    "content_type",
    "namespace",
];
/// SQL for a hash that changes when an operator edits a row's queue, key or run. A signal's key is
/// left out, because signals are ordered by run.
const TARGET: &str = "hashtext((queue, run, CASE WHEN coalesce(run, '') = '' THEN key END)::text)";
/// An SQL expression that turns on `synchronous_commit` for the transaction. Otherwise a database
/// crash could roll back a deletion, and its rows would be published again.
const SYNCHRONOUS: &str = "CASE current_setting('synchronous_commit')
    WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END";

/// An update that holds a row back, by moving it to a retry list.
pub(super) struct Hold {
    pub(super) serial: i64,
    pub(super) target: i32,
    pub(super) list: List,
    pub(super) error: String,
    pub(super) attempts: i32,
    /// The wait before the next attempt, if the row itself has failed.
    pub(super) delay: Option<Duration>,
}

/// The first row of a retry list.
pub(super) struct Head {
    pub(super) list: List,
    pub(super) is_due: bool,
    pub(super) has_failed: bool,
}

pub(super) struct Backlog {
    pub(super) fresh: i64,
    pub(super) held: i64,
    pub(super) oldest_age_seconds: f64,
}

/// Access to the outbox table for the relay that holds the lease. Once `owner` has lost the lease,
/// the statements neither read nor move rows.
pub(super) struct Table<'a> {
    pub(super) connection: Connection,
    pub(super) owner: &'a str,
    /// Whether any row may be [recorded as locked](super::locked) by another transaction.
    pub(super) has_notes: bool,
}

impl Table<'_> {
    /// Reads up to the given number of rows from each list. Every read starts at the list's lowest
    /// serial number, because a row with a low number may be committed late.
    pub(super) async fn read(&self, wanted: &[(List, usize)]) -> Result<Vec<Row>, Error> {
        let bounded = |name| {
            let dots = format!("repeat('.', {TEXT_MAX})");
            format!("CASE WHEN octet_length({name}) > {TEXT_MAX} THEN {dots} ELSE {name} END")
        };
        let texts = TEXT_COLUMNS.map(bounded).join(", ");
        // The `OR` keeps the planner from turning the filter into a join, which could lose the
        // index order.
        let is_mixed = wanted.iter().all(|(list, _)| !KEY_LISTS.contains(list));
        let filter = match self.has_notes && is_mixed {
            true => format!("AND (list <> wanted OR {})", not_skipped_sql()),
            false => String::new(),
        };
        let statement = format!(
            "WITH next AS (
                SELECT first.*,
                    coalesce(octet_length(body), 0)::int8
                        + coalesce(octet_length(body_bytes), 0) AS body_size,
                    coalesce(octet_length(headers::text), 0)::int8 AS headers_size
                FROM unnest($2, $3) AS given (wanted, most), LATERAL (
                    SELECT * FROM (
                        SELECT *, xmin::text AS version FROM quorate_outbox AS stored
                        WHERE list >= wanted {filter}
                        ORDER BY list, serial LIMIT {ROWS_MAX}
                    ) AS planned LIMIT most
                ) AS first
                WHERE list = wanted AND EXISTS (SELECT FROM quorate_outbox_relay WHERE owner = $1)
            ), summed AS (
                SELECT *, sum(body_size + headers_size) OVER (ORDER BY list, serial) AS total
                FROM next
            )
            SELECT serial, date_part('epoch', created_at), list, attempts, {texts},
                coalesce(priority, 0), date_part('epoch', delay),
                CASE WHEN body_size <= {BODY_BYTES_MAX} THEN body END,
                CASE WHEN body_size <= {BODY_BYTES_MAX} THEN body_bytes END,
                CASE WHEN headers_size <= {HEADERS_JSON_MAX} THEN headers::text END,
                body_size, headers_size, {TARGET}, version
            FROM summed WHERE total <= {BYTES_MAX} OR total = body_size + headers_size
            ORDER BY list, serial"
        );
        let (lists, limits): (Vec<List>, Vec<i64>) = wanted
            .iter()
            .map(|(list, most)| (*list, *most as i64))
            .unzip();
        let parameters = [
            (&self.owner as _, Type::TEXT),
            (&lists as _, Type::INT8_ARRAY),
            (&limits as _, Type::INT8_ARRAY),
        ];
        let rows = self.connection.query(&statement, &parameters).await?;
        Ok(rows.iter().map(decode).collect::<Result<_, _>>()?)
    }

    /// Begins a database transaction that deletes the rows, so that nobody can edit them during the
    /// publish. If any row is locked or has changed, rolls back and returns false.
    pub(super) async fn claim(&mut self, rows: &[&Row]) -> Result<bool, Error> {
        // The idle timeout ends the transaction if this relay freezes, so that its row locks are
        // released.
        const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED;
            SET LOCAL idle_in_transaction_session_timeout = '5s'";
        let serials = Vec::from_iter(rows.iter().map(|row| row.id.serial));
        let versions = Vec::from_iter(rows.iter().map(|row| row.version.as_str()));
        let parameters = [
            (&serials as _, Type::INT8_ARRAY),
            (&versions as _, Type::TEXT_ARRAY),
        ];
        // Not pipelined: if BEGIN failed, the deletion would commit on its own.
        self.connection.execute_batch(BEGIN).await?;
        let deleted = self
            .delete_unlocked(&serials, "xmin::text = ANY($2)", &parameters)
            .await?;
        if deleted < rows.len() {
            self.end_claim(false).await?;
            self.note_locked(&serials).await?;
        }
        Ok(deleted == rows.len())
    }

    /// Keeps the transaction that `claim` began from timing out. Returns an error if the
    /// transaction is lost, or if it blocks a migration. The application's inserts would queue up
    /// behind a blocked migration.
    pub(super) async fn keep_claim(&self) -> Error {
        const WAITING: &str = "
            SELECT FROM pg_locks WHERE NOT granted AND relation = 'quorate_outbox'::regclass
                AND locktype = 'relation' AND pg_backend_pid() = ANY(pg_blocking_pids(pid))";
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            match self.connection.query(WAITING, &[]).await {
                Ok(waiting) if waiting.is_empty() => {}
                Ok(_) => return Error::TableWanted,
                Err(error) => return error,
            }
        }
    }

    pub(super) async fn end_claim(&self, is_published: bool) -> Result<(), Error> {
        // Run a `SELECT` first, so that an aborted transaction raises an error. `COMMIT` alone
        // would silently roll it back.
        let statement = if is_published {
            "SELECT; COMMIT"
        } else {
            "ROLLBACK"
        };
        self.connection.execute_batch(statement).await
    }

    /// Deletes published rows. A row that another transaction has locked is recorded for later
    /// deletion instead. Safe to call without holding the relay's lease.
    pub(super) async fn delete(&mut self, rows: &[RowId]) -> Result<(), Error> {
        const IS_SAME: &str = "date_part('epoch', created_at) = ANY($2)";
        let serials = Vec::from_iter(rows.iter().map(|row| row.serial));
        let times = Vec::from_iter(rows.iter().map(|row| row.created_at));
        let parameters = [
            (&serials as _, Type::INT8_ARRAY),
            (&times as _, Type::FLOAT8_ARRAY),
        ];
        if !rows.is_empty()
            && self.delete_unlocked(&serials, IS_SAME, &parameters).await? < rows.len()
        {
            let note = format!(
                "INSERT INTO quorate_outbox_locked SELECT serial, created_at FROM quorate_outbox
                WHERE serial = ANY($1) AND serial {} AND {IS_SAME}
                {ON_CONFLICT} RETURNING {SYNCHRONOUS}",
                serial_range_sql(&serials)
            );
            self.connection.query(&note, &parameters).await?;
            self.has_notes = true;
        }
        Ok(())
    }

    /// Deletes the rows in `serials` that meet the SQL `condition` and are not locked, and returns
    /// their number. The query's parameter `$1` must be bound to `serials`.
    async fn delete_unlocked(
        &self,
        serials: &[i64],
        condition: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<usize, Error> {
        let range = serial_range_sql(serials);
        let delete = format!(
            "WITH free AS (
                SELECT serial FROM quorate_outbox
                WHERE serial = ANY($1) AND serial {range} AND {condition} FOR UPDATE SKIP LOCKED
            ), deleted AS (
                DELETE FROM quorate_outbox
                WHERE serial = ANY(ARRAY(TABLE free)) AND serial {range} RETURNING true
            )
            SELECT (SELECT count(*) FROM free), (SELECT count(*) FROM deleted), {SYNCHRONOUS}"
        );
        let counts = self.connection.query(&delete, parameters).await?;
        let deleted: i64 = counts[0].get(1);
        if deleted < counts[0].get(0) {
            return Err(Error::Config(
                "a trigger, rule or policy keeps published rows in quorate_outbox".into(),
            ));
        }
        Ok(deleted as usize)
    }

    /// Fails if row-level security applies to the table, because it would silently hide rows.
    pub(super) async fn check_visibility(&self) -> Result<(), Error> {
        const HIDES: &str = "SELECT WHERE row_security_active('quorate_outbox')";
        match self.connection.query(HIDES, &[]).await?.is_empty() {
            true => Ok(()),
            false => Err(Error::Config(
                "row security restricts quorate_outbox; connect as its owner, or with BYPASSRLS"
                    .into(),
            )),
        }
    }

    /// Moves rows to their retry lists. Skips rows that are locked, or whose queue, key or run was
    /// edited since the read. A locked row that should have moved is recorded in
    /// `quorate_outbox_locked`. The rows ordered behind it then do not move either.
    pub(super) async fn hold(&mut self, holds: &[Hold]) -> Result<(), Error> {
        let serials = Vec::from_iter(holds.iter().map(|hold| hold.serial));
        let range = serial_range_sql(&serials);
        let wanted = format!(
            "stored.serial = ANY($2) AND stored.serial {range}
                AND EXISTS (SELECT FROM quorate_outbox_relay WHERE owner = $1 FOR SHARE)"
        );
        let statement = format!(
            "WITH given (serial, list, error, attempts, delay, target) AS (
                SELECT * FROM unnest($2, $3, $4, $5, $6, $7)
            ), free AS (
                SELECT serial FROM quorate_outbox AS stored WHERE {wanted} FOR UPDATE SKIP LOCKED
            ), locked AS (
                SELECT serial, created_at, {SEQUENCE} AS sequence
                FROM quorate_outbox AS stored JOIN given USING (serial)
                WHERE {wanted} AND stored.list <> given.list AND serial NOT IN (TABLE free)
            ), noted AS (
                INSERT INTO quorate_outbox_locked TABLE locked {ON_CONFLICT}
            ), moved AS (
                UPDATE quorate_outbox AS stored
                SET list = given.list, error = given.error, attempts = given.attempts,
                    retry_at = now() + given.delay * interval '1 second'
                FROM given
                WHERE stored.serial = ANY(ARRAY(TABLE free)) AND stored.serial {range}
                    AND stored.serial = given.serial AND {TARGET} = given.target
                    AND NOT EXISTS (
                        SELECT FROM locked WHERE sequence = {SEQUENCE} AND serial < stored.serial
                    )
            )
            SELECT FROM locked LIMIT 1"
        );
        let lists = Vec::from_iter(holds.iter().map(|hold| hold.list));
        let errors = Vec::from_iter(holds.iter().map(|hold| hold.error.as_str()));
        let targets = Vec::from_iter(holds.iter().map(|hold| hold.target));
        let attempts = Vec::from_iter(holds.iter().map(|hold| hold.attempts));
        let delays = Vec::from_iter(holds.iter().map(|it| Some(it.delay?.as_secs_f64())));
        let parameters = [
            (&self.owner as _, Type::TEXT),
            (&serials as _, Type::INT8_ARRAY),
            (&lists as _, Type::INT8_ARRAY),
            (&errors as _, Type::TEXT_ARRAY),
            (&attempts as _, Type::INT4_ARRAY),
            (&delays as _, Type::FLOAT8_ARRAY),
            (&targets as _, Type::INT4_ARRAY),
        ];
        let locked = self.connection.query(&statement, &parameters).await?;
        self.has_notes |= !locked.is_empty();
        Ok(())
    }

    /// Returns the retry lists in `lists` that contain rows.
    pub(super) async fn non_empty_lists(&self, lists: &[List]) -> Result<HashSet<List>, Error> {
        const EXISTING: &str = "
            SELECT list FROM unnest($1) AS wanted, LATERAL (
                SELECT list FROM quorate_outbox WHERE list BETWEEN wanted AND wanted
                ORDER BY list, serial LIMIT 1
            ) AS first";
        let parameters = [(&lists as _, Type::INT8_ARRAY)];
        let rows = self.connection.query(EXISTING, &parameters).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    /// Returns the first row of each non-empty retry list in the range, up to one page.
    pub(super) async fn list_heads(&self, lists: Range<List>) -> Result<Vec<Head>, Error> {
        // Ignore rows that reads skip because of a lock. Such rows must not affect when the rest of
        // their list is retried, or how many rows are retried.
        let is_read = match self.has_notes && !KEY_LISTS.contains(&lists.start) {
            true => not_skipped_sql(),
            false => "true".into(),
        };
        // The recursive query jumps from each retry list to the next by index, without scanning a
        // list's rows.
        let statement = format!(
            "WITH RECURSIVE lists (id) AS (
                SELECT $1
                UNION ALL
                SELECT next.list FROM lists, LATERAL (
                    SELECT list FROM quorate_outbox
                    WHERE list > lists.id AND list < $2 ORDER BY list, serial LIMIT 1
                ) AS next
            )
            SELECT page.id, coalesce(is_due, false), coalesce(has_failed, false)
            FROM (TABLE lists OFFSET 1 LIMIT {LISTS_MAX}) AS page LEFT JOIN LATERAL (
                SELECT coalesce(retry_at <= now(), true) AS is_due, attempts > 0 AS has_failed
                FROM quorate_outbox AS stored
                WHERE list BETWEEN page.id AND page.id AND {is_read} ORDER BY list, serial LIMIT 1
            ) AS head ON true
            ORDER BY page.id"
        );
        let before = lists.start - 1;
        let parameters = [(&before as _, Type::INT8), (&lists.end as _, Type::INT8)];
        let rows = self.connection.query(&statement, &parameters).await?;
        let head = |row: &tokio_postgres::Row| Head {
            list: row.get(0),
            is_due: row.get(1),
            has_failed: row.get(2),
        };
        Ok(rows.iter().map(head).collect())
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

/// An SQL `BETWEEN` clause that spans these serial numbers, so that the planner uses the index.
pub(super) fn serial_range_sql(serials: &[i64]) -> String {
    let first = serials.iter().min().unwrap_or(&0);
    format!(
        "BETWEEN {first} AND {}",
        serials.iter().max().unwrap_or(first)
    )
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
        located: None,
        event: text(7)?,
        message_id: text(8)?,
        subject: text(9)?,
        content_type: row.try_get(10)?,
        namespace: text(11)?,
        priority: row.try_get(12)?,
        delay: row.try_get(13)?,
        body: row.try_get(14)?,
        body_bytes: row.try_get(15)?,
        headers: row.try_get(16)?,
        body_size: size(17)?,
        headers_size: size(18)?,
        target: row.try_get(19)?,
        version: row.try_get(20)?,
    })
}
