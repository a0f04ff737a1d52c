//! Compatibility levels: which earlier versions a new one is compared with, and in which direction.

use std::fmt::{self, Display};

use crate::{Incompatible, Schema};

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

/// Which of two versions is the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The new version reads the earlier one's data.
    Backward,
    /// The earlier version reads the new one's data.
    Forward,
}

/// Why a new version conflicts with an earlier one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Conflict {
    /// The number of the earlier version.
    pub version: u32,
    /// Which of the two is the reader.
    pub direction: Direction,
    /// Why it cannot read the other's data.
    pub cause: Incompatible,
}

impl Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { version, cause, .. } = self;
        match self.direction {
            Direction::Backward => write!(f, "the new schema cannot read version {version}"),
            Direction::Forward => write!(f, "version {version} cannot read the new schema"),
        }?;
        write!(f, ": {cause}")
    }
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

    /// Compares a new schema with one earlier version.
    ///
    /// # Errors
    /// The first conflict.
    pub fn check(self, new: &Schema, earlier: &Schema, version: u32) -> Result<(), Conflict> {
        let directions: &[Direction] = match self {
            Self::None => &[],
            Self::Backward | Self::BackwardTransitive => &[Direction::Backward],
            Self::Forward | Self::ForwardTransitive => &[Direction::Forward],
            Self::Full | Self::FullTransitive => &[Direction::Backward, Direction::Forward],
        };
        directions.iter().try_for_each(|&direction| {
            let verdict = match direction {
                Direction::Backward => new.can_read(earlier),
                Direction::Forward => earlier.can_read(new),
            };
            verdict.map_err(|cause| Conflict {
                version,
                direction,
                cause,
            })
        })
    }
}
