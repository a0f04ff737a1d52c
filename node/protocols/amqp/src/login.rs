//! Authenticates connections. Each connection gets a cluster client with the user's credentials, so
//! the cluster checks the permissions.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quorate_client::{Client, ClientBuilder, Reason};
pub(crate) use quorate_gateway::Credentials;

use crate::exception::{ACCESS_REFUSED, Exception, Result};
use crate::limits::{CLUSTER_TIMEOUT, PUBLISHERS_MAX};
use crate::wire::table;

pub(crate) fn parse_credentials(mechanism: &str, response: &[u8]) -> Option<Credentials> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.into()).ok();
    match mechanism {
        "PLAIN" => {
            let mut parts = response.split(|byte| *byte == 0).skip(1);
            Some(Credentials {
                user: text(parts.next()?)?,
                secret: text(parts.next()?)?,
            })
        }
        "AMQPLAIN" => {
            // The `AMQPLAIN` response is a field table without the length prefix, although some
            // clients include the prefix.
            let fields = table::parse(&[&(response.len() as u32).to_be_bytes(), response].concat())
                .or_else(|| table::parse(response))?;
            let field = |name| text(&table::scalar(fields.inner().get(name)?)?);
            Some(Credentials {
                user: field("LOGIN")?,
                secret: field("PASSWORD")?,
            })
        }
        _ => None,
    }
}

pub(crate) fn login_refused() -> Exception {
    ACCESS_REFUSED.with("Login was refused: wrong user name, password or token")
}

pub(crate) struct Logins {
    builder: Box<dyn Fn() -> ClientBuilder + Send + Sync>,
    /// Cached publishing clients, most recently used first.
    publishers: Mutex<VecDeque<(Credentials, Client)>>,
}

impl Logins {
    pub(crate) fn new(builder: Box<dyn Fn() -> ClientBuilder + Send + Sync>) -> Self {
        Self {
            builder,
            publishers: Mutex::default(),
        }
    }

    /// Returns an authenticated client and its user name, which is `None` if the cluster has no
    /// users.
    pub(crate) async fn authenticate(
        &self,
        credentials: &Credentials,
    ) -> Result<(Client, Option<String>)> {
        let client = self
            .builder(credentials)
            .build()
            .map_err(|_| login_refused())?;
        match client.users().who_am_i().await {
            Ok(me) => Ok((client, me.map(|(user, _)| user.name))),
            Err(error) if error.reason() == Some(&Reason::Unauthenticated) => Err(login_refused()),
            Err(error) => Err(Exception::of(&error, "")),
        }
    }

    fn builder(&self, credentials: &Credentials) -> ClientBuilder {
        credentials.add_to((self.builder)().timeout(CLUSTER_TIMEOUT))
    }

    /// Returns the client that commits publishes for all connections with these credentials. The
    /// connections share one producer session, so a new connection need not open one. That saves a
    /// log entry, and avoids a wait in which later publishes could overtake the connection's first
    /// message.
    pub(crate) fn publisher(&self, credentials: &Credentials, namespace: &str) -> Result<Client> {
        let mut all = self.publishers.lock();
        let at = all
            .iter()
            .position(|(known, client)| known == credentials && client.namespace() == namespace);
        let client = match at.and_then(|at| all.remove(at)) {
            Some((_, client)) => client,
            None => self
                .builder(credentials)
                .namespace(namespace)
                .build()
                .map_err(|_| login_refused())?,
        };
        all.push_front((credentials.clone(), client.clone()));
        all.truncate(PUBLISHERS_MAX);
        Ok(client)
    }
}
