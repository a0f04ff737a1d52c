//! The permission that an operation needs. The node's service checks it against the user's grants.

use super::{Permission, Publish, Transact};

/// The permission that a user needs to propose an operation.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    /// The user needs this permission on the named queue.
    Queue(Permission, &'a str),
    /// The user needs any permission on the named queue.
    AnyOn(&'a str),
    /// The user needs this permission on at least one resource in the namespace.
    Namespace(Permission),
    /// The user needs permission to publish to the queue, or to the subject of each message.
    Messages(&'a Publish),
    /// The user needs the permissions for every part of the transaction.
    Transaction(&'a Transact),
    /// The caller must be the named user or a cluster administrator.
    User(&'a str),
    /// No permission is needed. The operation names a session, which was authorized when it was
    /// opened. The session id is known only to the client stream that uses the session.
    Session,
    /// The caller must be a cluster administrator.
    ClusterAdmin,
}
