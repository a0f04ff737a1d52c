//! Creates, changes and deletes queues, subscriptions and exchanges.

pub(crate) mod create_queue;
pub(crate) mod create_sub;
pub(crate) mod delete_queue;
pub(crate) mod delete_sub;
pub(crate) mod exchange;
pub(crate) mod garbage;
pub(crate) mod lifetime;
pub(crate) mod log_queue;
pub(crate) mod seek;
pub(crate) mod sub_options;
pub(crate) mod update_queue;
pub(crate) mod update_sub;
