//! Lists the AMQP, MQTT and STOMP connections of a namespace, on whichever node they are.

use quorate_machine::command::Permission;
use quorate_machine::limits::{NAME_BYTES_MAX, PAGE_MAX};

use crate::access::{Need, Principal, Subject};
use crate::error::QueryError;
pub use crate::served::gateway_connections::{GatewayConnection, Listed};
use crate::{Context, Service};

/// The protocols whose connections are listed.
pub const PROTOCOLS: [&str; 3] = ["amqp", "mqtt", "stomp"];

/// A page of connections, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionPage {
    /// The connections.
    pub connections: Vec<GatewayConnection>,
    /// How many connections the caller may see, over all pages.
    pub total: u64,
    /// Where the next page starts, if there is one.
    pub next: Option<u64>,
}

impl Service {
    /// Adds a connection to the listing until the result is dropped. Returns `None` if the protocol
    /// is unknown.
    pub fn add_gateway_connection(
        &self,
        context: &Context,
        protocol: &str,
        name: &str,
    ) -> Option<Listed> {
        let served = context.served().ok()?;
        let connection = GatewayConnection {
            protocol: PROTOCOLS.into_iter().find(|known| *known == protocol)?,
            name: name[..name.floor_char_boundary(NAME_BYTES_MAX)].into(),
            user: user_name(context).into(),
            since_ms: served.shard.time.now_ms(),
        };
        let registry = &served.gateway_connections;
        Some(registry.add(context.stored_namespace(), connection))
    }

    /// Lists the connections whose name or user contains `text`, starting at the cursor `from`.
    /// Only the namespace's administrators see other users' connections.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn gateway_connections(
        &self,
        context: &Context,
        text: &str,
        from: u64,
    ) -> Result<ConnectionPage, QueryError> {
        self.query(context, [Need::Something], |_| Ok(())).await?;
        let sees_all = (context.permit(Need::To(Permission::Admin, Subject::Some))).is_ok();
        let mut page = ConnectionPage::default();
        let registry = &context.served()?.gateway_connections;
        registry.visit(context.stored_namespace(), |serial, connection| {
            let is_visible = sees_all || connection.user == user_name(context);
            if !is_visible || !connection.name.contains(text) && !connection.user.contains(text) {
                return;
            }
            page.total += 1;
            if serial < from {
                return;
            }
            match page.connections.len() < PAGE_MAX as usize {
                true => page.connections.push(connection.clone()),
                false => page.next = page.next.or(Some(serial)),
            }
        });
        Ok(page)
    }
}

fn user_name(context: &Context) -> &str {
    match context.principal() {
        Principal::User(user) => &user.name,
        Principal::Anyone | Principal::Node => "",
    }
}
