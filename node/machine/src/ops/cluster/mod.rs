//! Users, namespaces, the catalogue and format versions.

pub(crate) mod begin_epoch;
pub(crate) mod catalogue;
pub(crate) mod give_node_ids;
pub(crate) mod put_namespace;
pub(crate) mod put_user;
pub(crate) mod raise_version;
pub(crate) mod sync_catalogue;
