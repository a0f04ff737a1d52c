//! The `ERROR` frame, after which the connection is closed.

use quorate_amqp::Exception;
use quorate_budget::upload::UploadError;

use crate::frame::{Version, Writer};

pub(crate) type Result<T = ()> = std::result::Result<T, End>;

/// Why a frame is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The `message` header. It matches RabbitMQ's text where RabbitMQ has the same error.
    summary: String,
    detail: String,
    /// The `receipt` header of the frame at fault.
    pub(crate) receipt: Option<String>,
}

/// Why a connection ends.
pub(crate) enum End {
    /// There is nothing more to tell the client.
    Closed,
    Failed(Error),
}

impl Error {
    pub(crate) fn new(summary: &str, detail: impl Into<String>) -> Self {
        Self {
            summary: summary.into(),
            detail: detail.into(),
            receipt: None,
        }
    }

    pub(crate) fn missing(header: &str) -> Self {
        Self::new(
            "Missing header",
            format!("the frame needs the header {header:?}"),
        )
    }

    pub(crate) fn invalid(header: &str, expected: &str) -> Self {
        Self::new("Invalid header", format!("{header:?} must be {expected}"))
    }

    /// Converts the text of a channel's error, such as `NOT_FOUND - no queue 'a'`.
    pub(crate) fn of_reply(text: &str) -> Self {
        let code = text.split(' ').next().unwrap_or_default();
        Self::new(&code.to_lowercase(), text)
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>, version: Version) {
        let mut frame = Writer::new(out, version, "ERROR");
        frame.header("message", &self.summary);
        frame.header("content-type", "text/plain");
        frame.header("version", "1.0,1.1,1.2");
        if let Some(receipt) = &self.receipt {
            frame.header("receipt-id", receipt);
        }
        frame.body(self.detail.as_bytes());
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}: {}", self.summary, self.detail)
    }
}

impl From<Exception> for Error {
    fn from(why: Exception) -> Self {
        Self::of_reply(&why.to_string())
    }
}

impl From<UploadError> for End {
    fn from(why: UploadError) -> Self {
        match why {
            UploadError::Closed | UploadError::Silent => Self::Closed,
            why => Exception::from(why).into(),
        }
    }
}

impl<T: Into<Error>> From<T> for End {
    fn from(why: T) -> Self {
        Self::Failed(why.into())
    }
}
