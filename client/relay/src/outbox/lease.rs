//! Elects the active relay. The lease is a table row, not an advisory lock. An advisory lock would
//! not work through a connection pooler, and a frozen process would keep it.

use std::time::Duration;

use tokio_postgres::types::Type;

use crate::Error;
use crate::postgres::Connection;

const LEASE_SECONDS: u32 = 5;
const RENEWAL: Duration = Duration::from_secs(1);

pub(super) struct Lease {
    /// The lease holder's id. Each acquisition of the lease gets a new id, so a late statement from
    /// an earlier holder has no effect.
    pub(super) owner: String,
    /// Identifies this outbox table. A copy of it in another database or schema gets a different
    /// name.
    pub(super) outbox: String,
}

impl Lease {
    /// Takes the lease if it has expired, or if this relay still holds it under its earlier owner
    /// id, `previous`.
    pub(super) async fn acquire(
        connection: &Connection,
        namespace: &str,
        previous: &str,
    ) -> Result<Option<Self>, Error> {
        // Also take over a lease that expires implausibly far in the future. Such an expiry appears
        // after the database's clock was set back.
        let statement = format!(
            "INSERT INTO quorate_outbox_relay AS held (owner, namespace, expires_at)
            VALUES (gen_random_uuid(), $1, now() + interval '{LEASE_SECONDS} s')
            ON CONFLICT (singleton) DO UPDATE
            SET owner = excluded.owner, namespace = $1, expires_at = excluded.expires_at
            WHERE coalesce(held.namespace, $1) = $1 AND (held.owner = $2 OR NOT coalesce(
                held.expires_at BETWEEN now() AND excluded.expires_at + interval '1 min', false
            ))
            RETURNING owner, id || '/' || encode(substr(sha256(convert_to(
                current_database() || '.' || (
                    SELECT relnamespace::regnamespace FROM pg_class WHERE oid = held.tableoid
                ), 'UTF8')), 1, 4), 'hex')"
        );
        let parameters = [(&namespace as _, Type::TEXT), (&previous as _, Type::TEXT)];
        if let [row] = &connection.query(&statement, &parameters).await?[..] {
            return Ok(Some(Self {
                owner: row.get(0),
                outbox: row.get(1),
            }));
        }
        const OTHER: &str = "SELECT namespace FROM quorate_outbox_relay WHERE namespace <> $1";
        match connection.query(OTHER, &parameters[..1]).await?.first() {
            None => Ok(None),
            Some(row) => Err(Error::Config(format!(
                "this outbox is relayed to the namespace {:?}, not {namespace:?}; to change that, \
                 run its relay there and stop it cleanly",
                row.get::<_, &str>(0)
            ))),
        }
    }

    /// Renews the lease until that fails.
    pub(super) async fn renew_until_failure(&self, connection: &Connection) -> Error {
        let statement = format!(
            "UPDATE quorate_outbox_relay SET expires_at = now() + interval '{LEASE_SECONDS} s'
            WHERE owner = $1 RETURNING owner"
        );
        loop {
            tokio::time::sleep(RENEWAL).await;
            let parameters = [(&self.owner as _, Type::TEXT)];
            match connection.query(&statement, &parameters).await {
                Ok(rows) if rows.is_empty() => return Error::Fenced,
                Ok(_) => {}
                Err(error) => return error,
            }
        }
    }

    /// Releases the lease. Unless `is_clean`, the lease row keeps the namespace. The next relay
    /// must then use that namespace, to find the KV key that lists the rows published last.
    pub(super) async fn release(
        &self,
        connection: &Connection,
        is_clean: bool,
    ) -> Result<(), Error> {
        const RELEASE: &str = "
            UPDATE quorate_outbox_relay
            SET owner = NULL, expires_at = NULL, namespace = CASE WHEN NOT $2 THEN namespace END
            WHERE owner = $1";
        let parameters = [(&self.owner as _, Type::TEXT), (&is_clean as _, Type::BOOL)];
        connection.query(RELEASE, &parameters).await.map(drop)
    }
}
