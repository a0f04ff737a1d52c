//! Maps a caller's grants to Kafka's bit field of authorized operations.

use quorate_machine::command::Permission;
use quorate_service::Context;
use quorate_service::access::Need;

use crate::caller::permit;
use crate::groups;

/// The value reported if the client did not ask for authorized operations.
pub(crate) const NOT_ASKED: i32 = i32::MIN;

const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const CREATE: i32 = 1 << 5;
const DELETE: i32 = 1 << 6;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const CLUSTER_ACTION: i32 = 1 << 9;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

/// The authorized operations on a topic that the caller may see.
pub(crate) fn allowed_on_topic(context: &Context, topic: &str) -> i32 {
    let granted = |permission, bits| permit(context, permission, topic).map_or(0, |()| bits);
    DESCRIBE
        | DESCRIBE_CONFIGS
        | granted(Permission::Consume, READ)
        | granted(Permission::Peek, READ)
        | granted(Permission::Publish, WRITE)
        | granted(Permission::Manage, CREATE | DELETE | ALTER | ALTER_CONFIGS)
}

/// The authorized operations on a group that the caller may see.
pub(crate) fn allowed_on_group(context: &Context, group: &str) -> i32 {
    let granted =
        |permission, bits| groups::permit(context, &[permission], group).map_or(0, |()| bits);
    DESCRIBE | granted(Permission::Consume, READ | DELETE) | granted(Permission::Manage, DELETE)
}

pub(crate) fn allowed_on_cluster(context: &Context) -> i32 {
    let administers = context.principal().permit(context.namespace(), Need::Admin);
    let more = CREATE | ALTER | CLUSTER_ACTION | ALTER_CONFIGS | IDEMPOTENT_WRITE;
    DESCRIBE | DESCRIBE_CONFIGS | administers.map_or(0, |()| more)
}
