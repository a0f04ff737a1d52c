//! The replicated policies of a namespace. They are stored as one JSON array in the namespace's
//! key-value store.

use quorate_client::{Client, KvEntry, Reason};
use quorate_terms::routing::AMQP_POLICIES_KEY;

use super::policy::{Policies, Policy};
use super::reconcile;
use super::vhost::Vhost;
use crate::exception::{Exception, PRECONDITION_FAILED, Result};

const ATTEMPTS_MAX: usize = 8;

fn parse(entry: Option<&KvEntry>) -> Result<Vec<Policy>> {
    entry.map_or_else(
        || Ok(Vec::new()),
        |entry| entry.json().map_err(invalid_policies),
    )
}

fn invalid_policies(why: impl std::fmt::Display) -> Exception {
    PRECONDITION_FAILED.with(format!(
        "invalid policies in the key {AMQP_POLICIES_KEY}: {why}"
    ))
}

impl Vhost {
    pub(super) async fn stored_policies(&self) -> Result<Policies> {
        if !self.has_current_format() {
            return Ok(Policies::default());
        }
        let entry = self.check(self.client.kv().get(AMQP_POLICIES_KEY).await)?;
        Policies::new(parse(entry.as_ref())?).map_err(invalid_policies)
    }

    /// Removes the policies named in `removed`, and stores the policies in `added`. An added policy
    /// replaces any existing one of the same name.
    pub(super) async fn store_policies(&self, removed: &[String], added: &[Policy]) -> Result {
        let mut attempts = 0;
        let added = added.iter().map(Policy::for_storage).collect::<Vec<_>>();
        loop {
            let entry = self.check(self.client.kv().get(AMQP_POLICIES_KEY).await)?;
            let mut all = parse(entry.as_ref())?;
            all.retain(|old| {
                !removed.contains(&old.name) && added.iter().all(|new| new.name != old.name)
            });
            all.extend(added.iter().cloned());
            all.sort_by(|a, b| a.name.cmp(&b.name));
            let write = self
                .client
                .transaction()
                .require_unchanged(AMQP_POLICIES_KEY, entry.as_ref());
            let write = match all.is_empty() {
                true => write.delete(AMQP_POLICIES_KEY),
                false => write.put_json(AMQP_POLICIES_KEY, &all),
            };
            attempts += 1;
            match write.commit().await {
                Err(error)
                    if error.reason() == Some(&Reason::PreconditionFailed)
                        && attempts < ATTEMPTS_MAX => {}
                done => return self.check(done).map(drop),
            }
        }
    }
}

/// The policies of the client's namespace, sorted by name.
///
/// # Errors
/// The policies cannot be read.
pub async fn policies(client: &Client) -> Result<Vec<Policy>> {
    match client.kv().get(AMQP_POLICIES_KEY).await {
        // Permission is denied only by a server too old to have policies. Newer servers let every
        // user of the namespace read the key.
        Err(error) if error.reason() == Some(&Reason::PermissionDenied) => Ok(Vec::new()),
        entry => parse(Vhost::of(client).check(entry)?.as_ref()),
    }
}

/// Removes, adds or replaces policies in the client's namespace, and applies all of them. Returns
/// how many queues and exchanges changed. Idempotent.
///
/// # Errors
/// A policy is invalid or cannot be stored, or some queues or exchanges could not be changed.
pub async fn change_policies(
    client: &Client,
    removed: &[String],
    added: &[Policy],
) -> std::result::Result<u64, Vec<String>> {
    let vhost = Vhost::of(client);
    Policies::checked(added).map_err(|why| vec![why])?;
    vhost
        .refresh_format()
        .await
        .map_err(|why| vec![why.to_string()])?;
    if !vhost.has_current_format() {
        return Err(vec![
            "policies need format version 6: run `quorate cluster upgrade finalize`".into(),
        ]);
    }
    vhost
        .store_policies(removed, added)
        .await
        .map_err(|why| vec![why.to_string()])?;
    let (changed, refusals) = reconcile::reconcile_vhost(&vhost).await?;
    if refusals.is_empty() {
        Ok(changed)
    } else {
        Err(refusals)
    }
}
