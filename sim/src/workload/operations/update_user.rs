//! Gives a user a permission, or takes one away.

use quorate_client::Grant;

use crate::history::Answer;
use crate::workload::context::Cx;

/// Grants the permission if `gives` is set, and otherwise revokes it.
pub(crate) async fn call(cx: &Cx, user: &str, grant: Grant, gives: bool) -> Result<(), Answer> {
    let users = cx.client.users();
    let work = async {
        match gives {
            true => users.grant(user, grant).await,
            false => users.revoke(user, grant).await,
        }
    };
    cx.management_call("", "update_user", work).await
}
