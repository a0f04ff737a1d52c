//! Durations, sizes and enums in a definitions file, written with the same syntax as on the command
//! line.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::units;

/// A duration, such as `30s` or `7d`.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Span(pub(super) Duration);

impl TryFrom<String> for Span {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        units::duration(&text).map(Self)
    }
}

impl From<Span> for String {
    fn from(Span(duration): Span) -> Self {
        format_exact(
            units::ms(duration),
            &[
                (86_400_000, "d"),
                (3_600_000, "h"),
                (60_000, "m"),
                (1000, "s"),
                (1, "ms"),
            ],
        )
    }
}

/// A size in bytes, such as `1000` or `10GiB`.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub(super) struct Size(pub(super) u64);

impl TryFrom<Value> for Size {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        value
            .as_str()
            .map_or_else(|| units::size(&value.to_string()), units::size)
            .map(Self)
    }
}

impl From<Size> for String {
    fn from(Size(bytes): Size) -> Self {
        format_exact(
            bytes,
            &[
                (1 << 30, "GiB"),
                (1 << 20, "MiB"),
                (1 << 10, "KiB"),
                (1, "B"),
            ],
        )
    }
}

/// Formats a number in the largest unit that divides it exactly.
fn format_exact(number: u64, units: &[(u64, &str)]) -> String {
    let (factor, unit) = units
        .iter()
        .find(|(factor, _)| number.is_multiple_of(*factor))
        .unwrap_or(&(1, ""));
    format!("{}{unit}", number / factor)
}

/// Defines a copy of a client enum that serializes with the command line's names.
macro_rules! word {
    ($name:ident: $first:ident, $($other:ident),*) => {
        #[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub(super) enum $name {
            #[default]
            $first,
            $($other,)*
        }

        impl From<$name> for quorate_client::$name {
            fn from(word: $name) -> Self {
                match word {
                    $name::$first => Self::$first,
                    $($name::$other => Self::$other,)*
                }
            }
        }

        impl TryFrom<quorate_client::$name> for $name {
            type Error = crate::Failure;

            fn try_from(reported: quorate_client::$name) -> Result<Self, crate::Failure> {
                match reported {
                    quorate_client::$name::$first => Ok(Self::$first),
                    $(quorate_client::$name::$other => Ok(Self::$other),)*
                    _ => Err(crate::Failure::new(
                        "the cluster has a setting that this version of quorate does not support",
                        "use the same version as the nodes",
                    )),
                }
            }
        }
    };
}

// generated: definitions choice
word!(DeliveryOrder: None, Key, Total);
word!(OnExhausted: Park, ParkKey, Block, Discard);
word!(OnFull: Reject, DropOldest);
word!(Compression: Lz4, Zstd, None);
// end generated
word!(Resource: Queue, Subject, Key);
word!(Permission: Publish, Consume, Peek, Redrive, Manage, Admin);

/// Whether a value is its type's default, which the file omits.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// `None` for the default.
pub(super) fn non_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (!is_default(&value)).then_some(value)
}

/// Defines a section of the file. All its fields are optional, and unknown fields are errors.
macro_rules! section {
    ($(#[$doc:meta])* $name:ident { $($field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default, deny_unknown_fields, rename_all = "kebab-case", remote = "Self")]
        pub(super) struct $name {
            $(
                #[serde(skip_serializing_if = "super::values::is_default")]
                pub(super) $field: $type,
            )*
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                Self::serialize(self, to)
            }
        }

        /// Treats a section key without a value, which YAML reads as null, as all defaults.
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                #[derive(serde::Deserialize)]
                #[serde(transparent)]
                struct Given(#[serde(deserialize_with = "fields")] $name);
                fn fields<'de, D: serde::Deserializer<'de>>(from: D) -> Result<$name, D::Error> {
                    $name::deserialize(from)
                }
                let given: Option<Given> = serde::Deserialize::deserialize(from)?;
                Ok(given.map_or_else(Self::default, |given| given.0))
            }
        }
    };
}
pub(super) use section;
