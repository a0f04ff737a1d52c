//! Deletes schema versions. A soft-deleted version is hidden, but its schema still decodes stored
//! messages.

use quorate_machine::command::{Act, Permission};
use quorate_machine::read::{self, QueueRule};
use quorate_storage::state::StateReader;

use super::registry::{Registry, Result, delete, permit};
use super::rows::{self, ConfigRow, LinkRow, SubjectRow, VersionRow};
use super::{Deleted, SchemaError, Version};
use crate::{Context, Service};

impl Service {
    /// Deletes version `number` of a subject. With `None`, deletes all versions and the subject's
    /// settings. Returns the deleted version numbers. Only soft-deleted versions can be deleted
    /// permanently.
    ///
    /// # Errors
    /// See [`SchemaError`]. Some versions may have been deleted permanently.
    pub async fn delete_schema(
        &self,
        context: &Context,
        subject: &str,
        number: Option<u32>,
        is_permanent: bool,
    ) -> Result<Vec<u32>> {
        permit(context, Permission::Manage, subject)?;
        let mut registry = Registry::lock(self, context).await?;
        let mut row = registry.subject(subject)?;
        row.version(number, Deleted::Included)?;
        registry.check_writable(&row)?;
        let name = number.map_or_else(|| subject.into(), |it| format!("{subject}/{it}"));
        let mut chosen = row.versions.clone();
        chosen.retain(|it| number.is_none_or(|number| it.number == number));
        match chosen.iter().all(|it| it.is_deleted) {
            true if !is_permanent => return Err(SchemaError::SoftDeleted(name)),
            false if is_permanent => return Err(SchemaError::NotSoftDeleted(name)),
            _ => chosen.retain(|it| it.is_deleted == is_permanent),
        }
        let numbers = Vec::from_iter(chosen.iter().map(|it| it.number));
        registry
            .check_unreferenced(subject, &numbers, is_permanent)
            .await?;
        if number.is_none() {
            row.config = ConfigRow::default();
        }
        let ids_left_unused = registry.ids_left_unused(subject, &chosen).await?;
        self.check_unused(context, &name, &ids_left_unused).await?;
        if is_permanent {
            // Newest first, because a version may refer to an earlier one.
            for version in chosen.iter().rev() {
                registry.erase(&mut row, version.number, version.id).await?;
            }
        } else {
            for version in &mut row.versions {
                version.is_deleted |= numbers.contains(&version.number);
            }
            let put = registry.put_subject(&row)?;
            registry.commit_deletion(vec![put]).await?;
        }
        registry.audit(Act::DeleteSchema, &name).await;
        drop(registry);
        let served = context.served()?;
        served.validators.mark_stale();
        self.report_rule(&served.shard, context.namespace(), QueueRule::default())
            .await;
        Ok(numbers)
    }

    /// Refuses to delete a schema that a queue validates with.
    async fn check_unused(&self, context: &Context, name: &str, ids: &[u32]) -> Result<()> {
        let mut after = String::new();
        loop {
            let page =
                |state: &StateReader<'_>| read::queues(state, context.namespace(), &after, 0);
            let (mut queues, has_more) = self.read_applied(context, page)?;
            let is_chosen = |id: u64| ids.iter().any(|it| u64::from(*it) == id);
            if let Some(user) = queues.iter().find(|it| is_chosen(it.queue.schema_id())) {
                let queue = format!("the queue {:?}", user.name);
                return Err(SchemaError::Referenced(name.into(), queue));
            }
            match queues.pop().filter(|_| has_more) {
                Some(last) => after = last.name,
                None => return Ok(()),
            }
            tokio::task::yield_now().await;
        }
    }
}

impl Registry<'_> {
    /// The schema ids that no visible version will use once the `chosen` versions are deleted.
    async fn ids_left_unused(&self, subject: &str, chosen: &[VersionRow]) -> Result<Vec<u32>> {
        let mut ids = Vec::new();
        for &VersionRow { id, .. } in chosen {
            let stays = |(other, version): &(String, Version)| {
                let goes = other == subject && chosen.iter().any(|it| it.number == version.number);
                !goes && !version.is_deleted
            };
            if !self
                .linked_versions(&rows::uses_prefix(id))
                .await?
                .iter()
                .any(stays)
            {
                ids.push(id);
            }
        }
        Ok(ids)
    }

    async fn check_unreferenced(
        &self,
        subject: &str,
        numbers: &[u32],
        is_permanent: bool,
    ) -> Result<()> {
        for number in numbers {
            for (other, version) in self
                .linked_versions(&rows::referrers_prefix(subject, *number))
                .await?
            {
                let goes_too = other == subject && numbers.contains(&version.number);
                if !goes_too && (is_permanent || !version.is_deleted) {
                    let referrer = format!("{other}/{}", version.number);
                    return Err(SchemaError::Referenced(
                        format!("{subject}/{number}"),
                        referrer,
                    ));
                }
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// Permanently deletes a version, and also its schema unless another version uses it.
    async fn erase(&mut self, subject: &mut SubjectRow, number: u32, id: u32) -> Result<()> {
        let schema = self.schema(id)?;
        let link = LinkRow {
            subject: subject.name.clone(),
            version: number,
        };
        let mut keys = schema.link_keys(id, &link);
        let (uses, _) = self.read_rows_page::<LinkRow>(&rows::uses_prefix(id), "")?;
        if uses == [link] {
            keys.push(rows::schema_key(id));
            keys.extend((0..schema.parts).map(|part| rows::text_key(id, part)));
            let index = rows::fingerprint_key(&schema.fingerprint);
            if self.get(&index)? == Some(id) {
                keys.push(index);
            }
        }
        subject.versions.retain(|it| it.number != number);
        let mut puts = Vec::from_iter(keys.into_iter().map(delete));
        puts.push(self.put_subject(subject)?);
        self.commit_deletion(puts).await
    }
}
