//! Authenticates a connection: by its certificate, or with SASL PLAIN, OAUTHBEARER or SCRAM.
//!
//! The credentials are checked again with every request, so a revocation applies to open
//! connections.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use kafka_protocol::protocol::Decodable as _;
use quorate_net::kafka::Seat;
use quorate_service::access::credentials::{Credentials, Secret, user_of};
use quorate_service::access::{Principal, jwt};
use quorate_service::budgets::connections::Share;
use quorate_terms::names::is_name;
use tokio::sync::watch;

use super::scram::Exchange;
use crate::caller::Caller;
use crate::cluster;
use crate::fault::{ErrorFields as _, Fault};
use crate::frame::{Head, Response};
use crate::state::GatewayState;
use crate::state::connection::Login;
use crate::wire::text;

const MECHANISMS: [&str; 4] = ["PLAIN", "OAUTHBEARER", "SCRAM-SHA-256", "SCRAM-SHA-512"];
/// How many times this node retries a login locally after shard 0's leader has accepted it. Retries
/// are needed because this node may not have learned of the user yet.
const LAG_ATTEMPTS: u32 = 20;

enum Step {
    None,
    /// The handshake has chosen this mechanism, and the client's first SASL message is expected.
    First(&'static str),
    Scram(Box<Exchange>),
    Failed,
}

pub(super) struct Authentication {
    login: Arc<Login>,
    /// Set once authenticated: the user's id, the owner that memory is charged to, and the
    /// connection's shares of the connection quotas.
    admitted: Option<(Option<u64>, String, Vec<Share>)>,
    /// Announces each successful login to the task that watches for revocation.
    logins: watch::Sender<Option<Arc<Login>>>,
    step: Step,
    /// Whether SASL tokens arrive without a request header, as they do after handshake version 0.
    is_raw: bool,
}

pub(super) fn authentication_fault(message: &str) -> Fault {
    Fault::new(Code::SaslAuthenticationFailed, message)
}

/// Splits `namespace:user`.
pub(super) fn split_name(name: &str) -> (Option<&str>, &str) {
    name.split_once(':')
        .filter(|(namespace, _)| is_name(namespace))
        .map_or((None, name), |it| (Some(it.0), it.1))
}

impl Authentication {
    pub(super) fn new(gateway: &GatewayState, certified: Option<String>, listener: usize) -> Self {
        let credentials = certified.map_or(Credentials::None, Credentials::Certificate);
        let login = Arc::new(Login {
            namespace: gateway.config.namespace.clone(),
            credentials,
            listener,
        });
        Self {
            login,
            admitted: None,
            logins: watch::Sender::default(),
            step: Step::None,
            is_raw: false,
        }
    }

    pub(super) fn login(&self) -> Arc<Login> {
        Arc::clone(&self.login)
    }

    pub(super) fn logins(&self) -> watch::Receiver<Option<Arc<Login>>> {
        self.logins.subscribe()
    }

    pub(super) fn owner(&self) -> Option<&str> {
        self.admitted.as_ref().map(|(_, owner, _)| owner.as_str())
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.step, Step::Failed)
    }

    pub(super) fn expects_raw_token(&self) -> bool {
        self.is_raw && !matches!(self.step, Step::None)
    }

    /// Admits a connection that has not used SASL, if the cluster allows that.
    pub(super) async fn ensure_admitted(&mut self, caller: &Caller, seat: &Seat) -> Option<()> {
        if self.admitted.is_none() {
            let admitted = self.admit(caller, seat, Login::clone(&self.login)).await;
            admitted
                .inspect_err(|fault| {
                    tracing::debug!("closing a Kafka connection: {}", fault.message)
                })
                .ok()?;
        }
        Some(())
    }

    pub(super) async fn handle(
        &mut self,
        caller: &Caller,
        seat: &Seat,
        head: Head,
        mut body: Bytes,
    ) -> Option<Response> {
        if head.key == ApiKey::SaslHandshake {
            let wanted = SaslHandshakeRequest::decode(&mut body, caller.version)
                .ok()?
                .mechanism;
            let chosen = MECHANISMS.into_iter().find(|known| wanted == **known);
            self.step = chosen.map_or(Step::Failed, Step::First);
            self.is_raw = caller.version == 0;
            let error_code = chosen.map_or(Code::UnsupportedSaslMechanism.code(), |_| 0);
            return head.respond(&build!(SaslHandshakeResponse {
                error_code,
                mechanisms: MECHANISMS.map(text).into()
            }));
        }
        let token = SaslAuthenticateRequest::decode(&mut body, caller.version)
            .ok()?
            .auth_bytes;
        let done = self.process_token(caller, seat, &token).await;
        // Close the connection on a transient error: clients give up after a failed login, but
        // reconnect after a close.
        if done.as_ref().is_err_and(|it| {
            ![Code::SaslAuthenticationFailed, Code::IllegalSaslState].contains(&it.code)
        }) {
            return None;
        }
        let error_code = done.code();
        let error_message = done.message();
        let (auth_bytes, session_lifetime_ms) = done.unwrap_or_default();
        head.respond(&build!(SaslAuthenticateResponse {
            error_code,
            error_message,
            auth_bytes,
            session_lifetime_ms
        }))
    }

    pub(super) async fn handle_raw_token(
        &mut self,
        caller: &Caller,
        seat: &Seat,
        token: &[u8],
    ) -> Option<Response> {
        let (answer, _) = self.process_token(caller, seat, token).await.ok()?;
        Some(Bytes::from([&(answer.len() as u32).to_be_bytes(), &answer[..]].concat()).into())
    }

    /// Processes one SASL message from the client. Returns the response, and the time in
    /// milliseconds until the client must reauthenticate.
    async fn process_token(
        &mut self,
        caller: &Caller,
        seat: &Seat,
        token: &[u8],
    ) -> Result<(Bytes, i64), Fault> {
        let step = std::mem::replace(&mut self.step, Step::Failed);
        let malformed = || authentication_fault("malformed SASL message");
        let token = str::from_utf8(token).map_err(|_| malformed())?;
        let (namespace, credentials, answer) = match step {
            Step::None | Step::Failed => {
                return Err(Fault::new(
                    Code::IllegalSaslState,
                    "a SASL handshake is required",
                ));
            }
            Step::First("PLAIN") => parse_plain(token).ok_or_else(malformed)?,
            Step::First("OAUTHBEARER") => parse_bearer(token).ok_or_else(malformed)?,
            Step::First(scram) => {
                let bits = if scram.ends_with("256") { 256 } else { 512 };
                let (exchange, answer) =
                    Exchange::begin(caller.service(), bits, token).ok_or_else(malformed)?;
                self.step = Step::Scram(Box::new(exchange));
                return Ok((answer.into(), 0));
            }
            Step::Scram(exchange) => exchange.finish(token)?,
        };
        let namespace = namespace.unwrap_or_else(|| caller.gateway.config.namespace.clone());
        let lifetime_ms = self
            .admit(
                caller,
                seat,
                Login {
                    namespace,
                    credentials,
                    ..*self.login
                },
            )
            .await?;
        self.step = Step::None;
        Ok((answer.into(), lifetime_ms))
    }

    /// Checks a login, and makes it the connection's identity. Returns the milliseconds until the
    /// client must reauthenticate, or 0 if the login does not expire.
    async fn admit(&mut self, caller: &Caller, seat: &Seat, login: Login) -> Result<i64, Fault> {
        let caller = Caller::new(Arc::clone(&caller.gateway), Arc::new(login), Arc::default());
        let refused = |it: Fault| {
            if it.code == Code::TopicAuthorizationFailed {
                authentication_fault(&it.message)
            } else {
                it
            }
        };
        let mut admitted = caller.admit_anywhere().await;
        // Only the leader of shard 0 can confirm that credentials are invalid.
        if admitted.as_ref().is_err_and(Fault::is_not_leader) {
            cluster::check_login(&caller).await.map_err(refused)?;
            for _ in 0..LAG_ATTEMPTS {
                admitted = caller.admit_anywhere().await;
                if admitted.is_ok() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
        }
        let context = admitted.map_err(refused)?;
        let service = caller.service();
        let user = context.principal().caller().map(|it| it.user);
        if self
            .admitted
            .as_ref()
            .is_some_and(|it| it.0 != user || self.login.namespace != caller.login.namespace)
        {
            return Err(authentication_fault(
                "reauthentication cannot change the user or the namespace",
            ));
        }
        self.admitted = Some((
            user,
            context.owner().into(),
            service.count_connection(&context, seat.id())?,
        ));
        self.login = Arc::clone(&caller.login);
        self.logins.send_replace(Some(self.login()));
        Ok(match context.principal() {
            Principal::User(user) if user.until_ms != 0 => user
                .until_ms
                .saturating_sub(service.directory().now_ms())
                .max(1)
                .cast_signed(),
            _ => 0,
        })
    }
}

/// A parsed SASL login: the namespace if the client named one, the credentials, and the server's
/// final message.
pub(super) type Claim = (Option<String>, Credentials, String);

/// Parses a PLAIN message (RFC 4616). The password may be a token.
fn parse_plain(message: &str) -> Option<Claim> {
    let [acting_as, name, password] = *Vec::from_iter(message.split('\0')) else {
        return None;
    };
    let (namespace, user) = split_name(name);
    let secret = Secret::new(password.into());
    let is_token = user_of(&secret).is_some() || jwt::is_one(&secret) || user.is_empty();
    let credentials = if is_token {
        Credentials::Token(secret)
    } else {
        Credentials::Password(user.into(), secret)
    };
    ["", name]
        .contains(&acting_as)
        .then(|| (namespace.map(str::to_owned), credentials, String::new()))
}

/// Parses an OAUTHBEARER message (RFC 7628). The `namespace` extension selects the namespace.
fn parse_bearer(message: &str) -> Option<Claim> {
    let value = |name: &str| {
        message
            .split('\x01')
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    };
    let (_, token) = value("auth")?.split_once(' ')?;
    let namespace = value("namespace")
        .map(|name| is_name(name).then(|| name.to_owned()).ok_or(()))
        .transpose()
        .ok()?;
    Some((
        namespace,
        Credentials::Token(Secret::new(token.trim().into())),
        String::new(),
    ))
}
