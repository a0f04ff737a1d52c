//! Tests the command line.

pub(crate) mod bundle;
pub(crate) mod cli_edge_cases;
pub(crate) mod cli_errors;
pub(crate) mod colours;
pub(crate) mod commands;
pub(crate) mod contexts;
pub(crate) mod definitions;
pub(crate) mod dev;
pub(crate) mod move_parked;
pub(crate) mod pipes;
pub(crate) mod saved_files;
pub(crate) mod schedules;
pub(crate) mod shells;
pub(crate) mod silent_failures;
pub(crate) mod user_chaos;
pub(crate) mod watch;
