//! Creates, updates and deletes users.
//!
//! A user's revision grows with every change. A command carries the revision under which it was
//! authorized, and is rejected if the revision has changed by the time the command is applied
//! (`Tx::revision_of`). So permissions need to be checked only before a command is proposed, and a
//! change to a user still takes effect exactly at its log entry.

use super::catalogue;
use crate::command::{PutUser, User};
use crate::error::Done;
use crate::limits::USERS_MAX;
use crate::names::UserName;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::tables::key;
use crate::tables::row::{self, Access, Heir, Ids};
use crate::tx::Tx;
use crate::versions::OUTBOXES;

pub(crate) fn put_user<S: Store>(tx: &mut Tx<'_, S>, command: PutUser) -> Done {
    let PutUser {
        name,
        revision: given,
        user,
    } = command;
    let progress = if tx.version >= OUTBOXES {
        catalogue::check_writable(tx)?
    } else {
        Default::default()
    };
    let name_key = key::user(UserName::of(&name)?);
    let before: Option<row::User> = row::get(&tx.rows, &name_key)?;
    match &before {
        Some(_) if given == 0 => return Err(Refusal::UserExists(name).into()),
        Some(row) if given != row.revision => {
            return Err(Refusal::RevisionChanged {
                given,
                current: row.revision,
            }
            .into());
        }
        None if given != 0 || user.is_none() => return Err(Refusal::UnknownUser(name).into()),
        _ => {}
    }
    let mut access: Access = row::get(&tx.rows, &key::access())?.unwrap_or_default();
    access.users = access.users + u64::from(user.is_some()) - u64::from(before.is_some());
    if access.users > USERS_MAX {
        return Err(Refusal::LimitReached {
            what: "users",
            limit: USERS_MAX,
        }
        .into());
    }
    let was_admin = before.as_ref().is_some_and(|row| row.user.is_admin());
    access.admins =
        access.admins + u64::from(user.as_ref().is_some_and(User::is_admin)) - u64::from(was_admin);
    if access.admins == 0 {
        return Err(Refusal::LastAdmin.into());
    }
    let id = match &before {
        Some(row) => row.id,
        None => {
            let mut ids: Ids = row::get(&tx.rows, &key::ids())?.unwrap_or_default();
            ids.last_user = ids.last_user.saturating_add(1);
            tx.put_message(&key::ids(), &ids)?;
            ids.last_user
        }
    };
    let revision = given.saturating_add(1);
    tx.put_message(&key::access(), &access)?;
    match user {
        Some(user) => {
            tx.put_message(&name_key, &row::User { id, revision, user })?;
            tx.put_message(&key::caller(id), &row::Caller { revision, name })?;
            // Once a user exists, anonymous commands (user 0, revision 0) are refused.
            tx.put_message(
                &key::caller(0),
                &row::Caller {
                    revision: 1,
                    name: String::new(),
                },
            )?;
        }
        None => {
            tx.rows.delete(&name_key)?;
            tx.rows.delete(&key::caller(id))?;
            if tx.version >= OUTBOXES {
                let grants = before.map(|row| row.user.grants).unwrap_or_default();
                let user = if tx.caller == id { 0 } else { tx.caller };
                tx.put_message(&key::heir(id), &Heir { user, grants })?;
            }
        }
    }
    tx.forget_callers();
    catalogue::bump_revision_if_present(tx, progress)?;
    Ok(Reply::Updated { revision })
}
