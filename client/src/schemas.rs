//! A namespace's schema registry.

use bytes::Bytes;
use quorate_proto::v1;
use quorate_terms::limits::PAGE_MAX;
use quorate_terms::schemas::{Format, Level};

use crate::calls::Caller;
use crate::error::Error;

/// Maximum total size of the bodies in one decode request. The node accepts 1 MiB.
const DECODED_BYTES_MAX: usize = 1000 << 10;

/// A schema's text, with the registered schemas that it refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schema {
    /// Its language.
    pub format: Format,
    /// Its text, at most 256 KiB.
    pub text: String,
    /// The registered schemas that this one refers to directly.
    pub references: Vec<SchemaReference>,
}

impl Schema {
    /// Creates a schema without references.
    pub fn new(format: Format, text: impl Into<String>) -> Self {
        Self {
            format,
            text: text.into(),
            references: Vec::new(),
        }
    }

    /// Adds a reference to a version of a subject, or to its latest if `version` is 0. `name` is an
    /// Avro type's name, a Protobuf import's path, or the URI of a `$ref`.
    #[must_use]
    pub fn reference(
        mut self,
        name: impl Into<String>,
        subject: impl Into<String>,
        version: u32,
    ) -> Self {
        self.references.push(SchemaReference {
            name: name.into(),
            subject: subject.into(),
            version,
        });
        self
    }
}

/// A schema's reference to a version of another subject, as added by [`Schema::reference`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaReference {
    /// The name that the referring schema uses for the referenced one.
    pub name: String,
    /// Its subject.
    pub subject: String,
    /// Its version in that subject.
    pub version: u32,
}

/// A version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaVersion {
    /// Its number, from 1.
    pub number: u32,
    /// The id of its schema, which is the same in all subjects.
    pub id: u32,
    /// Whether it is deleted. Its schema can then still be fetched by id.
    pub deleted: bool,
}

/// A schema registry subject: a named list of schema versions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaSubject {
    /// Its name.
    pub name: String,
    /// The subject's compatibility level; `None` if the namespace's applies.
    pub compatibility: Option<Level>,
    /// Its versions, oldest first.
    pub versions: Vec<SchemaVersion>,
}

/// The contents of a registry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaList {
    /// The namespace's compatibility level; `None` means [`Level::Backward`].
    pub compatibility: Option<Level>,
    /// The subjects, sorted by name.
    pub subjects: Vec<SchemaSubject>,
}

/// Manages a namespace's schemas.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Schema, SchemaFormat};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let schema = Schema::new(SchemaFormat::Json, r#"{"required": ["sku"]}"#);
/// let version = client.schemas().register("orders-value", &schema).await?;
/// println!("version {} has the id {}", version.number, version.id);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Schemas {
    calls: Caller,
}

impl Schemas {
    pub(crate) fn new(calls: Caller) -> Self {
        Self { calls }
    }

    /// Adds a schema to a subject, unless the subject has it already. Safe to call at every
    /// startup.
    ///
    /// # Errors
    /// - [`Error::Refused`] with reason `INVALID`, `INCOMPATIBLE_SCHEMA`, `PERMISSION_DENIED`,
    ///   `QUOTA_REACHED` or `NO_SPACE`.
    /// - [`Error::NoLeader`].
    /// - [`Error::Unknown`], which is safe to retry.
    pub async fn register(&self, subject: &str, schema: &Schema) -> Result<SchemaVersion, Error> {
        self.add_version(subject, schema, None).await
    }

    /// Adds a schema under the version number and schema id that it had in another registry,
    /// without checking its compatibility. Needs the admin permission.
    ///
    /// # Errors
    /// As for [`Schemas::register`]. `INVALID` if another schema has the id or the number.
    pub async fn import(
        &self,
        subject: &str,
        schema: &Schema,
        version: SchemaVersion,
    ) -> Result<(), Error> {
        let SchemaVersion {
            number,
            id,
            deleted,
        } = version;
        let import = v1::SchemaVersion {
            number,
            id,
            deleted,
        };
        self.add_version(subject, schema, Some(import))
            .await
            .map(drop)
    }

    async fn add_version(
        &self,
        subject: &str,
        schema: &Schema,
        import: Option<v1::SchemaVersion>,
    ) -> Result<SchemaVersion, Error> {
        let request = v1::RegisterSchemaRequest {
            namespace: self.calls.namespace(),
            subject: subject.into(),
            schema: Some(schema_to_wire(schema)),
            import,
        };
        let response = self.calls.write_with_long_timeout(request).await?;
        Ok(version_from_wire(response.version.unwrap_or_default()))
    }

    /// Checks that a schema could be registered, without changing anything.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `INCOMPATIBLE_SCHEMA` or `INVALID`, which names the cause;
    /// [`Error::NoLeader`].
    pub async fn check(&self, subject: &str, schema: &Schema) -> Result<(), Error> {
        let request = v1::CheckSchemaRequest {
            namespace: self.calls.namespace(),
            subject: subject.into(),
            schema: Some(schema_to_wire(schema)),
        };
        self.calls.read(request).await.map(drop)
    }

    /// A version of a subject, or the latest, with its schema.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_SCHEMA`; [`Error::NoLeader`].
    pub async fn get(
        &self,
        subject: &str,
        version: Option<u32>,
    ) -> Result<(SchemaVersion, Schema), Error> {
        let request = v1::GetSchemaRequest {
            namespace: self.calls.namespace(),
            subject: subject.into(),
            version: version.unwrap_or(0),
            id: 0,
        };
        let response = self.calls.read(request).await?;
        let version = version_from_wire(response.version.unwrap_or_default());
        Ok((version, schema_from_wire(response.schema)?))
    }

    /// The schema with an id.
    ///
    /// # Errors
    /// As for [`Schemas::get`].
    pub async fn by_id(&self, id: u32) -> Result<Schema, Error> {
        let request = v1::GetSchemaRequest {
            namespace: self.calls.namespace(),
            id,
            ..v1::GetSchemaRequest::default()
        };
        schema_from_wire(self.calls.read(request).await?.schema)
    }

    /// Lists all subjects, including those whose versions are deleted.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn list(&self) -> Result<SchemaList, Error> {
        let mut list = SchemaList::default();
        let mut cursor = String::new();
        loop {
            let request = v1::ListSchemasRequest {
                namespace: self.calls.namespace(),
                cursor,
            };
            let page = self.calls.read(request).await?;
            list.compatibility = Level::from_name(&page.compatibility);
            list.subjects
                .extend(page.subjects.into_iter().map(|it| SchemaSubject {
                    name: it.name,
                    compatibility: Level::from_name(&it.compatibility),
                    versions: it.versions.into_iter().map(version_from_wire).collect(),
                }));
            cursor = page.next_cursor;
            if cursor.is_empty() {
                list.subjects.sort_by(|a, b| a.name.cmp(&b.name));
                return Ok(list);
            }
        }
    }

    /// Sets or removes the compatibility level of a subject, or of the namespace.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `PERMISSION_DENIED`; [`Error::NoLeader`]; [`Error::Unknown`],
    /// which is safe to retry.
    pub async fn set_compatibility(
        &self,
        subject: Option<&str>,
        level: Option<Level>,
    ) -> Result<(), Error> {
        let request = v1::ConfigureSchemasRequest {
            namespace: self.calls.namespace(),
            subject: subject.map(Into::into),
            compatibility: level.map(Level::name).unwrap_or_default().into(),
        };
        self.calls.write(request).await.map(drop)
    }

    /// Deletes a version, or all versions, and returns their numbers. Stored messages can still be
    /// decoded.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_SCHEMA`, `IN_USE` or `PERMISSION_DENIED`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn delete(&self, subject: &str, version: Option<u32>) -> Result<Vec<u32>, Error> {
        self.remove(subject, version, false).await
    }

    /// Removes deleted versions for good. Messages that carry the schema id of a removed version
    /// can no longer be decoded, unless another subject has the same schema.
    ///
    /// # Errors
    /// As for [`Schemas::delete`]. `INVALID` if a version is not deleted.
    pub async fn delete_permanently(
        &self,
        subject: &str,
        version: Option<u32>,
    ) -> Result<Vec<u32>, Error> {
        self.remove(subject, version, true).await
    }

    async fn remove(
        &self,
        subject: &str,
        version: Option<u32>,
        permanent: bool,
    ) -> Result<Vec<u32>, Error> {
        let request = v1::DeleteSchemaRequest {
            namespace: self.calls.namespace(),
            subject: subject.into(),
            version,
            permanent,
        };
        Ok(self.calls.write_with_long_timeout(request).await?.versions)
    }

    /// Converts bodies in Confluent's wire format to JSON text, for display. The result is `None`
    /// for a body that has another format, does not fit its schema, or is over 1000 KiB.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn decode(&self, bodies: &[Bytes]) -> Result<Vec<Option<String>>, Error> {
        let mut texts = vec![None; bodies.len()];
        let has_prefix =
            |body: &Bytes| (5..=DECODED_BYTES_MAX).contains(&body.len()) && body[0] == 0;
        let mut left = (0..bodies.len())
            .filter(|at| has_prefix(&bodies[*at]))
            .peekable();
        while left.peek().is_some() {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while batch.len() < PAGE_MAX as usize
                && let Some(at) = left.next_if(|at| bytes + bodies[*at].len() <= DECODED_BYTES_MAX)
            {
                bytes += bodies[at].len();
                batch.push(at);
            }
            let request = v1::DecodeBodiesRequest {
                namespace: self.calls.namespace(),
                bodies: batch.iter().map(|at| bodies[*at].clone()).collect(),
            };
            for (at, text) in batch.into_iter().zip(self.calls.read(request).await?.texts) {
                texts[at] = (!text.is_empty()).then_some(text);
            }
        }
        Ok(texts)
    }
}

fn schema_to_wire(schema: &Schema) -> v1::Schema {
    let references = schema.references.iter().map(|it| v1::SchemaReference {
        name: it.name.clone(),
        subject: it.subject.clone(),
        version: it.version,
    });
    v1::Schema {
        format: schema.format.name().into(),
        text: schema.text.clone(),
        references: references.collect(),
    }
}

fn schema_from_wire(schema: Option<v1::Schema>) -> Result<Schema, Error> {
    let v1::Schema {
        format,
        text,
        references,
    } = schema.unwrap_or_default();
    let unknown = || Error::Protocol(format!("unknown schema format {format:?}"));
    let schema = Schema::new(Format::from_name(&format).ok_or_else(unknown)?, text);
    let references = references.into_iter();
    Ok(references.fold(schema, |schema, it| {
        schema.reference(it.name, it.subject, it.version)
    }))
}

fn version_from_wire(version: v1::SchemaVersion) -> SchemaVersion {
    let v1::SchemaVersion {
        number,
        id,
        deleted,
    } = version;
    SchemaVersion {
        number,
        id,
        deleted,
    }
}
