//! Compatibility levels: which earlier versions a new one is compared with, and in which direction.

use std::fmt::{self, Display};

use crate::{Incompatible, Level, Schema};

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
    /// Why the reading version cannot read the other version's data.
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

impl Schema {
    /// Compares this new schema with one earlier version.
    ///
    /// # Errors
    /// The first conflict.
    pub fn check_level(&self, level: Level, earlier: &Self, version: u32) -> Result<(), Conflict> {
        let directions: &[Direction] = match level {
            Level::None => &[],
            Level::Backward | Level::BackwardTransitive => &[Direction::Backward],
            Level::Forward | Level::ForwardTransitive => &[Direction::Forward],
            Level::Full | Level::FullTransitive => &[Direction::Backward, Direction::Forward],
        };
        directions.iter().try_for_each(|&direction| {
            let verdict = match direction {
                Direction::Backward => self.can_read(earlier),
                Direction::Forward => earlier.can_read(self),
            };
            verdict.map_err(|cause| Conflict {
                version,
                direction,
                cause,
            })
        })
    }
}
