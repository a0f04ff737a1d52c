//! The permission that an operation needs. The node's service checks it against the user's grants.

use super::{Permission, Publish, Transact};

/// The permission that a user needs to propose an operation.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    /// This permission on the named queue.
    Queue(Permission, &'a str),
    /// Any permission on the named queue.
    AnyOn(&'a str),
    /// This permission on anything in the namespace.
    Namespace(Permission),
    /// Permission to publish to the queue, or to each subject of the messages.
    Messages(&'a Publish),
    /// The permissions of all its parts.
    Transaction(&'a Transact),
    /// To be the named user, or a cluster administrator.
    User(&'a str),
    /// None: it names a session that only its stream knows, and that was authorized when it was
    /// opened.
    Session,
    /// To be a cluster administrator.
    ClusterAdmin,
}
