//! Authenticates connections. Each gets a client with its own credentials, so the cluster checks permissions.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quorate_client::{Client, ClientBuilder, Error, Reason};

use crate::exception::{ACCESS_REFUSED, Exception, Result};
use crate::limits::{CLUSTER_TIMEOUT, IDLE_CLIENTS_MAX};
use crate::wire::table;

#[derive(Clone, PartialEq)]
pub(crate) struct Credentials {
    pub(crate) user: String,
    /// A password, an API token or a JWT.
    pub(crate) secret: String,
}

impl Credentials {
    pub(crate) fn parse(mechanism: &str, response: &[u8]) -> Option<Self> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.into()).ok();
        match mechanism {
            "PLAIN" => {
                let mut parts = response.split(|byte| *byte == 0).skip(1);
                Some(Self { user: text(parts.next()?)?, secret: text(parts.next()?)? })
            }
            "AMQPLAIN" => {
                // A table without its length. Some clients send that too.
                let fields = table::parse(&[&(response.len() as u32).to_be_bytes(), response].concat())
                    .or_else(|| table::parse(response))?;
                let field = |name| text(&table::scalar(fields.inner().get(name)?)?);
                Some(Self { user: field("LOGIN")?, secret: field("PASSWORD")? })
            }
            _ => None,
        }
    }

    fn is_token(&self) -> bool {
        self.secret.starts_with("qrt_")
            || self.secret.starts_with("eyJ") && self.secret.matches('.').count() == 2
    }
}

pub(crate) fn refused() -> Exception {
    ACCESS_REFUSED.with("Login was refused: wrong user name, password or token")
}

pub(crate) struct Logins {
    builder: Box<dyn Fn() -> ClientBuilder + Send + Sync>,
    /// A program that connects for each message would otherwise open a producer session each time.
    idle: Mutex<VecDeque<(Credentials, Client)>>,
}

impl Logins {
    pub(crate) fn new(builder: Box<dyn Fn() -> ClientBuilder + Send + Sync>) -> Self {
        Self { builder, idle: Mutex::default() }
    }

    /// A client, and its user unless the cluster has no users.
    pub(crate) async fn authenticate(&self, credentials: &Credentials) -> Result<(Client, Option<String>)> {
        let client = self.client(credentials).map_err(|_| refused())?;
        match client.users().who_am_i().await {
            Ok(me) => Ok((client, me.map(|(user, _)| user.name))),
            Err(error) if error.reason() == Some(&Reason::Unauthenticated) => Err(refused()),
            Err(error) => Err(Exception::of(&error, "")),
        }
    }

    fn client(&self, credentials: &Credentials) -> std::result::Result<Client, Error> {
        let mut idle = self.idle.lock();
        if let Some((_, client)) =
            idle.iter().position(|(known, _)| known == credentials).and_then(|at| idle.remove(at))
        {
            return Ok(client);
        }
        let (Credentials { user, secret }, builder) =
            (credentials, (self.builder)().timeout(CLUSTER_TIMEOUT));
        if credentials.is_token() { builder.token(secret) } else { builder.password(user, secret) }.build()
    }

    pub(crate) fn keep(&self, credentials: Credentials, client: Client) {
        let mut idle = self.idle.lock();
        idle.push_front((credentials, client));
        idle.truncate(IDLE_CLIENTS_MAX);
    }
}
