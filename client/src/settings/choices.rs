//! The values of the enumerated settings that only [`super::QueueSpec`] has.

use quorate_proto::v1;

macro_rules! wire_numbers {
    ($name:ident: $($variant:ident),*) => {
        impl $name {
            pub(super) fn to_wire(self) -> i32 {
                match self {
                    $(Self::$variant => v1::$name::$variant.into(),)*
                }
            }

            /// Converts from protobuf. An unknown value from a newer server becomes the default, so
            /// that an update leaves the setting unchanged.
            pub(super) fn from_wire(number: i32) -> Self {
                match v1::$name::try_from(number) {
                    $(Ok(v1::$name::$variant) => Self::$variant,)*
                    _ => Self::default(),
                }
            }
        }
    };
}

// generated: client choice Compression..
/// How a queue's batches are stored and replicated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compression {
    /// Uncompressed.
    None,
    /// With LZ4, which is fast.
    #[default]
    Lz4,
    /// With Zstandard, which is smaller and takes more CPU time.
    Zstd,
}
wire_numbers!(Compression: None, Lz4, Zstd);
// end generated
