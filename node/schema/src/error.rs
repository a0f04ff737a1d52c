//! This crate's errors. Their texts can quote a schema or a field name, so their length is limited.

use std::fmt::{self, Display};

use crate::limits::{DEPTH_MAX, ERROR_BYTES_MAX};

/// Why a text is not an acceptable schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSchema(String);

impl InvalidSchema {
    pub(crate) fn new(problem: impl Display) -> Self {
        Self(shorten(problem.to_string()))
    }

    pub(crate) fn in_reference(self, name: &str) -> Self {
        Self::new(format!("in the reference {name:?}: {self}"))
    }
}

/// Why a body does not fit its schema. It never quotes a value of the body.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Violation {
    /// The field as a JSON Pointer, such as `/items/0/price`. It is empty for the whole body.
    pub field: String,
    /// What is wrong with the field.
    pub problem: String,
}

impl Violation {
    pub(crate) fn new(problem: impl Display) -> Self {
        Self::at(String::new(), problem)
    }

    pub(crate) fn at(field: String, problem: impl Display) -> Self {
        Self {
            field: shorten(field),
            problem: shorten(problem.to_string()),
        }
    }

    pub(crate) fn too_deep() -> Self {
        Self::new(format!("values are nested more than {DEPTH_MAX} deep"))
    }

    pub(crate) fn too_costly() -> Self {
        Self::new("validating it would take too long: simplify the schema or the body")
    }

    /// Prepends a field name or array index to the error's path.
    pub(crate) fn within(mut self, segment: impl Display) -> Self {
        self.field = prepend(segment, &self.field);
        self
    }
}

impl Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_at(f, &self.field, &self.problem)
    }
}

/// Why a reader's schema cannot read the data of a writer's schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Incompatible {
    /// The field, such as `/items/*/price`, where `*` stands for any element. In Protobuf, it
    /// starts with a message's name. It is empty for the whole schema.
    pub field: String,
    /// What differs. The text calls the two schemas "the reader" and "the writer".
    pub problem: String,
}

impl Incompatible {
    pub(crate) fn new(problem: impl Display) -> Self {
        Self {
            field: String::new(),
            problem: shorten(problem.to_string()),
        }
    }

    pub(crate) fn too_costly() -> Self {
        Self::new("the schemas are too complex to compare")
    }

    /// Prepends a field name to the error's path.
    pub(crate) fn within(mut self, segment: impl Display) -> Self {
        self.field = prepend(segment, &self.field);
        self
    }
}

impl Display for Incompatible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_at(f, &self.field, &self.problem)
    }
}

fn write_at(f: &mut fmt::Formatter<'_>, field: &str, problem: &str) -> fmt::Result {
    match field {
        "" => f.write_str(problem),
        _ => write!(f, "{field}: {problem}"),
    }
}

/// Escapes one segment of a JSON Pointer.
pub(crate) fn escape(segment: &str) -> String {
    segment.replace('~', "~0").replace('/', "~1")
}

fn prepend(segment: impl Display, path: &str) -> String {
    let segment = escape(&shorten(segment.to_string()));
    shorten(format!("/{segment}{path}"))
}

fn shorten(mut text: String) -> String {
    if text.len() > ERROR_BYTES_MAX {
        text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX - '…'.len_utf8()));
        text.push('…');
    }
    text
}
