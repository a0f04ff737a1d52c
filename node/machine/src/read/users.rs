//! Reads users, and checks whether a user's revision is current.

use super::error::ReadError;
use super::rows;
use crate::command::User;
use crate::limits::{PAGE_MAX, USER_NAME_BYTES_MAX};
use crate::names::UserName;
use crate::store::{Read, StoreError};
use crate::tables::row;
use crate::tables::{Key, Table, key};

/// A user with its name.
#[derive(Clone, Debug, PartialEq)]
pub struct UserInfo {
    /// The user's id. A user that is recreated under the same name gets a new id.
    pub id: u64,
    /// Increases with every change to the user.
    pub revision: u64,
    /// The user's name.
    pub name: String,
    /// The user's credentials and grants.
    pub user: User,
}

/// The user with that name, if any. Refused if the name is invalid.
pub fn user(store: &impl Read, name: &str) -> Result<Option<UserInfo>, ReadError> {
    let found: Option<row::User> = row::get(store, &key::user(UserName::of(name)?))?;
    Ok(found.map(|row| to_user_info(name.to_owned(), row)))
}

/// The user with this id, unless it was deleted.
pub fn user_by_id(store: &impl Read, id: u64) -> Result<Option<UserInfo>, StoreError> {
    Ok(crate::owner::find_user(store, id)?.map(|(name, row)| to_user_info(name, row)))
}

/// Lists the users whose names sort after `after`, and says whether there are more. Returns at most
/// `limit` (0 or more than 1000 mean 1000).
pub fn users(
    store: &impl Read,
    after: &str,
    limit: u32,
) -> Result<(Vec<UserInfo>, bool), ReadError> {
    let limit = if limit == 0 {
        PAGE_MAX
    } else {
        limit.min(PAGE_MAX)
    } as usize;
    let all = key::all(Table::User);
    let mut from = rows::key_after(&all, after, USER_NAME_BYTES_MAX)?;
    let end = all.end();
    let mut found = Vec::new();
    while let Some((row, value)) = store.first(&from, &end)? {
        if found.len() == limit {
            return Ok((found, true));
        }
        let unreadable = || StoreError("cannot decode a user name".into());
        let name = row.get(all.len()..).ok_or_else(unreadable)?;
        let name = String::from_utf8(name.to_vec()).map_err(|_| unreadable())?;
        found.push(to_user_info(name, row::decode(&row, value)?));
        from = Key::read(&row)?.next();
    }
    Ok((found, false))
}

/// A user's revision, or 0 if there is no such user. Id 0 is the anonymous caller, whose revision
/// is 0 while there are no users. Fails only if the store does.
pub fn revision_of(store: &impl Read, user: u64) -> Result<u64, StoreError> {
    Ok(row::get(store, &key::caller(user))?.map_or(0, |row: row::Caller| row.revision))
}

fn to_user_info(name: String, row: row::User) -> UserInfo {
    let row::User { id, revision, user } = row;
    UserInfo {
        id,
        revision,
        name,
        user,
    }
}
