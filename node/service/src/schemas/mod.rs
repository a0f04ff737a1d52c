//! The schema registry. Each namespace has one, in reserved keys of its KV store, so the state
//! machine never parses a schema. See `docs/adr/032-schemas.md`.
//!
//! A *subject* is a named list of versions. Each version points to a schema, whose id is shared by
//! all subjects that have the same schema.

mod configure;
mod decode;
mod delete;
mod enforce;
mod error;
mod load;
mod lookup;
mod register;
mod registry;
mod rows;
mod settings;
mod validation;

pub use configure::{Config, Mode};
pub(crate) use enforce::has_rules;
pub use error::SchemaError;
pub use lookup::SubjectPage;
pub use quorate_schema::{Conflict, Direction, Format, Incompatible, Level};
pub use register::{Import, Registered};
pub(crate) use registry::Bundle;

/// A schema as its author wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// Its language.
    pub format: Format,
    /// Its text.
    pub text: String,
    /// The registered schemas that it refers to directly.
    pub references: Vec<Reference>,
}

/// A registered schema that another one refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The name by which the referring schema knows it.
    pub name: String,
    /// Its subject.
    pub subject: String,
    /// Its version in that subject.
    pub version: u32,
}

/// A subject, with its soft-deleted versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// Its name.
    pub name: String,
    /// Its own settings.
    pub config: Config,
    /// Its versions, oldest first.
    pub versions: Vec<Version>,
}

/// A version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// Its number, from 1.
    pub number: u32,
    /// Its schema's id.
    pub id: u32,
    /// Whether it is soft-deleted. Its schema can then still be fetched by id.
    pub is_deleted: bool,
}

/// Whether a lookup sees soft-deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    /// They are hidden.
    Hidden,
    /// They are included.
    Included,
}

impl Deleted {
    /// Whether the lookup sees this version.
    pub fn shows(self, version: &Version) -> bool {
        self == Self::Included || !version.is_deleted
    }
}
