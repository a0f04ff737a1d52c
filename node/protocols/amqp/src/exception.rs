//! Errors that close a channel or a connection, with RabbitMQ's reply codes and phrases.

use amq_protocol::protocol::{AMQPClass, channel, connection};
use quorate_budget::upload::UploadError;
use quorate_client::{Error, Reason};

use crate::wire::table::short_string;

pub(crate) type Result<T = ()> = std::result::Result<T, Exception>;

/// A reply code and its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Code(u16, &'static str);

pub(crate) const CONNECTION_FORCED: Code = Code(320, "CONNECTION_FORCED");
pub(crate) const ACCESS_REFUSED: Code = Code(403, "ACCESS_REFUSED");
pub(crate) const NOT_FOUND: Code = Code(404, "NOT_FOUND");
pub(crate) const RESOURCE_LOCKED: Code = Code(405, "RESOURCE_LOCKED");
pub(crate) const PRECONDITION_FAILED: Code = Code(406, "PRECONDITION_FAILED");
pub(crate) const FRAME_ERROR: Code = Code(501, "FRAME_ERROR");
pub(crate) const SYNTAX_ERROR: Code = Code(502, "SYNTAX_ERROR");
pub(crate) const COMMAND_INVALID: Code = Code(503, "COMMAND_INVALID");
pub(crate) const CHANNEL_ERROR: Code = Code(504, "CHANNEL_ERROR");
pub(crate) const UNEXPECTED_FRAME: Code = Code(505, "UNEXPECTED_FRAME");
pub(crate) const RESOURCE_ERROR: Code = Code(506, "RESOURCE_ERROR");
pub(crate) const NOT_ALLOWED: Code = Code(530, "NOT_ALLOWED");
pub(crate) const NOT_IMPLEMENTED: Code = Code(540, "NOT_IMPLEMENTED");
pub(crate) const INTERNAL_ERROR: Code = Code(541, "INTERNAL_ERROR");

/// Why a channel or a connection is closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} - {text}", code.1)]
pub struct Exception {
    pub(crate) code: Code,
    text: String,
    /// The ids of the class and the method that caused it.
    cause: Option<(u16, u16)>,
}

impl Code {
    pub(crate) fn with(self, text: impl Into<String>) -> Exception {
        Exception {
            code: self,
            text: text.into(),
            cause: None,
        }
    }
}

/// The ids of `basic.publish`.
pub(crate) const PUBLISH: (u16, u16) = (60, 40);

pub(crate) fn method_ids(method: &AMQPClass) -> (u16, u16) {
    (method.get_amqp_class_id(), method.get_amqp_method_id())
}

impl From<UploadError> for Exception {
    fn from(why: UploadError) -> Self {
        RESOURCE_ERROR.with(why.to_string())
    }
}

impl Exception {
    /// Translates a cluster error.
    pub(crate) fn of(error: &Error, vhost: &str) -> Self {
        let detail = |name| {
            error
                .details()
                .and_then(|details| details.get(name))
                .unwrap_or_default()
        };
        let missing =
            |what| NOT_FOUND.with(format!("no {what} '{}' in vhost '{vhost}'", detail(what)));
        let code = match error.reason() {
            Some(Reason::UnknownQueue) => return missing("queue"),
            Some(Reason::UnknownExchange) => return missing("exchange"),
            Some(Reason::UnknownSubscription) => NOT_FOUND,
            Some(Reason::PermissionDenied) => ACCESS_REFUSED,
            Some(Reason::Invalid) if detail("field") == "exchange" => ACCESS_REFUSED,
            Some(Reason::Unauthenticated | Reason::UnknownNamespace) => CONNECTION_FORCED,
            Some(Reason::NoSpace) => RESOURCE_ERROR,
            Some(Reason::Internal) => INTERNAL_ERROR,
            None if !matches!(error, Error::Config(_)) => INTERNAL_ERROR,
            _ => PRECONDITION_FAILED,
        };
        code.with(error.to_string())
    }

    pub(crate) fn unknown_vhost(vhost: &str) -> Self {
        NOT_ALLOWED.with(format!("vhost {vhost} not found"))
    }

    /// Whether a connection was refused because its vhost does not exist.
    pub fn is_unknown_vhost(&self) -> bool {
        self.code == NOT_ALLOWED && self.text.starts_with("vhost ")
    }

    pub(crate) fn with_note(self, note: &str) -> Self {
        Self {
            text: format!("{}{note}", self.text),
            ..self
        }
    }

    pub(crate) fn caused_by(self, method: (u16, u16)) -> Self {
        Self {
            cause: self.cause.or(Some(method)),
            ..self
        }
    }

    pub(crate) fn closes_connection(&self) -> bool {
        !(400..500).contains(&self.code.0)
    }

    /// Builds the `channel.close` that reports this error, or `connection.close` if `channel` is 0.
    pub(crate) fn close_method(&self, channel: u16) -> AMQPClass {
        let reply_code = self.code.0;
        let reply_text = short_string(&self.to_string());
        let (class_id, method_id) = self.cause.unwrap_or_default();
        match channel {
            0 => AMQPClass::Connection(connection::AMQPMethod::Close(connection::Close {
                reply_code,
                reply_text,
                class_id,
                method_id,
            })),
            _ => AMQPClass::Channel(channel::AMQPMethod::Close(channel::Close {
                reply_code,
                reply_text,
                class_id,
                method_id,
            })),
        }
    }
}
