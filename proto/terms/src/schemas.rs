//! Schema languages and compatibility levels.

/// A schema language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Apache Avro, with bodies in its binary encoding.
    Avro,
    /// Protocol Buffers, with the syntax `proto2` or `proto3`.
    Protobuf,
    /// JSON Schema, from draft 4 to 2020-12.
    Json,
}

impl Format {
    /// The name in Confluent's API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    /// The format with this [name](Self::name), in any case.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Avro, Self::Protobuf, Self::Json]
            .into_iter()
            .find(|format| format.name().eq_ignore_ascii_case(name))
    }
}

/// What a new version of a schema must preserve. A transitive level compares it with every earlier
/// version, and the others only with the latest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// Any change is allowed.
    None,
    /// The new version reads the data of the latest, so consumers are upgraded first.
    #[default]
    Backward,
    /// The new version reads the data of all earlier ones.
    BackwardTransitive,
    /// The latest version reads the data of the new one, so producers are upgraded first.
    Forward,
    /// All earlier versions read the data of the new one.
    ForwardTransitive,
    /// Both [`Self::Backward`] and [`Self::Forward`].
    Full,
    /// Both [`Self::BackwardTransitive`] and [`Self::ForwardTransitive`].
    FullTransitive,
}

impl Level {
    /// Every level.
    pub const ALL: [Self; 7] = [
        Self::None,
        Self::Backward,
        Self::BackwardTransitive,
        Self::Forward,
        Self::ForwardTransitive,
        Self::Full,
        Self::FullTransitive,
    ];

    /// The name in Confluent's API.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// The level with this [name](Self::name), in any case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|level| level.name().eq_ignore_ascii_case(name))
    }

    /// How many of the most recent versions a new one is compared with.
    pub fn versions_compared(self) -> usize {
        match self {
            Self::None => 0,
            Self::Backward | Self::Forward | Self::Full => 1,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive => usize::MAX,
        }
    }
}

/// A body in Confluent's wire format, which starts with its schema's id.
pub fn with_prefix(id: u32, body: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), body].concat()
}
