//! Validated name types. A value of one of these types always satisfies its naming rule.

use quorate_terms::names::{is_name, is_queue_name};
use quorate_terms::partitions;

use crate::limits::{
    KV_KEY_BYTES_MAX, NAME_BYTES_MAX, PRODUCER_NAME_BYTES_MAX, QUEUE_NAME_BYTES_MAX,
    SESSION_NAME_BYTES, USER_NAME_BYTES_MAX,
};
use crate::reply::Refusal;
use crate::store::StoreError;

/// The name that an empty namespace or subscription name stands for.
const DEFAULT_NAME: &str = "default";

/// A valid name of a namespace, queue or subscription. Row lookups take only this type, because an
/// unchecked name might not fit in a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Name<'a>(&'a str);

/// Validates a name: 1 to [`NAME_BYTES_MAX`] characters from a-z A-Z 0-9 . _ -, starting with a
/// letter or a digit.
pub fn check_name(field: &'static str, name: &str) -> Result<(), Refusal> {
    Name::of(field, name).map(drop)
}

/// Validates a queue name.
pub fn check_queue_name(field: &'static str, name: &str) -> Result<(), Refusal> {
    Name::queue(field, name).map(drop)
}

impl<'a> Name<'a> {
    /// The name of every queue's first subscription.
    pub(crate) const DEFAULT: Name<'static> = Name(DEFAULT_NAME);

    pub(crate) fn of(field: &'static str, name: &'a str) -> Result<Self, Refusal> {
        if is_name(name) && name.len() <= NAME_BYTES_MAX {
            return Ok(Self(name));
        }
        let rule = "characters from a-z A-Z 0-9 . _ - and start with a letter or a digit";
        let problem = format!(
            "{} must be 1 to {NAME_BYTES_MAX} {rule}",
            quote_truncated(name)
        );
        Err(Refusal::Invalid {
            field,
            problem: problem.into(),
        })
    }

    /// Validates a name like [`Name::of`], but an empty name means `default`.
    pub(crate) fn or_default(field: &'static str, name: &'a str) -> Result<Self, Refusal> {
        if name.is_empty() {
            Ok(Name::DEFAULT)
        } else {
            Self::of(field, name)
        }
    }

    /// The name under which a namespace or one of its partitions is stored. An empty one means
    /// `default`.
    pub(crate) fn namespace(field: &'static str, name: &'a str) -> Result<Self, Refusal> {
        match partitions::split(name) {
            (plain, None | Some(0)) => Self::or_default(field, plain),
            (plain, Some(_)) => Self::of(field, plain).map(|_| Self(name)),
        }
    }

    /// Validates a namespace name like [`Name::namespace`], but without converting it: `name` must
    /// already be in its stored form.
    pub(crate) fn stored_namespace(field: &'static str, name: &'a str) -> Result<Self, Refusal> {
        match partitions::split(name) {
            (_, Some(1..)) => Self::namespace(field, name),
            _ => Self::of(field, name),
        }
    }

    /// The name of a queue or an exchange.
    pub(crate) fn queue(field: &'static str, name: &'a str) -> Result<Self, Refusal> {
        if name.len() <= QUEUE_NAME_BYTES_MAX && is_queue_name(name) {
            return Ok(Self(name));
        }
        let rule = "bytes, without control characters or a space at either end, and not ., .. or $exchanges";
        let problem = format!(
            "{} must be 1 to {QUEUE_NAME_BYTES_MAX} {rule}",
            quote_truncated(name)
        );
        Err(Refusal::Invalid {
            field,
            problem: problem.into(),
        })
    }

    /// Validates a name that was read from the store.
    pub(crate) fn stored(name: &'a str) -> Result<Self, StoreError> {
        Self::queue("name", name)
            .map_err(|refusal| StoreError(format!("invalid stored name: {refusal}")))
    }

    pub(crate) fn as_str(self) -> &'a str {
        self.0
    }
}

/// A valid user name. The naming rule accepts the subject names that identity providers issue. It
/// also ensures that a token containing the name is valid in an HTTP header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UserName<'a>(&'a str);

impl<'a> UserName<'a> {
    pub(crate) fn of(name: &'a str) -> Result<Self, Refusal> {
        let is_printable = name.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        if is_printable && name.trim() == name && (1..=USER_NAME_BYTES_MAX).contains(&name.len()) {
            return Ok(Self(name));
        }
        let rule = "printable ASCII characters, without a space at either end";
        let problem = format!(
            "{} must be 1 to {USER_NAME_BYTES_MAX} {rule}",
            quote_truncated(name)
        );
        Err(Refusal::Invalid {
            field: "name",
            problem: problem.into(),
        })
    }

    pub(crate) fn as_str(self) -> &'a str {
        self.0
    }
}

/// A valid name of a producer session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerName<'a>(&'a str);

impl<'a> ProducerName<'a> {
    pub(crate) fn of(name: &'a str) -> Result<Self, Refusal> {
        if (1..=PRODUCER_NAME_BYTES_MAX).contains(&name.len()) {
            return Ok(Self(name));
        }
        let problem = format!(
            "got {} bytes, must be 1 to {PRODUCER_NAME_BYTES_MAX}",
            name.len()
        );
        Err(Refusal::Invalid {
            field: "session",
            problem: problem.into(),
        })
    }

    /// Validates a name that was read from the store.
    pub(crate) fn stored(name: &'a str) -> Result<Self, StoreError> {
        Self::of(name)
            .map_err(|refusal| StoreError(format!("invalid stored producer name: {refusal}")))
    }

    pub(crate) fn as_str(self) -> &'a str {
        self.0
    }
}

/// A valid name of a consumer session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionName<'a>(&'a [u8; SESSION_NAME_BYTES]);

impl<'a> SessionName<'a> {
    pub(crate) fn of(name: &'a [u8]) -> Result<Self, Refusal> {
        let problem = || format!("got {} bytes, must be {SESSION_NAME_BYTES}", name.len());
        let fits = name.try_into().map_err(|_| Refusal::Invalid {
            field: "session",
            problem: problem().into(),
        });
        fits.map(Self)
    }

    /// Validates a name that was read from the store.
    pub(crate) fn stored(name: &'a [u8]) -> Result<Self, StoreError> {
        Self::of(name)
            .map_err(|refusal| StoreError(format!("invalid stored consumer session: {refusal}")))
    }

    pub(crate) fn bytes(self) -> &'a [u8] {
        self.0
    }
}

/// A valid key of the key-value store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KvKey<'a>(&'a str);

impl<'a> KvKey<'a> {
    pub(crate) fn of(key: &'a str) -> Result<Self, Refusal> {
        if (1..=KV_KEY_BYTES_MAX).contains(&key.len()) {
            return Ok(Self(key));
        }
        let problem = format!("got {} bytes, must be 1 to {KV_KEY_BYTES_MAX}", key.len());
        Err(Refusal::Invalid {
            field: "key",
            problem: problem.into(),
        })
    }

    /// Validates a key that was read from the store.
    pub(crate) fn stored(key: &'a str) -> Result<Self, StoreError> {
        Self::of(key).map_err(|refusal| StoreError(format!("invalid stored key: {refusal}")))
    }

    pub(crate) fn as_str(self) -> &'a str {
        self.0
    }
}

/// Quotes a client's input for an error message, truncating it if it is long.
pub(crate) fn quote_truncated(given: &str) -> String {
    const CHARACTERS_MAX: usize = 40;
    match given.char_indices().nth(CHARACTERS_MAX) {
        None => format!("{given:?}"),
        Some((end, _)) => format!("{:?}... of {} bytes", &given[..end], given.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_are_truncated_for_display() {
        assert_eq!(quote_truncated("a b"), "\"a b\"");
        let long = "ü".repeat(20_000);
        assert!(
            quote_truncated(&long).len() < 120
                && quote_truncated(&long).ends_with("of 40000 bytes")
        );
        let Err(refusal) = Name::of("queue", &long) else {
            panic!("it is no name")
        };
        assert!(refusal.to_string().len() < 250, "{refusal}");
    }

    #[test]
    fn names_are_validated() {
        for good in ["a", "A.b_c-9", &"x".repeat(NAME_BYTES_MAX)] {
            assert_eq!(Name::of("queue", good), Ok(Name(good)));
        }
        for bad in ["", ".a", "-", "a b", "ü", &"x".repeat(NAME_BYTES_MAX + 1)] {
            assert!(Name::of("queue", bad).is_err(), "{bad:?}");
        }
    }
}
