//! Connections to PostgreSQL, with a deadline on every statement.

mod parameters;
mod server;

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{AsyncMessage, Config, Row};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;

use crate::Error;
pub use server::Server;

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Connection {
    client: tokio_postgres::Client,
    tls: MakeRustlsConnect,
    notified: Arc<Notify>,
    _driver: AbortOnDropHandle<()>,
}

impl Connection {
    /// Tries each host in turn.
    pub(crate) async fn open(server: &Server) -> Result<Self, Error> {
        let (configs, tls) = server.build_configs()?;
        let mut opened = Err(Error::Timeout);
        for config in configs {
            opened = Box::pin(Self::open_at(&config, tls.clone())).await;
            if !opened.as_ref().is_err_and(Error::is_transient) {
                break;
            }
        }
        opened
    }

    async fn open_at(config: &Config, tls: MakeRustlsConnect) -> Result<Self, Error> {
        // Add an overall timeout. The driver's own timeout applies to each address of the host
        // separately, and covers only the TCP connect.
        let limit = config
            .get_connect_timeout()
            .map_or(STATEMENT_TIMEOUT, |it| it.saturating_mul(2));
        let connecting = timeout(limit, config.connect(tls.clone()));
        let (client, mut connection) = connecting.await.map_err(|_| Error::Timeout)??;
        let notified = Arc::new(Notify::new());
        let notify = notified.clone();
        let driver = tokio::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notification(_) = message {
                    notify.notify_one();
                }
            }
        });
        Ok(Self {
            client,
            tls,
            notified,
            _driver: AbortOnDropHandle::new(driver),
        })
    }

    /// Runs one statement in a single round trip. It uses no named prepared statement, so it works
    /// through a connection pooler. Outside a transaction, no lock stays held if this process
    /// freezes.
    pub(crate) async fn query(
        &self,
        statement: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Vec<Row>, Error> {
        self.with_statement_timeout(self.client.query_typed(statement, parameters))
            .await
    }

    /// Runs several statements in one transaction.
    pub(crate) async fn execute_batch(&self, statements: &str) -> Result<(), Error> {
        self.with_statement_timeout(self.client.batch_execute(statements))
            .await
    }

    /// Waits for a notification, unless one has arrived since the last call.
    pub(crate) async fn notified(&self) {
        self.notified.notified().await;
    }

    async fn with_statement_timeout<T>(
        &self,
        statement: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, Error> {
        if let Ok(done) = timeout(STATEMENT_TIMEOUT, statement).await {
            return Ok(done?);
        }
        // Cancel the query explicitly: a PostgreSQL backend that waits for a lock does not notice
        // that its connection is closed.
        let token = self.client.cancel_token();
        let cancel = Box::pin(token.cancel_query(self.tls.clone()));
        let _ = timeout(CANCEL_TIMEOUT, cancel).await;
        Err(Error::Timeout)
    }
}
