//! Answers `CONNECT`: logs in, and opens the client's session.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_client::Reason;
use quorate_client::mqtt::{Hold, Will};
use quorate_gateway::{Credentials, Memory};
use quorate_terms::mqtt::{CLIENT_ID_BYTES_MAX, check_topic, is_client_id};
use quorate_terms::names::{is_name, namespace_of_vhost};
use tokio::time::Instant;

use crate::GatewayState;
use crate::clients::Login;
use crate::committer::Committer;
use crate::deliveries::Deliveries;
use crate::exchanges::Exchanges;
use crate::fault::{Fault, Result};
use crate::limits::{PACKET_BYTES_MAX, TOPIC_ALIASES_MAX};
use crate::message::Stored;
use crate::output::Output;
use crate::packet::{Code, Connect, Properties, Property, Publish, Version};
use crate::session::{Session, check_topic_syntax};
use crate::stored::StoredSession;

/// A connection that has been sent its `CONNACK`.
pub(crate) struct Opened {
    pub(crate) session: Session,
    pub(crate) hold: Hold,
    pub(crate) memory: Arc<Memory>,
    pub(crate) is_persistent: bool,
}

pub(crate) async fn open(
    gateway: Arc<GatewayState>,
    connect: Connect,
    connected_at: Instant,
    output: &mut Output,
) -> Result<Opened> {
    let version = output.encoder.version;
    let window = apply_limits(&connect.properties, output)?;
    let client_id = check_or_assign_client_id(&gateway, &connect, version)?;
    let expiry_seconds = match version {
        Version::V5 => connect.properties.number(Property::SessionExpiry),
        Version::V31 | Version::V3 => (!connect.clean_start).then_some(u32::MAX),
    };
    let id_bytes = Bytes::from(client_id.clone());
    let will = connect.will.as_ref().map(|it| convert_will(it, &id_bytes));
    let will = will.transpose()?;
    let expiry_seconds = expiry_seconds.unwrap_or_default();
    let is_persistent = expiry_seconds > 0;
    let login = parse_login(&connect)?;
    let client = gateway.clients.get(&login)?;
    let stored = Arc::new(StoredSession {
        calls: client.mqtt_session(client_id, gateway.random.next_u64().max(1)),
        client,
        needs_consumer: Default::default(),
    });
    let found = stored
        .calls
        .open(connected_at, connect.clean_start, expiry_seconds, will)
        .await;
    let found = found.map_err(|error| match error.reason() {
        Some(Reason::Unauthenticated) if login.credentials.is_some() => bad_credentials(),
        _ => error.into(),
    })?;
    let found = found.ok_or_else(|| {
        Fault::new(
            Code::SERVER_BUSY,
            "the client has connected again meanwhile",
        )
    })?;
    gateway.clients.cache(&stored.client);

    let mut properties = Properties::default();
    properties.set_number(Property::TopicAliasMaximum, TOPIC_ALIASES_MAX.into());
    properties.set_number(Property::MaximumPacketSize, PACKET_BYTES_MAX as u32);
    if connect.client_id.is_empty() {
        properties.set_bytes(Property::AssignedClientId, &id_bytes);
    }
    // Use an encoder without the client's Maximum Packet Size, so that `CONNACK` is always sent.
    let encoder = crate::packet::Encoder::new(version);
    output.write(|_, out| encoder.accept_connect(out, found.present, &properties));

    let memory = Arc::new(Memory::new(&gateway.budgets, &login.namespace));
    let mut deliveries = Deliveries::new(output.clone(), memory.clone(), id_bytes.clone(), window);
    deliveries.is_caught_up = !found.present;
    let exchanges = Exchanges::decode(found.packets);
    (exchanges.outbound.iter()).for_each(|id| deliveries.send_pubrel(*id));
    deliveries.unreceived.clone_from(&exchanges.unreceived);
    // If an earlier connection has stored QoS 2 state, keep it up to date until the session ends.
    let is_stored = is_persistent || exchanges != Exchanges::default();
    deliveries.is_stored = is_stored;
    let mut session = Session {
        committer: Committer::new(
            stored.clone(),
            memory.clone(),
            version,
            found.version,
            is_stored,
            exchanges,
        ),
        gateway,
        login,
        client_id: id_bytes,
        stored,
        output: output.clone(),
        deliveries,
        aliases: BTreeMap::new(),
        deferred: Default::default(),
        uncopied: Default::default(),
        has_unattached: false,
    };
    for subscription in found.subscriptions {
        session.activate_subscription(subscription)?;
    }
    Ok(Opened {
        session,
        hold: found.hold,
        memory,
        is_persistent,
    })
}

/// Applies the client's limits from `CONNECT` to the output, and returns its Receive Maximum.
fn apply_limits(properties: &Properties, output: &mut Output) -> Result<u16> {
    if properties.bytes(Property::AuthenticationMethod).is_some() {
        let text = "log in with a user name and a password, or with a token as the password";
        return Err(Fault::new(Code::BAD_AUTHENTICATION_METHOD, text));
    }
    if properties.bytes(Property::AuthenticationData).is_some() {
        return Err(Fault::protocol("authentication data needs a method"));
    }
    if let Some(limit) = properties.nonzero_number(Property::MaximumPacketSize)? {
        output.encoder.packet_bytes_max = limit as usize;
    }
    output.encoder.explains = properties.number(Property::RequestProblemInformation) != Some(0);
    let window = properties.nonzero_number(Property::ReceiveMaximum)?;
    Ok(window.map_or(u16::MAX, |window| window as u16))
}

fn check_or_assign_client_id(
    gateway: &GatewayState,
    connect: &Connect,
    version: Version,
) -> Result<String> {
    let invalid = |text: String| Err(Fault::new(Code::CLIENT_ID_INVALID, text));
    match connect.client_id.as_str() {
        "" if version != Version::V5 && !connect.clean_start => {
            invalid("a persistent session needs a client id".into())
        }
        "" => {
            let [high, low] = [(); 2].map(|()| gateway.random.next_u64());
            Ok(format!("auto-{high:016x}{low:016x}"))
        }
        given if is_client_id(given) => Ok(given.into()),
        _ => invalid(format!("a client id may have {CLIENT_ID_BYTES_MAX} bytes")),
    }
}

fn convert_will(will: &Publish, client_id: &Bytes) -> Result<Will> {
    check_topic_syntax(will)?;
    check_topic(&will.topic, will.retain).map_err(|it| Fault::new(Code::TOPIC_NAME_INVALID, it))?;
    Ok(Will {
        topic: will.topic.clone(),
        message: Stored::of(will, client_id).encode(),
        retain: will.retain,
        delay_seconds: will.properties.number(Property::WillDelay).unwrap_or(0),
    })
}

/// Extracts the namespace and credentials from `CONNECT`. As in RabbitMQ, the user name may start
/// with a namespace and a colon.
fn parse_login(connect: &Connect) -> Result<Login> {
    let name = connect.user.as_deref().unwrap_or_default();
    let (namespace, user) = name.split_once(':').unwrap_or(("", name));
    let namespace = namespace_of_vhost(namespace);
    if !is_name(namespace) {
        let text = "what precedes the user name's first colon must be a namespace";
        return Err(Fault::new(Code::BAD_CREDENTIALS, text));
    }
    let secret = connect.password.as_deref().unwrap_or_default();
    let secret = str::from_utf8(secret).map_err(|_| bad_credentials())?;
    let mut credentials = Credentials {
        user: user.into(),
        secret: secret.into(),
    };
    // Ignore the user name, so that devices with the same token share a cluster client.
    if credentials.is_token() {
        credentials.user.clear();
    }
    Ok(Login {
        namespace: namespace.into(),
        credentials: (!secret.is_empty()).then_some(credentials),
    })
}

fn bad_credentials() -> Fault {
    Fault::new(Code::BAD_CREDENTIALS, "wrong user name, password or token")
}
