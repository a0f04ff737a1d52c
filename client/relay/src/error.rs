//! The errors of the outbox relay and the push relay.

use std::error::Error as StdError;
use std::io;

use quorate_client::Reason;
use tokio_postgres::error::SqlState;

/// Why a relay cannot start or continue. Error messages never contain a password.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A setting or a file is invalid.
    #[error("{0}")]
    Config(String),
    /// The database has failed or refused a statement.
    #[error("PostgreSQL: {}", describe_database(.0))]
    Database(#[from] tokio_postgres::Error),
    /// The database has not answered in time.
    #[error("PostgreSQL did not answer in time")]
    Timeout,
    /// The cluster has failed or refused a request.
    #[error(transparent)]
    Cluster(#[from] quorate_client::Error),
    /// This relay is no longer the active one.
    #[error("another relay has taken over")]
    Fenced,
    /// The relay abandoned a slow publish, because another database session waits for its lock on
    /// the outbox table.
    #[error("another session waits to lock quorate_outbox")]
    TableWanted,
}

impl From<quorate_tls::Error> for Error {
    fn from(error: quorate_tls::Error) -> Self {
        Self::Config(error.to_string())
    }
}

impl Error {
    /// Whether the error may go away without a configuration change.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Config(_) => false,
            Self::Timeout | Self::Fenced | Self::TableWanted => true,
            Self::Cluster(error) => {
                let is_unknown = error.is_no_leader() || error.is_out_of_time();
                is_unknown || error.retryable() || error.reason() == Some(&Reason::NoSpace)
            }
            Self::Database(error) => match error.code() {
                // These SQLSTATE classes are permanent: failed authentication, an unknown database
                // or schema, a missing table or privilege.
                Some(state) => !matches!(state.code().get(..2), Some("28" | "3D" | "3F" | "42")),
                None => {
                    let cause = error.source().and_then(|it| it.downcast_ref::<io::Error>());
                    // rustls reports a rejected certificate as invalid data.
                    error.is_closed()
                        || cause.is_some_and(|it| it.kind() != io::ErrorKind::InvalidData)
                }
            },
        }
    }

    /// The suggested action; may be empty.
    pub fn action(&self) -> String {
        let state = match self {
            Self::Cluster(error) => return error.action(),
            Self::Config(_) | Self::Fenced | Self::TableWanted => return String::new(),
            Self::Database(error) => error.code(),
            Self::Timeout => None,
        };
        match state {
            Some(&SqlState::UNDEFINED_TABLE) => "run `quorate outbox init` with the same database",
            Some(&SqlState::UNDEFINED_COLUMN) => {
                "compare the table with `quorate outbox init --print`"
            }
            Some(&SqlState::INSUFFICIENT_PRIVILEGE) => "grant the privilege, or use another role",
            _ => "check --postgres and the PG… variables, and that the database is running",
        }
        .into()
    }
}

fn describe_database(error: &tokio_postgres::Error) -> String {
    error
        .as_db_error()
        .map_or_else(|| with_causes(error), |refusal| refusal.message().into())
}

/// Formats an error with its causes.
pub(crate) fn with_causes(error: &dyn StdError) -> String {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    Vec::from_iter(causes.map(ToString::to_string)).join(": ")
}
