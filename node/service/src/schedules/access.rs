//! Who may see a schedule, and on whose behalf it publishes.

use prost::Message as _;
use quorate_machine::command::{Permission, SCHEDULE_PREFIX};
use quorate_machine::message::Message;
use quorate_machine::read::{self, KvEntry, ReadError};
use quorate_machine::store::Read;

use super::row::Row;
use crate::Context;
use crate::access::{Denied, Need, Principal, Proof, Subject};

const STOPPED: &str =
    "stopped: the user who set it was deleted or may no longer publish to its queue";

/// Whether the caller may see a schedule's message, as the schedule's owner or as a reader of its
/// queue.
pub(super) fn may_read(context: &Context, row: &Row) -> bool {
    let may = |permission| {
        context
            .permit(Need::To(permission, Subject::Queue(&row.queue)))
            .is_ok()
    };
    let is_owner = context
        .principal()
        .caller()
        .is_some_and(|caller| caller.user == row.owner);
    is_owner || may(Permission::Peek) || may(Permission::Consume)
}

/// Checks that the caller may read a KV entry that stores a schedule. The value contains the
/// schedule's message, so a grant for the key is not enough.
pub(crate) fn permit_key(context: &Context, entry: &KvEntry) -> Result<(), Denied> {
    let Some(name) = entry.key.strip_prefix(SCHEDULE_PREFIX) else {
        return Ok(());
    };
    match Row::decode(entry.value.clone()) {
        Ok(row) if !may_read(context, &row) => permit(context, Permission::Peek, name, &row),
        _ => Ok(()),
    }
}

/// Checks a permission on a schedule's queue. The denial names only the schedule, because the queue
/// may be hidden from the caller.
pub(super) fn permit(
    context: &Context,
    permission: Permission,
    name: &str,
    row: &Row,
) -> Result<(), Denied> {
    let permitted = context.permit(Need::To(permission, Subject::Queue(&row.queue)));
    permitted.map_err(|denied| Denied {
        resource: "schedule",
        name: name.into(),
        ..denied
    })
}

/// The principal that a schedule publishes as, or why it cannot publish.
pub(super) fn publishing_principal(
    state: &impl Read,
    namespace: &str,
    row: &Row,
) -> Result<Result<Principal, String>, ReadError> {
    let principal = match (row.owner, read::user_by_id(state, row.owner)?) {
        (0, _) => Principal::Node,
        (_, Some(owner)) => Principal::user(owner, Proof::Password, 0),
        (_, None) => return Ok(Err(STOPPED.into())),
    };
    if principal
        .permit(
            namespace,
            Need::To(Permission::Publish, Subject::Queue(&row.queue)),
        )
        .is_err()
    {
        return Ok(Err(STOPPED.into()));
    }
    let settings = match read::queue(state, namespace, &row.queue) {
        Ok(queue) => queue.queue,
        Err(ReadError::Refused(_)) => {
            return Ok(Err(format!("the queue {} does not exist", row.queue)));
        }
        Err(error) => return Err(error),
    };
    let message = Message::decode(row.message.clone()).unwrap_or_default();
    Ok(
        if settings.retain.latest_per_key && message.key.is_empty() {
            Err("its message has no key, but the queue retains the latest message per key".into())
        } else if message.priority != 0 && !settings.priorities {
            Err("its message has a priority, but the queue has no priorities".into())
        } else {
            Ok(principal)
        },
    )
}
