//! The schema registry's errors.

use quorate_machine::reply::Refusal;
use quorate_schema::{Conflict, InvalidSchema};

use super::Level;
use crate::access::Denied;
use crate::error::describe::{Describe, Description};
use crate::error::reason::Reason;
use crate::error::{CommandError, Overload, QueryError, Unavailable};

/// Why a request to the registry failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaError {
    /// The subject has no version.
    UnknownSubject(String),
    /// The subject lacks the version.
    UnknownVersion(String, u32),
    /// No schema has the id.
    UnknownId(u32),
    /// The subject lacks the given schema.
    UnknownSchema(String),
    /// The schema or one of its references is not acceptable.
    Invalid(String),
    /// The schema breaks the subject's compatibility level.
    Incompatible(Level, Conflict),
    /// The first version, as `subject/number`, cannot be deleted because the second refers to it.
    Referenced(String, String),
    /// The subject or version must be soft-deleted before it is deleted permanently.
    NotSoftDeleted(String),
    /// The subject or version is already soft-deleted.
    SoftDeleted(String),
    /// The subject's mode, or the existing ids and versions, rule out the change.
    NotAllowed(String),
    /// An error that any command can have.
    Command(CommandError),
}

impl SchemaError {
    pub(super) fn unreadable(what: &str) -> Self {
        CommandError::Internal(format!("cannot read {what:?} in the schema registry")).into()
    }

    pub(super) fn invalid_field(field: &'static str, problem: impl Into<String>) -> Self {
        let problem = problem.into().into();
        Refusal::Invalid { field, problem }.into()
    }
}

impl Describe for SchemaError {
    fn describe(&self) -> Description {
        let unknown = |message: String| Description::new(Reason::UnknownSchema, message);
        let invalid = |message: String| Description::new(Reason::Invalid, message);
        match self {
            Self::UnknownSubject(subject) => {
                unknown(format!("subject {subject:?} not found")).with([("subject", subject)])
            }
            Self::UnknownVersion(subject, version) => {
                unknown(format!("subject {subject:?} has no version {version}"))
                    .with([("subject", subject), ("version", version)])
            }
            Self::UnknownId(id) => unknown(format!("no schema has the id {id}")).with([("id", id)]),
            Self::UnknownSchema(subject) => {
                unknown(format!("the schema is not a version of {subject:?}"))
                    .with([("subject", subject)])
            }
            Self::Invalid(problem) => {
                invalid(format!("schema: {problem}")).with([("field", &"schema")])
            }
            Self::Incompatible(level, conflict) => {
                let message = format!("the change is not {} compatible: {conflict}", level.name());
                Description::new(Reason::IncompatibleSchema, message).with([
                    ("version", &conflict.version),
                    ("field", &conflict.cause.field),
                ])
            }
            Self::Referenced(version, referrer) => {
                Description::new(Reason::InUse, format!("{referrer} refers to {version}"))
                    .action("delete or change what refers to it first")
            }
            Self::NotSoftDeleted(what) => invalid(format!(
                "{what} must be deleted before it is deleted permanently"
            )),
            Self::SoftDeleted(what) => unknown(format!("{what} is already deleted")),
            Self::NotAllowed(problem) => invalid(problem.clone()),
            Self::Command(error) => error.describe(),
        }
    }
}

impl From<InvalidSchema> for SchemaError {
    fn from(error: InvalidSchema) -> Self {
        Self::Invalid(error.to_string())
    }
}

macro_rules! from_command_error {
    ($($source:ty),*) => {
        $(impl From<$source> for SchemaError {
            fn from(error: $source) -> Self {
                Self::Command(error.into())
            }
        })*
    };
}

from_command_error!(QueryError, Refusal, Denied, Overload, Unavailable);

impl From<CommandError> for SchemaError {
    fn from(error: CommandError) -> Self {
        Self::Command(error)
    }
}
