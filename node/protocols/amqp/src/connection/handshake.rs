//! Opens a connection: authentication, tuning and the virtual host.

use std::sync::Arc;
use std::time::Duration;

use amq_protocol::protocol::AMQPClass;
use amq_protocol::protocol::connection::{AMQPMethod, TuneOk};
use amq_protocol::types::{AMQPValue, FieldTable};
use quorate_budget::node::SessionBudgets;
use quorate_client::{Client, Occupation, Random, Reason};
use quorate_terms::limits::NAME_BYTES_MAX;
use tokio_util::sync::CancellationToken;

use super::reader::{End, Reader};
use super::supervise;
use super::supervise::Listing;
use crate::declare::{Policies, Vhost, namespace_of};
use crate::exception::{ACCESS_REFUSED, COMMAND_INVALID, Exception, NOT_ALLOWED};
use crate::limits::{CHANNELS_MAX, FRAME_BYTES_MAX, FRAME_BYTES_MIN, HEARTBEAT_SECONDS};
use crate::login::{Credentials, Logins, login_refused, parse_credentials};
use crate::method;
use crate::shared::{ConnectionState, Outbox, Process};
use crate::wire::frame::Frame;
use crate::wire::table::{self, string};

const CAPABILITIES: [&str; 9] = [
    "authentication_failure_close",
    "basic.nack",
    "connection.blocked",
    "consumer_cancel_notify",
    "consumer_priorities",
    "direct_reply_to",
    "exchange_exchange_bindings",
    "per_consumer_qos",
    "publisher_confirms",
];
/// The user name and password on a cluster without users.
const GUEST: &str = "guest";

/// State shared by all connections of a gateway.
pub(crate) struct GatewayState {
    pub(crate) logins: Logins,
    pub(crate) policies: Arc<Policies>,
    pub(crate) process: Arc<Process>,
    pub(crate) budgets: SessionBudgets,
    pub(crate) pauses: quorate_gateway::Pauses,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) stopping: CancellationToken,
}

/// A user whose credentials the cluster has accepted.
pub struct Login {
    credentials: Credentials,
    client: Client,
    user: String,
}

pub(super) struct Opened {
    pub(super) shared: ConnectionState,
    pub(super) credentials: Credentials,
    pub(super) channel_max: u16,
    pub(super) occupation: (Listing, Option<Occupation>),
}

pub(super) async fn open(
    host: &GatewayState,
    reader: &mut Reader,
    outbox: &Arc<Outbox>,
) -> Result<Opened, End> {
    let expected =
        |method| End::from(COMMAND_INVALID.with(format!("expected connection.{method}")));
    reader.read_protocol_header().await?;
    outbox.send(0, &start_method());
    let Some(AMQPMethod::StartOk(started)) = next_method(reader).await? else {
        return Err(expected("start-ok"));
    };
    let credentials = parse_credentials(started.mechanism.as_str(), started.response.as_bytes());
    let credentials = credentials.ok_or_else(|| {
        ACCESS_REFUSED.with("Login was refused: use the mechanism PLAIN or AMQPLAIN")
    })?;
    let login = host.log_in(credentials).await?;

    let channel_max = CHANNELS_MAX;
    let frame_max = FRAME_BYTES_MAX;
    let heartbeat = HEARTBEAT_SECONDS;
    outbox.send(
        0,
        &method!(
            Connection,
            connection::Tune {
                channel_max,
                frame_max,
                heartbeat
            }
        ),
    );
    let Some(AMQPMethod::TuneOk(tuned)) = next_method(reader).await? else {
        return Err(expected("tune-ok"));
    };
    let channel_max = tune(&tuned, outbox).map_err(|why| why.caused_by((10, 31)))?;

    let Some(AMQPMethod::Open(open)) = next_method(reader).await? else {
        return Err(expected("open"));
    };
    let peer = started.client_properties;
    let opening = host.open(&login, open.virtual_host.into(), ("amqp", peer), outbox);
    let opened = opening.await.map_err(|why| why.caused_by((10, 40)))?;
    outbox.send(0, &method!(Connection, connection::OpenOk {}));
    Ok(Opened {
        channel_max,
        ..opened
    })
}

impl GatewayState {
    pub(super) async fn log_in(&self, credentials: Credentials) -> Result<Login, Exception> {
        let (client, user) = self.logins.authenticate(&credentials).await?;
        let is_guest = credentials.user == GUEST && credentials.secret == GUEST;
        let user = user
            .or_else(|| is_guest.then(|| GUEST.into()))
            .ok_or_else(login_refused)?;
        Ok(Login {
            credentials,
            client,
            user,
        })
    }

    pub(super) async fn open(
        &self,
        login: &Login,
        vhost: String,
        (protocol, peer): (&'static str, FieldTable),
        outbox: &Arc<Outbox>,
    ) -> Result<Opened, Exception> {
        let Login {
            credentials,
            client,
            user,
        } = login;
        let vhost = Vhost::new(vhost, client, Arc::clone(&self.policies));
        let name = peer.inner().get("connection_name").and_then(table::scalar);
        let name = String::from_utf8_lossy(&name.unwrap_or_default()).into_owned();
        let name = name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        let listing = Listing { protocol, name };
        let occupation = open_vhost(&vhost, user, &listing).await?;
        let publisher = (self.logins).publisher(credentials, namespace_of(&vhost.name))?;
        let outbox = Arc::clone(outbox);
        Ok(Opened {
            shared: ConnectionState::new(user.clone(), vhost, publisher, peer, outbox, self),
            credentials: credentials.clone(),
            channel_max: CHANNELS_MAX,
            occupation: (listing, occupation),
        })
    }
}

async fn next_method(reader: &mut Reader) -> Result<Option<AMQPMethod>, End> {
    Ok(match reader.next().await? {
        (0, Frame::Method(AMQPClass::Connection(method), _)) => Some(method),
        _ => None,
    })
}

fn start_method() -> AMQPClass {
    let capabilities = table::of(CAPABILITIES.map(|name| (name, AMQPValue::Boolean(true))));
    let server_properties = table::of([
        ("product", string("Quorate")),
        ("version", string(quorate_terms::routing::RABBITMQ_VERSION)),
        ("quorate_version", string(env!("CARGO_PKG_VERSION"))),
        ("platform", string("Rust")),
        ("cluster_name", string("quorate")),
        ("copyright", string("The Quorate authors")),
        (
            "information",
            string(concat!("Licensed under ", env!("CARGO_PKG_LICENSE"))),
        ),
        ("capabilities", AMQPValue::FieldTable(capabilities)),
    ]);
    let mechanisms = "PLAIN AMQPLAIN".into();
    let locales = "en_US".into();
    method!(
        Connection,
        connection::Start {
            version_major: 0,
            version_minor: 9,
            server_properties,
            mechanisms,
            locales
        }
    )
}

/// Applies the client's tuning. Returns the highest channel number.
fn tune(tuned: &TuneOk, outbox: &Outbox) -> Result<u16, Exception> {
    let frame_max = if tuned.frame_max == 0 {
        FRAME_BYTES_MAX
    } else {
        tuned.frame_max
    };
    if !(FRAME_BYTES_MIN..=FRAME_BYTES_MAX).contains(&frame_max) {
        return Err(NOT_ALLOWED.with(format!(
            "negotiated frame_max = {frame_max} is not between {FRAME_BYTES_MIN} and {FRAME_BYTES_MAX}"
        )));
    }
    outbox.tune(
        frame_max,
        if tuned.heartbeat == 0 {
            Duration::MAX
        } else {
            Duration::from_secs(tuned.heartbeat.into())
        },
    );
    match tuned.channel_max {
        0 => Ok(CHANNELS_MAX),
        limit @ ..=CHANNELS_MAX => Ok(limit),
        limit => Err(NOT_ALLOWED.with(format!(
            "negotiated channel_max = {limit} is higher than {CHANNELS_MAX}"
        ))),
    }
}

/// Checks that the vhost exists and that the user may access it. Then counts the connection against
/// its quotas, and looks up the cluster's format version.
async fn open_vhost(
    place: &Vhost,
    user: &str,
    listing: &Listing,
) -> Result<Option<Occupation>, Exception> {
    let vhost = &place.name;
    let Err(error) = place.client.namespaces().show(namespace_of(vhost)).await else {
        return Ok(futures::try_join!(supervise::admit(place, listing), place.refresh_format())?.0);
    };
    Err(match error.reason() {
        Some(Reason::UnknownNamespace | Reason::Invalid) => Exception::unknown_vhost(vhost),
        Some(Reason::PermissionDenied) => NOT_ALLOWED.with(format!(
            "access to vhost '{vhost}' refused for user '{user}'"
        )),
        _ => Exception::of(&error, vhost),
    })
}
