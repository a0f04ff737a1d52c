//! The values of enumerated settings, as flags take them and as output shows them.

/// Defines a `clap::ValueEnum` that mirrors one of the client library's enums.
macro_rules! choice {
    ($arg:ident for $name:ident: $($(#[$doc:meta])* $variant:ident = $text:literal,)*) => {
        #[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
        pub(crate) enum $arg {
            $($(#[$doc])* $variant,)*
        }

        impl From<$arg> for quorate_client::$name {
            fn from(given: $arg) -> Self {
                match given {
                    $($arg::$variant => Self::$variant,)*
                }
            }
        }

        impl $arg {
            pub(crate) fn name(value: quorate_client::$name) -> &'static str {
                match value {
                    $(quorate_client::$name::$variant => $text,)*
                    _ => "unknown",
                }
            }
        }
    };
}

// generated: cli choice
choice! {
    OrderArg for DeliveryOrder:
    /// No ordering guarantee; consumers compete for messages.
    None = "none",
    /// In order per key; different keys are processed in parallel.
    Key = "key",
    /// Strict order, with a single active consumer.
    Total = "total",
}
choice! {
    OnExhaustedArg for OnExhausted:
    /// Park (dead-letter) the message.
    Park = "park",
    /// Park the message and all later messages with its key; requires order by key.
    ParkKey = "park-key",
    /// Park the message and block the messages ordered after it.
    Block = "block",
    /// Discard the message.
    Discard = "discard",
}
choice! {
    OnFullArg for OnFull:
    /// Reject the publish.
    Reject = "reject",
    /// Drop the oldest messages.
    DropOldest = "drop-oldest",
}
choice! {
    CompressionArg for Compression:
    /// Uncompressed.
    None = "none",
    /// With LZ4, which is fast.
    Lz4 = "lz4",
    /// With Zstandard, which is smaller and takes more CPU time.
    Zstd = "zstd",
}
// end generated
