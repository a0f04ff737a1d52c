//! Commands that show what queues and their clients are doing.

pub(crate) mod consumers;
pub(crate) mod debug;
pub(crate) mod explain;
pub(crate) mod groups;
pub(crate) mod health;
pub(crate) mod producers;
pub(crate) mod stat;
pub(crate) mod trace;
pub(crate) mod transactions;
pub(crate) mod watch;
