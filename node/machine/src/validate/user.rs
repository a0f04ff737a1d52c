//! Validates a user's credentials and grants.

use std::collections::BTreeSet;

use prost::Message as _;
use quorate_terms::pattern;

use super::field::{at_most, invalid};
use crate::command::{ApiToken, Grant, Permission, PutUser, Resource};
use crate::limits::{
    GRANTS_MAX, KV_KEY_BYTES_MAX, PASSWORD_HASH_BYTES_MAX, TOKEN_HASH_BYTES, TOKENS_MAX,
    USER_BYTES_MAX,
};
use crate::names::{Name, UserName};
use crate::reply::Refusal;

pub(crate) fn check_put_user(command: &PutUser) -> Result<(), Refusal> {
    check_user(&command.name, command.user.as_ref())
}

pub(super) fn check_user(name: &str, user: Option<&crate::command::User>) -> Result<(), Refusal> {
    UserName::of(name)?;
    let Some(user) = user else { return Ok(()) };
    at_most(
        "user",
        user.encoded_len() as u64,
        USER_BYTES_MAX as u64,
        "bytes",
    )?;
    at_most(
        "password",
        user.password.len() as u64,
        PASSWORD_HASH_BYTES_MAX as u64,
        "bytes in a password hash",
    )?;
    at_most(
        "tokens",
        user.tokens.len() as u64,
        TOKENS_MAX as u64,
        "tokens",
    )?;
    at_most(
        "grants",
        user.grants.len() as u64,
        GRANTS_MAX as u64,
        "grants",
    )?;
    user.tokens.iter().try_for_each(check_token)?;
    let names: BTreeSet<&str> = user
        .tokens
        .iter()
        .map(|token| token.name.as_str())
        .collect();
    if names.len() != user.tokens.len() {
        return invalid("tokens", "token names must be unique");
    }
    user.grants.iter().try_for_each(check_grant)
}

fn check_token(token: &ApiToken) -> Result<(), Refusal> {
    Name::of("token", &token.name)?;
    if token.hash.len() != TOKEN_HASH_BYTES {
        return invalid(
            "tokens",
            format!(
                "a token hash must be {TOKEN_HASH_BYTES} bytes, got {}",
                token.hash.len()
            ),
        );
    }
    Ok(())
}

fn check_grant(grant: &Grant) -> Result<(), Refusal> {
    if grant.namespace != "*" {
        Name::of("namespace", &grant.namespace)?;
    }
    let permissions: BTreeSet<i32> = grant.permissions.iter().copied().collect();
    let is_known = |one: &i32| matches!(Permission::try_from(*one), Ok(known) if known != Permission::Unspecified);
    if permissions.is_empty()
        || permissions.len() != grant.permissions.len()
        || !permissions.iter().all(is_known)
    {
        return invalid(
            "permissions",
            "must list one or more known permissions, without duplicates",
        );
    }
    if grant.gives(Permission::Admin)
        && (grant.resource != Resource::Queue as i32 || grant.pattern != "*")
    {
        return invalid(
            "pattern",
            "admin applies to a whole namespace, so the pattern must be *",
        );
    }
    match Resource::try_from(grant.resource) {
        Ok(Resource::Subject) if grant.pattern.is_empty() => {
            invalid("pattern", "a subject pattern must not be empty")
        }
        Ok(Resource::Subject) => match pattern::check(&grant.pattern) {
            Ok(()) => Ok(()),
            Err(problem) => invalid("pattern", problem),
        },
        Ok(Resource::Queue | Resource::Key) => {
            let name = grant.pattern.strip_suffix('*').unwrap_or(&grant.pattern);
            if grant.pattern.is_empty() || name.len() > KV_KEY_BYTES_MAX || name.contains('*') {
                let rule = format!(
                    "must be a name, or a prefix followed by *, of at most {KV_KEY_BYTES_MAX} bytes"
                );
                return invalid("pattern", rule);
            }
            Ok(())
        }
        Err(_) => invalid("resource", format!("unknown value {}", grant.resource)),
    }
}
