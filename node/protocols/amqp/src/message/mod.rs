//! Translates between AMQP messages and Quorate's.
//!
//! The AMQP properties are stored as they arrived, in one header. Values that routing, filters and
//! Quorate's own clients need are also copied ("mirrored") to the message's own fields and headers.

mod inbound;
mod outbound;

pub(crate) use inbound::Published;
pub(crate) use outbound::{Outbound, to_outbound};

use crate::wire::properties::Property;

/// The message header that stores the encoded AMQP properties.
const PROPERTIES_HEADER: &str = quorate_terms::routing::AMQP_PROPERTIES_HEADER;
/// Properties that are mirrored as headers.
const MIRRORED: [(Property, &str); 4] = [
    (Property::CorrelationId, "amqp-correlation-id"),
    (Property::MessageId, "amqp-message-id"),
    (Property::ReplyTo, "amqp-reply-to"),
    (Property::Type, "amqp-type"),
];
/// The pseudo-queue of direct reply-to.
pub(crate) const REPLY_TO: &str = quorate_terms::routing::AMQP_REPLY_TO;
