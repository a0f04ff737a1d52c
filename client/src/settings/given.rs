//! Converts optional settings to and from protobuf. Zero means "default" on the wire, so an
//! explicit zero is rejected here.

use std::time::Duration;

use crate::error::Error;

/// Converts to whole milliseconds, and rejects a duration under 1 ms.
pub(crate) fn millis(what: &str, duration: Option<Duration>) -> Result<u64, Error> {
    match duration.map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)) {
        Some(0) => Err(Error::Config(format!("{what} must be at least 1 ms"))),
        Some(ms) => Ok(ms),
        None => Ok(0),
    }
}

/// Converts `None` to zero, and rejects an explicit zero.
pub(super) fn at_least_one<T: Default + PartialEq>(
    what: &str,
    number: Option<T>,
) -> Result<T, Error> {
    match number {
        Some(number) if number == T::default() => {
            Err(Error::Config(format!("{what} must be at least 1")))
        }
        number => Ok(number.unwrap_or_default()),
    }
}

/// Converts from the wire, where zero means unset.
pub(super) fn nonzero<T: Default + PartialEq>(number: T) -> Option<T> {
    (number != T::default()).then_some(number)
}

/// Converts a duration in milliseconds from the wire, where zero means unset.
pub(super) fn nonzero_duration(ms: u64) -> Option<Duration> {
    nonzero(ms).map(Duration::from_millis)
}
