//! Why a request fails or a connection ends.

use quorate_client::{Error, Reason};

use crate::packet::Code;

pub(crate) type Result<T = ()> = std::result::Result<T, Fault>;

/// A reason code of MQTT 5, with a description for people.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Fault {
    /// The reason code.
    pub code: Code,
    /// The reason string.
    pub text: String,
}

impl Fault {
    pub(crate) fn new(code: Code, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { code, text }
    }

    pub(crate) fn malformed(text: impl Into<String>) -> Self {
        Self::new(Code::MALFORMED_PACKET, text)
    }

    pub(crate) fn protocol(text: impl Into<String>) -> Self {
        Self::new(Code::PROTOCOL_ERROR, text)
    }

    pub(crate) fn taken_over() -> Self {
        Self::new(
            Code::SESSION_TAKEN_OVER,
            "another connection has the session, or the cluster has given this one up",
        )
    }
}

/// Maps a cluster error to an MQTT reason code. If the cluster refused the request, the code is one
/// that MQTT allows in every kind of acknowledgement. If the cluster did not answer, the code is
/// `SERVER_BUSY`.
impl From<&Error> for Fault {
    fn from(error: &Error) -> Self {
        let Error::Refused(refusal) = error else {
            return Self::new(Code::SERVER_BUSY, error.to_string());
        };
        let code = match refusal.reason {
            Reason::Invalid if refusal.details.get("field") == Some("holder") => {
                return Self::taken_over();
            }
            Reason::Unauthenticated | Reason::PermissionDenied | Reason::UnknownNamespace => {
                Code::NOT_AUTHORIZED
            }
            Reason::QuotaReached | Reason::LimitReached | Reason::QueueFull | Reason::NoSpace => {
                Code::QUOTA_EXCEEDED
            }
            _ => Code::IMPLEMENTATION_ERROR,
        };
        Self::new(code, &refusal.message)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::from(&error)
    }
}
