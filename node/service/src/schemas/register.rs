//! Adds versions to subjects, and checks their compatibility.

use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::command::{Act, Permission, Put};
use quorate_machine::read;
use quorate_machine::reply::Refusal;
use quorate_schema::Schema;
use quorate_schema::limits::REFERENCES_MAX;
use quorate_terms::limits::{KV_VALUE_BYTES_MAX, SCHEMA_SUBJECT_BYTES_MAX, SCHEMA_VERSIONS_MAX};

use super::registry::{Registry, Result, permit, permit_admin, put};
use super::rows::{self, LinkRow, ReferenceRow, SchemaRow, SubjectRow, VersionRow};
use super::{Deleted, Mode, Reference, SchemaError, Source, Version};
use crate::{Context, Service};

/// Ids and version numbers are signed 32-bit integers in Confluent's clients.
const NUMBER_MAX: u32 = i32::MAX.cast_unsigned();
/// The start of 2020, in Unix seconds. After a data loss, schema ids continue from the number of
/// seconds since then. That number exceeds the lost ids, unless more than one id was assigned per
/// second.
const ID_EPOCH_S: u64 = 1_577_836_800;
/// The minimum number of schema ids that are skipped after a data loss.
const IDS_SKIPPED_MIN: u32 = 1000;

/// The schema id and version number that an imported schema had in another registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Import {
    /// The schema's id.
    pub id: u32,
    /// The version's number; `None` for the next.
    pub number: Option<u32>,
    /// Whether the version is soft-deleted.
    pub is_deleted: bool,
    /// Refuses the import unless the subject has the mode [`Mode::Import`].
    pub needs_mode: bool,
}

/// The result of a registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registered {
    /// The version that has the schema.
    pub version: Version,
    /// False if the subject had the schema already.
    pub is_new: bool,
}

/// A schema from a request.
pub(super) struct Candidate {
    schema: Arc<Schema>,
    references: Vec<ReferenceRow>,
    fingerprint: String,
}

impl Service {
    /// Adds a schema to a subject as its next version, unless the subject has it already.
    ///
    /// # Errors
    /// See [`SchemaError`].
    pub async fn register_schema(
        &self,
        context: &Context,
        subject: &str,
        source: Source,
    ) -> Result<Registered> {
        permit(context, Permission::Publish, subject)
            .or_else(|denied| permit(context, Permission::Manage, subject).or(Err(denied)))?;
        let mut registry = Registry::lock(self, context).await?;
        let subject = registry.subject(subject)?;
        let candidate = registry.parse(source, Deleted::Hidden).await?;
        if let Some(version) = candidate.find_in(&subject, Deleted::Hidden) {
            let is_new = false;
            return Ok(Registered { version, is_new });
        }
        registry.check_writable(&subject)?;
        if registry.mode(&subject) == Mode::Import {
            let problem = format!(
                "subject {:?} is in the mode IMPORT, which needs an id",
                subject.name
            );
            return Err(SchemaError::NotAllowed(problem));
        }
        registry
            .check_compatibility(&subject, &candidate, None)
            .await?;
        let id = match registry.get(&rows::fingerprint_key(&candidate.fingerprint))? {
            Some(id) => id,
            None => registry.allocate_id()?,
        };
        let version = Version {
            number: next_number(&subject)?,
            id,
            is_deleted: false,
        };
        registry.add_version(subject, candidate, version).await
    }

    /// Adds a schema to a subject with the id and version number in `import`, without checking its
    /// compatibility.
    ///
    /// # Errors
    /// See [`SchemaError`].
    pub async fn import_schema(
        &self,
        context: &Context,
        subject: &str,
        source: Source,
        import: Import,
    ) -> Result<Registered> {
        // Importing needs an administrator, because schema ids are shared by the whole namespace.
        // Importing a high id uses up all ids below it.
        permit_admin(context)?;
        for (field, number) in [("id", import.id), ("version", import.number.unwrap_or(1))] {
            if !(1..=NUMBER_MAX).contains(&number) {
                return Err(SchemaError::invalid_field(
                    field,
                    format!("must be 1 to {NUMBER_MAX}"),
                ));
            }
        }
        let mut registry = Registry::lock(self, context).await?;
        let subject = registry.subject(subject)?;
        let candidate = registry.parse(source, Deleted::Included).await?;
        let refuse = |problem: String| Err(SchemaError::NotAllowed(problem));
        let stored = registry.get::<SchemaRow>(&rows::schema_key(import.id))?;
        if stored.is_some_and(|it| it.fingerprint != candidate.fingerprint) {
            return refuse(format!("the id {} belongs to another schema", import.id));
        }
        let existing = match import.number {
            Some(number) => subject.versions.iter().find(|it| it.number == number),
            None => subject
                .visible(Deleted::Hidden)
                .find(|it| it.id == import.id),
        };
        match existing.map(VersionRow::to_version) {
            Some(version) if version.id == import.id => {
                let is_new = false;
                return Ok(Registered { version, is_new });
            }
            Some(Version { number, id, .. }) => {
                return refuse(format!(
                    "version {number} of {:?} has the id {id}",
                    subject.name
                ));
            }
            None => registry.check_writable(&subject)?,
        }
        if import.needs_mode && registry.mode(&subject) != Mode::Import {
            return refuse(format!(
                "subject {:?} is not in the mode IMPORT",
                subject.name
            ));
        }
        let version = Version {
            number: import.number.map_or_else(|| next_number(&subject), Ok)?,
            id: import.id,
            is_deleted: import.is_deleted,
        };
        registry.state.last_id = registry.state.last_id.max(import.id);
        registry.add_version(subject, candidate, version).await
    }

    /// Checks that a subject's compatibility level allows a schema as its next version. With
    /// `against`, it is compared with that version alone.
    ///
    /// # Errors
    /// [`SchemaError::Incompatible`] if it does not; see [`SchemaError`].
    pub async fn check_schema(
        &self,
        context: &Context,
        subject: &str,
        source: Source,
        against: Option<u32>,
    ) -> Result<()> {
        let mut registry = Registry::lock(self, context).await?;
        let subject = registry.subject(subject)?;
        let candidate = registry.parse(source, Deleted::Hidden).await?;
        let latest = subject.visible(Deleted::Hidden).next_back();
        if against.is_none() && latest.is_some_and(|it| it.fingerprint == candidate.fingerprint) {
            return Ok(());
        }
        registry
            .check_compatibility(&subject, &candidate, against)
            .await
    }
}

impl Candidate {
    /// The latest version of a subject that has this schema.
    pub(super) fn find_in(&self, subject: &SubjectRow, deleted: Deleted) -> Option<Version> {
        let mut versions = subject.visible(deleted);
        let found = versions.rfind(|it| it.fingerprint == self.fingerprint);
        found.map(VersionRow::to_version)
    }

    /// The writes that store the schema under a new id.
    fn to_puts(&self, id: u32) -> (SchemaRow, Vec<Put>) {
        let parts = self.schema.text().as_bytes().chunks(KV_VALUE_BYTES_MAX);
        let mut puts = Vec::from_iter((0..).zip(parts).map(|(part, text)| Put {
            key: rows::text_key(id, part),
            value: Bytes::copy_from_slice(text),
            ..Put::default()
        }));
        let row = SchemaRow {
            format: self.schema.format().name().into(),
            references: self.references.clone(),
            fingerprint: self.fingerprint.clone(),
            parts: puts.len() as u32,
        };
        puts.push(put(rows::schema_key(id), &row));
        (row, puts)
    }
}

impl Registry<'_> {
    /// Resolves a schema's references, and parses it.
    pub(super) async fn parse(&mut self, source: Source, deleted: Deleted) -> Result<Candidate> {
        Refusal::unless_at_most("references", source.references.len(), REFERENCES_MAX, "")?;
        let references = source
            .references
            .into_iter()
            .map(|it| self.resolve(it, deleted));
        let mut references = references.collect::<Result<Vec<_>>>()?;
        references.sort_by(|a, b| a.name.cmp(&b.name));
        let bundle = self.load_bundle(source.format, source.text, &references)?;
        let schema = Arc::new(self.run_on_thread(move || bundle.parse()).await??);
        let describe =
            |it: &ReferenceRow| [it.name.clone(), it.subject.clone(), it.version.to_string()];
        let described = Vec::from_iter(references.iter().flat_map(describe));
        let own = [source.format.name(), schema.canonical()].into_iter();
        Ok(Candidate {
            fingerprint: rows::hash(own.chain(described.iter().map(String::as_str))),
            schema,
            references,
        })
    }

    fn resolve(&self, reference: Reference, deleted: Deleted) -> Result<ReferenceRow> {
        let Reference {
            name,
            subject,
            version,
        } = reference;
        Refusal::unless_at_most(
            "references",
            name.len(),
            SCHEMA_SUBJECT_BYTES_MAX,
            "bytes in a name",
        )?;
        // Version 0 stands for the latest.
        let row = self.subject(&subject)?;
        let Ok(found) = row.version((version > 0).then_some(version), deleted) else {
            return Err(SchemaError::Invalid(format!(
                "the reference {name:?} names version {version} of {subject:?}, which is not registered"
            )));
        };
        Ok(ReferenceRow {
            name,
            subject,
            version: found.number,
            id: found.id,
        })
    }

    async fn check_compatibility(
        &mut self,
        subject: &SubjectRow,
        candidate: &Candidate,
        against: Option<u32>,
    ) -> Result<()> {
        let level = self.level(subject);
        let earlier = match against {
            Some(_) => vec![subject.version(against, Deleted::Hidden)?],
            None => Vec::from_iter(subject.visible(Deleted::Hidden).rev()),
        };
        for &VersionRow { number, id, .. } in earlier.into_iter().take(level.versions_compared()) {
            let bundle = self.stored_bundle(id)?;
            let new = candidate.schema.clone();
            let compare = move || {
                bundle
                    .parse()
                    .map(|old| new.check_level(level, &old, number))
            };
            let verdict = self.run_on_thread(compare).await??;
            verdict.map_err(|conflict| SchemaError::Incompatible(level, conflict))?;
        }
        Ok(())
    }

    fn allocate_id(&mut self) -> Result<u32> {
        let state = &mut self.state;
        if state.numbers_from != self.numbers_from {
            state.numbers_from = self.numbers_from;
            state.last_id = last_id_after_loss(state.last_id, self.numbers_from);
        }
        state.last_id = checked_increment(state.last_id, "schema ids")?;
        Ok(state.last_id)
    }

    async fn add_version(
        &mut self,
        mut subject: SubjectRow,
        candidate: Candidate,
        version: Version,
    ) -> Result<Registered> {
        if subject.versions.len() >= SCHEMA_VERSIONS_MAX {
            let what = "versions of a subject, until they are deleted permanently";
            let limit = SCHEMA_VERSIONS_MAX as u64;
            return Err(Refusal::LimitReached { what, limit }.into());
        }
        let Version {
            number,
            id,
            is_deleted,
        } = version;
        let (schema, mut puts) = match self.get(&rows::schema_key(id))? {
            Some(stored) => (stored, Vec::new()),
            None => candidate.to_puts(id),
        };
        let index = rows::fingerprint_key(&candidate.fingerprint);
        if self.get::<u32>(&index)?.is_none() {
            puts.push(put(index, &id));
        }
        let link = LinkRow {
            subject: subject.name.clone(),
            version: number,
        };
        puts.extend(
            schema
                .link_keys(id, &link)
                .into_iter()
                .map(|key| put(key, &link)),
        );
        subject.versions.push(VersionRow {
            number,
            id,
            is_deleted,
            fingerprint: candidate.fingerprint,
        });
        subject.versions.sort_by_key(|it| it.number);
        puts.push(self.put_subject(&subject)?);
        self.commit(puts).await?;
        self.audit(Act::RegisterSchema, &format!("{}/{number}", subject.name))
            .await;
        let is_new = true;
        Ok(Registered { version, is_new })
    }
}

fn next_number(subject: &SubjectRow) -> Result<u32> {
    let last = subject.versions.last().map_or(0, |it| it.number);
    checked_increment(last, "version numbers")
}

fn checked_increment(last: u32, what: &'static str) -> Result<u32> {
    let limit = NUMBER_MAX.into();
    match last < NUMBER_MAX {
        true => Ok(last + 1),
        false => Err(Refusal::LimitReached { what, limit }.into()),
    }
}

/// The schema id to continue from after a data loss. It skips the ids that the lost Raft entries
/// may have assigned. Existing messages may still carry those ids, so they must not be reused.
fn last_id_after_loss(last_id: u32, numbers_from: u64) -> u32 {
    let lost_at_s = read::loss_time_ms(numbers_from).unwrap_or(0) / 1000;
    // A wrong clock must not use up all ids.
    let by_clock = lost_at_s
        .saturating_sub(ID_EPOCH_S)
        .min(u64::from(NUMBER_MAX / 4 * 3));
    last_id.saturating_add(IDS_SKIPPED_MIN).max(by_clock as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_continue_above_those_of_a_lost_history() {
        let at = |seconds: u64| (ID_EPOCH_S + seconds) * 1000 * read::NUMBERS_PER_MS;
        assert_eq!(last_id_after_loss(7, at(200_000_000)), 200_000_000);
        assert_eq!(
            last_id_after_loss(200_000_050, at(200_000_010)),
            200_001_050
        );
        assert!(last_id_after_loss(7, u64::MAX) < NUMBER_MAX);
    }
}
