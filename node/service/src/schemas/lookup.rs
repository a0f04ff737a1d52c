//! Reads subjects, versions and schemas, which every user of the namespace may do.

use super::registry::{Registry, Result};
use super::rows::{self, SubjectRow};
use super::{Config, Deleted, SchemaError, Source, Subject, Version};
use crate::{Context, Service};

/// A page of schema subjects, in no particular order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubjectPage {
    /// The subjects, including those that have only settings or soft-deleted versions.
    pub subjects: Vec<Subject>,
    /// The cursor of the next page, if there is one.
    pub next: Option<String>,
    /// The namespace's settings.
    pub config: Config,
}

impl Service {
    /// A page of subjects. The first page's cursor is empty.
    ///
    /// # Errors
    /// See [`SchemaError`], as for the following methods.
    pub async fn schema_subjects(&self, context: &Context, cursor: &str) -> Result<SubjectPage> {
        let registry = Registry::open(self, context).await?;
        let (rows, next) = registry.read_rows_page::<SubjectRow>(rows::SUBJECTS_PREFIX, cursor)?;
        Ok(SubjectPage {
            subjects: rows.iter().map(SubjectRow::to_subject).collect(),
            next,
            config: registry.state.config.to_config(),
        })
    }

    /// A subject, which has no versions if it does not exist, and the namespace's settings.
    pub async fn schema_subject(&self, context: &Context, name: &str) -> Result<(Subject, Config)> {
        let registry = Registry::open(self, context).await?;
        Ok((
            registry.subject(name)?.to_subject(),
            registry.state.config.to_config(),
        ))
    }

    /// The namespace's settings.
    pub async fn schema_config(&self, context: &Context) -> Result<Config> {
        Ok(Registry::open(self, context)
            .await?
            .state
            .config
            .to_config())
    }

    /// A version of a subject, or the latest, with its schema.
    pub async fn schema_version(
        &self,
        context: &Context,
        subject: &str,
        number: Option<u32>,
        deleted: Deleted,
    ) -> Result<(Version, Source)> {
        let registry = Registry::open(self, context).await?;
        let version = registry
            .subject(subject)?
            .version(number, deleted)?
            .to_version();
        Ok((version, registry.source(version.id)?))
    }

    /// Finds the version of a subject that has this schema. Also returns the schema as it was
    /// registered.
    pub async fn find_schema(
        &self,
        context: &Context,
        subject: &str,
        source: Source,
        deleted: Deleted,
    ) -> Result<(Version, Source)> {
        let mut registry = Registry::lock(self, context).await?;
        let row = registry.subject(subject)?;
        row.version(None, deleted)?;
        let found = registry
            .parse(source, deleted)
            .await?
            .find_in(&row, deleted);
        let version = found.ok_or(SchemaError::UnknownSchema(row.name))?;
        Ok((version, registry.source(version.id)?))
    }

    /// The schema with an id.
    pub async fn schema(&self, context: &Context, id: u32) -> Result<Source> {
        Registry::open(self, context).await?.source(id)
    }

    /// A Protobuf schema as a file descriptor in Base64; `None` for other formats.
    pub async fn schema_descriptor(&self, context: &Context, id: u32) -> Result<Option<String>> {
        let mut registry = Registry::lock(self, context).await?;
        let bundle = registry.stored_bundle(id)?;
        let encode = move || bundle.parse().map(|schema| schema.descriptor("default"));
        Ok(registry.run_on_thread(encode).await??)
    }

    /// The versions that use the schema with this id, each with its subject.
    pub async fn schema_uses(&self, context: &Context, id: u32) -> Result<Vec<(String, Version)>> {
        let registry = Registry::open(self, context).await?;
        registry.schema(id)?;
        registry.linked_versions(&rows::uses_prefix(id)).await
    }

    /// The versions whose schemas reference this version, each with its subject.
    pub async fn schema_referrers(
        &self,
        context: &Context,
        subject: &str,
        number: Option<u32>,
    ) -> Result<Vec<(String, Version)>> {
        let registry = Registry::open(self, context).await?;
        let number = registry
            .subject(subject)?
            .version(number, Deleted::Hidden)?
            .number;
        registry
            .linked_versions(&rows::referrers_prefix(subject, number))
            .await
    }
}
