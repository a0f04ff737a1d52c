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
    /// Id of the user: another user of the same name has another.
    pub id: u64,
    /// Grows with every change.
    pub revision: u64,
    /// Its name.
    pub name: String,
    /// The rest.
    pub user: User,
}

/// The user of that name, if there is one. Refused if it can be no name.
pub fn user(store: &impl Read, name: &str) -> Result<Option<UserInfo>, ReadError> {
    let found: Option<row::User> = row::get(store, &key::user(UserName::of(name)?))?;
    Ok(found.map(|row| info(name.to_owned(), row)))
}

/// The user with this id, unless it was deleted.
pub fn user_by_id(store: &impl Read, id: u64) -> Result<Option<UserInfo>, StoreError> {
    Ok(crate::owner::user(store, id)?.map(|(name, row)| info(name, row)))
}

/// Users by name from after `after` on, at most `limit` (0 or more than 1000 mean 1000), and whether there
/// are more.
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
    let mut from = rows::behind(&all, after, USER_NAME_BYTES_MAX)?;
    let end = all.end();
    let mut found = Vec::new();
    while let Some((row, value)) = store.first(&from, &end)? {
        if found.len() == limit {
            return Ok((found, true));
        }
        let unreadable = || StoreError("cannot decode a user name".into());
        let name = row.get(all.len()..).ok_or_else(unreadable)?;
        let name = String::from_utf8(name.to_vec()).map_err(|_| unreadable())?;
        found.push(info(name, row::decode(&row, value)?));
        from = Key::read(&row)?.next();
    }
    Ok((found, false))
}

/// The revision of a user by its id; 0: there is none. Of the id 0, which is anybody: 0 as long as there are
/// no users. Fails like the store.
pub fn revision_of(store: &impl Read, user: u64) -> Result<u64, StoreError> {
    Ok(row::get(store, &key::caller(user))?.map_or(0, |row: row::Caller| row.revision))
}

fn info(name: String, row: row::User) -> UserInfo {
    let row::User { id, revision, user } = row;
    UserInfo {
        id,
        revision,
        name,
        user,
    }
}
