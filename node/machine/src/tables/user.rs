//! Row types for users.

use prost::Message;

use crate::command;

/// A user's id, credentials and grants. See [`super::Table::User`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct User {
    /// The user's id. A user that is recreated under the same name gets a new id.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Increases with every change to the user.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    #[prost(message, required, tag = "3")]
    pub user: command::User,
}

/// A user's current revision, which commands are checked against. See [`super::Table::Caller`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Caller {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(string, tag = "2")]
    pub name: String,
}

/// The counts of users and administrators. See [`super::Table::Meta`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Access {
    #[prost(uint64, tag = "1")]
    pub users: u64,
    /// The number of cluster administrators.
    #[prost(uint64, tag = "2")]
    pub admins: u64,
}

/// The user who set a forward rule or a route. The rule or route works only while that user has the
/// required permissions.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Owner {
    #[prost(uint64, tag = "1")]
    pub user: u64,
    /// The namespace's name, as used in grants.
    #[prost(string, tag = "2")]
    pub namespace: String,
    /// Other users who declared the same binding or dead-letter exchange earlier, the latest first.
    /// They are owners too, and the permissions of any one owner are enough.
    #[prost(uint64, repeated, tag = "3")]
    pub others: Vec<u64>,
}

/// Records who inherited the exchanges and bindings of a deleted user. See [`super::Table::Heir`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Heir {
    /// The user who performed the deletion; 0 if the user deleted their own account.
    #[prost(uint64, tag = "1")]
    pub user: u64,
    /// The deleted user's last grants. The user's exchanges and bindings are still checked against
    /// them. Otherwise deleting the user would reactivate a binding that a revoked grant had
    /// stopped.
    #[prost(message, repeated, tag = "2")]
    pub grants: Vec<command::Grant>,
}
