//! One request's access to a namespace's registry: reads, parsing, and a conditional write.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use quorate_machine::command::{Act, Permission, Put, QuotaUse};
use quorate_machine::limits::NODE_NAME_BYTES_MAX;
use quorate_machine::read::{self, KvEntry};
use quorate_machine::reply::Refusal;
use quorate_machine::versions::JOINS;
use quorate_schema::limits::{REFERENCES_MAX, SCHEMA_TOTAL_BYTES_MAX};
use quorate_schema::{InvalidSchema, Schema};
use quorate_simpoint::{Bug, planted};
use quorate_terms::limits::{SCHEMA_SUBJECT_BYTES_MAX, SCHEMA_SUBJECTS_MAX};
use tokio::sync::OwnedMutexGuard;

use super::rows::{self, LinkRow, ReferenceRow, SchemaRow, StateRow, SubjectRow};
use super::{Format, Level, Mode, SchemaError, Source, Version};
use crate::access::{self, Need};
use crate::error::{CatalogueError, CommandError, Overload};
use crate::logs::LedgerWrite;
use crate::served::turns::Turns;
use crate::{Context, Service};

/// How long a request waits for the namespace's earlier schema requests to finish.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum total size of the schemas that one request may parse.
const PARSED_BYTES_MAX: usize = 32 << 20;

pub(super) type Result<T> = std::result::Result<T, SchemaError>;

/// One request's view of a namespace's schema registry. Reads see every change made before the view
/// was opened. A write fails if the registry has changed since the view was opened.
pub(super) struct Registry<'a> {
    service: &'a Service,
    context: &'a Context,
    pub state: StateRow,
    state_version: u64,
    /// The shard's current [`StateRow::numbers_from`]. If it exceeds the stored one, data was lost
    /// since the last schema id was assigned.
    pub numbers_from: u64,
    turn: Option<Arc<OwnedMutexGuard<()>>>,
    parsed_bytes: usize,
}

/// A schema's text with the texts of all its references, ready to parse. The protobuf tags must not
/// change, because partitions send bundles to each other.
#[derive(prost::Message)]
pub(crate) struct Bundle {
    /// The name of a [`Format`].
    #[prost(string, tag = "1")]
    format: String,
    #[prost(string, tag = "2")]
    text: String,
    /// The referenced schemas, each listed after those that it depends on.
    #[prost(message, repeated, tag = "3")]
    references: Vec<NamedText>,
}

#[derive(prost::Message)]
struct NamedText {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    text: String,
}

impl Bundle {
    pub(super) fn parse(&self) -> std::result::Result<Schema, InvalidSchema> {
        let references = self.references.iter();
        let references =
            references.map(|NamedText { name, text }| quorate_schema::Reference { name, text });
        let format = Format::from_name(&self.format).unwrap_or(Format::Json);
        Schema::parse(format, &self.text, &Vec::from_iter(references))
    }

    pub(super) fn hash(&self) -> String {
        let references = self.references.iter().flat_map(|it| [&it.name, &it.text]);
        let all = [&self.format, &self.text].into_iter().chain(references);
        rows::hash(all.map(String::as_str))
    }

    fn bytes(&self) -> usize {
        let references = self.references.iter().map(|it| it.text.len());
        self.text.len() + references.sum::<usize>()
    }
}

impl<'a> Registry<'a> {
    /// Opens the registry for lookups that parse nothing.
    pub(super) async fn open(service: &'a Service, context: &'a Context) -> Result<Self> {
        if context.namespace().contains('@') {
            let problem = "schemas belong to the whole namespace, so the request must not name one";
            return Err(SchemaError::invalid_field("partition", problem));
        }
        let keys = [rows::STATE_KEY.to_owned()];
        let found = service.query(context, [Need::Something], |state| {
            let row = read::kv(state, context.namespace(), &keys)?.pop();
            Ok((row, read::numbers_from(state)?))
        });
        let ((row, numbers_from), _) = found.await?;
        Ok(Self {
            service,
            context,
            state: row.as_ref().map(decode).transpose()?.unwrap_or_default(),
            state_version: row.map_or(0, |row| row.version),
            numbers_from,
            turn: None,
            parsed_bytes: 0,
        })
    }

    /// Opens the registry to parse or write. Such requests run one at a time per namespace, so that
    /// writes do not conflict and a namespace occupies at most one thread.
    pub(super) async fn lock(service: &'a Service, context: &'a Context) -> Result<Self> {
        context.permit(Need::Something)?;
        let turn = await_turn(&context.served()?.schema_turns, context.namespace()).await?;
        let turn = Some(Arc::new(turn));
        let registry = Self::open(service, context).await?;
        Ok(Self { turn, ..registry })
    }

    pub(super) fn get<T: Message + Default>(&self, key: &str) -> Result<Option<T>> {
        let entry = self.service.ledger_entry(self.context, key)?;
        entry.as_ref().map(decode).transpose()
    }

    /// One page of the rows with a prefix, and the key to continue after if there are more.
    pub(super) fn read_rows_page<T: Message + Default>(
        &self,
        prefix: &str,
        after: &str,
    ) -> Result<(Vec<T>, Option<String>)> {
        let page = self.service.ledger(self.context, prefix, after)?;
        let last = page.entries.last().filter(|_| page.has_more);
        let rows = page.entries.iter().map(decode).collect::<Result<_>>()?;
        Ok((rows, last.map(|entry| entry.key.clone())))
    }

    /// Reads the link rows under a key prefix, and returns the schema versions that they point to,
    /// each with its subject.
    pub(super) async fn linked_versions(&self, prefix: &str) -> Result<Vec<(String, Version)>> {
        let mut found = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let links: Vec<LinkRow>;
            (links, next) = self.read_rows_page(prefix, &after)?;
            for link in links {
                let versions = self.subject(&link.subject)?.versions;
                let version = versions.iter().find(|it| it.number == link.version);
                found.extend(version.map(|version| (link.subject, version.to_version())));
                tokio::task::coop::consume_budget().await;
            }
        }
        found.sort_by(|a, b| (&a.0, a.1.number).cmp(&(&b.0, b.1.number)));
        Ok(found)
    }

    /// A subject's row, which is empty if the subject does not exist.
    pub(super) fn subject(&self, name: &str) -> Result<SubjectRow> {
        Refusal::unless_at_most("subject", name.len(), SCHEMA_SUBJECT_BYTES_MAX, "bytes")?;
        if name.is_empty() || name.contains(char::is_control) {
            let problem = "must not be empty or have control characters";
            return Err(SchemaError::invalid_field("subject", problem));
        }
        if name.starts_with(":.") {
            let problem = "contexts are not supported; use a namespace instead";
            return Err(SchemaError::invalid_field("subject", problem));
        }
        let row = self.get(&rows::subject_key(name))?;
        Ok(row.unwrap_or_else(|| SubjectRow {
            name: name.into(),
            ..SubjectRow::default()
        }))
    }

    pub(super) fn level(&self, subject: &SubjectRow) -> Level {
        let own = subject.config.to_config();
        own.or(self.state.config.to_config())
            .level
            .unwrap_or_default()
    }

    pub(super) fn mode(&self, subject: &SubjectRow) -> Mode {
        let own = subject.config.to_config();
        own.or(self.state.config.to_config())
            .mode
            .unwrap_or_default()
    }

    pub(super) fn check_writable(&self, subject: &SubjectRow) -> Result<()> {
        match self.mode(subject) {
            Mode::ReadOnly => Err(SchemaError::NotAllowed(format!(
                "subject {:?} is in the mode READONLY",
                subject.name
            ))),
            _ => Ok(()),
        }
    }

    pub(super) fn schema(&self, id: u32) -> Result<SchemaRow> {
        let row = self.get(&rows::schema_key(id))?;
        row.ok_or(SchemaError::UnknownId(id))
    }

    fn read_text(&self, id: u32, schema: &SchemaRow) -> Result<String> {
        let mut bytes = Vec::new();
        for part in 0..schema.parts {
            let key = rows::text_key(id, part);
            let entry = self.service.ledger_entry(self.context, &key)?;
            bytes.extend_from_slice(&entry.ok_or(SchemaError::UnknownId(id))?.value);
        }
        String::from_utf8(bytes).map_err(|_| SchemaError::unreadable(&rows::schema_key(id)))
    }

    pub(super) fn source(&self, id: u32) -> Result<Source> {
        let row = self.schema(id)?;
        Ok(Source {
            format: row.format()?,
            text: self.read_text(id, &row)?,
            references: row.references.iter().map(|it| it.to_reference()).collect(),
        })
    }

    pub(super) fn stored_bundle(&mut self, id: u32) -> Result<Bundle> {
        let row = self.schema(id)?;
        self.load_bundle(row.format()?, self.read_text(id, &row)?, &row.references)
    }

    /// Loads everything that a schema refers to, and counts it against the request's limit.
    pub(super) fn load_bundle(
        &mut self,
        format: Format,
        text: String,
        references: &[ReferenceRow],
    ) -> Result<Bundle> {
        let mut bundle = Bundle {
            format: format.name().into(),
            text,
            references: Vec::new(),
        };
        self.add_references(&mut bundle, references, &mut Vec::new())?;
        self.parsed_bytes += bundle.bytes();
        if self.parsed_bytes > PARSED_BYTES_MAX {
            let what = "bytes of schemas that one request parses";
            let limit = PARSED_BYTES_MAX as u64;
            return Err(Refusal::LimitReached { what, limit }.into());
        }
        Ok(bundle)
    }

    fn add_references(
        &self,
        bundle: &mut Bundle,
        references: &[ReferenceRow],
        seen: &mut Vec<(String, u32)>,
    ) -> Result<()> {
        for ReferenceRow { name, id, .. } in references {
            if seen.contains(&(name.clone(), *id)) {
                continue;
            }
            seen.push((name.clone(), *id));
            if seen.len() > REFERENCES_MAX || bundle.bytes() > SCHEMA_TOTAL_BYTES_MAX {
                return Err(SchemaError::Invalid(format!(
                    "it refers to more than {REFERENCES_MAX} schemas or {SCHEMA_TOTAL_BYTES_MAX} bytes"
                )));
            }
            let row = self.schema(*id)?;
            if row.format != bundle.format {
                let problem = format!("the reference {name:?} has the format {}", row.format);
                return Err(SchemaError::Invalid(problem));
            }
            self.add_references(bundle, &row.references, seen)?;
            bundle.references.push(NamedText {
                name: name.clone(),
                text: self.read_text(*id, &row)?,
            });
        }
        Ok(())
    }

    /// Runs a parser or validator on a thread. The thread holds the namespace's registry lock until
    /// it finishes, even if the caller is cancelled.
    pub(super) async fn run_on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let turn = self.turn.clone();
        debug_assert!(turn.is_some(), "the registry must be locked");
        let done = self.service.run_blocking(move || (work(), turn).0).await;
        done.ok_or_else(|| CommandError::Internal("failed to process a schema".into()).into())
    }

    /// The write that stores a subject's new row, or deletes it if it is empty.
    pub(super) fn put_subject(&mut self, row: &SubjectRow) -> Result<Put> {
        let key = rows::subject_key(&row.name);
        let exists = self.get::<SubjectRow>(&key)?.is_some();
        if row.is_empty() {
            self.state.subjects -= u32::from(exists);
            return Ok(delete(key));
        }
        if !exists && self.state.subjects >= SCHEMA_SUBJECTS_MAX {
            let what = "schema subjects in a namespace";
            let limit = SCHEMA_SUBJECTS_MAX.into();
            return Err(Refusal::LimitReached { what, limit }.into());
        }
        self.state.subjects += u32::from(!exists);
        Ok(put(key, row))
    }

    /// Commits changes that add data, which must fit the quotas and the disk.
    pub(super) async fn commit(&mut self, puts: Vec<Put>) -> Result<()> {
        self.write(puts, QuotaUse::Normal).await
    }

    /// Commits a deletion, which also works at a quota and on a full disk.
    pub(super) async fn commit_deletion(&mut self, puts: Vec<Put>) -> Result<()> {
        self.write(puts, QuotaUse::Exempt).await
    }

    async fn write(&mut self, mut puts: Vec<Put>, quota_use: QuotaUse) -> Result<()> {
        if !self.service.is_version_active(self.context, JOINS).await? {
            return Err(CommandError::from(CatalogueError::NeedsVersion(JOINS)).into());
        }
        puts.insert(0, put(rows::STATE_KEY.into(), &self.state));
        let mut requires = vec![(rows::STATE_KEY.into(), self.state_version)];
        if planted(Bug::SchemaWriteUnconditional) {
            requires.clear();
        }
        let write = LedgerWrite {
            requires,
            puts,
            needs_space: quota_use == QuotaUse::Normal,
            quota_use,
            ..LedgerWrite::default()
        };
        match self.service.write_ledger(self.context, write).await {
            Ok(version) => self.state_version = version,
            // The registry has changed since it was read, so the client must retry. The cause is an
            // earlier write that committed after its caller or leader was lost.
            Err(CommandError::Refused(Refusal::PreconditionFailed { .. })) => {
                return Err(Overload::Schemas.into());
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    pub(super) async fn audit(&self, act: Act, name: &str) {
        let mut name = format!("{}/{name}", self.context.namespace());
        name.truncate(name.floor_char_boundary(NODE_NAME_BYTES_MAX));
        let context = self.context.preauthorized(true);
        self.service.record_audit(&context, act, name, true).await;
    }
}

pub(super) async fn await_turn(
    turns: &Turns,
    namespace: &str,
) -> std::result::Result<OwnedMutexGuard<()>, Overload> {
    let turn = tokio::time::timeout(TURN_TIMEOUT, turns.of(namespace).lock_owned());
    turn.await.map_err(|_| Overload::Schemas)
}

/// Checks a permission on a schema subject. The permission comes from the queue with the subject's
/// name, after any `-value` or `-key` suffix is removed.
pub(super) fn permit(context: &Context, permission: Permission, subject: &str) -> Result<()> {
    let queue = ["-value", "-key"]
        .iter()
        .find_map(|it| subject.strip_suffix(it));
    let queue = access::Subject::Queue(queue.unwrap_or(subject));
    Ok(context.permit(Need::To(permission, queue))?)
}

/// Checks that the caller administers the namespace.
pub(super) fn permit_admin(context: &Context) -> Result<()> {
    Ok(context.permit(Need::To(Permission::Admin, access::Subject::Some))?)
}

fn decode<T: Message + Default>(entry: &KvEntry) -> Result<T> {
    T::decode(entry.value.clone()).map_err(|_| SchemaError::unreadable(&entry.key))
}

pub(super) fn put(key: String, row: &impl Message) -> Put {
    Put {
        key,
        value: row.encode_to_vec().into(),
        ..Put::default()
    }
}

pub(super) fn delete(key: String) -> Put {
    Put {
        key,
        delete: true,
        ..Put::default()
    }
}
