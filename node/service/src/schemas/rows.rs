//! The registry's keys and values. They are part of the stored format.

use quorate_machine::command::SCHEMA_STATE_KEY;
use sha2::{Digest as _, Sha256};

use super::{Config, Deleted, Format, Level, Mode, Reference, SchemaError, Subject, Version};

/// The registry's root row. Every change checks its version and rewrites it, which makes changes
/// serializable.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StateRow {
    /// The highest schema id that was ever assigned.
    #[prost(uint32, tag = "1")]
    pub last_id: u32,
    #[prost(message, required, tag = "2")]
    pub config: ConfigRow,
    /// The shard's `numbers_from` when the last schema id was assigned. That number rises at each
    /// data loss, so a higher current value means that data was lost since.
    #[prost(uint64, tag = "3")]
    pub numbers_from: u64,
    #[prost(uint32, tag = "4")]
    pub subjects: u32,
}

/// The stored settings, as their names in Confluent's API. An empty one is inherited.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ConfigRow {
    #[prost(string, tag = "1")]
    pub level: String,
    #[prost(string, tag = "2")]
    pub mode: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SubjectRow {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, required, tag = "2")]
    pub config: ConfigRow,
    /// The subject's versions, sorted by number.
    #[prost(message, repeated, tag = "3")]
    pub versions: Vec<VersionRow>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct VersionRow {
    #[prost(uint32, tag = "1")]
    pub number: u32,
    #[prost(uint32, tag = "2")]
    pub id: u32,
    #[prost(bool, tag = "3")]
    pub is_deleted: bool,
    /// The schema's fingerprint. An import can give one schema several ids.
    #[prost(string, tag = "4")]
    pub fingerprint: String,
}

/// A stored schema without its text. The text can exceed the size of a KV value, so it is split
/// over other keys.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SchemaRow {
    #[prost(string, tag = "1")]
    pub format: String,
    #[prost(message, repeated, tag = "2")]
    pub references: Vec<ReferenceRow>,
    #[prost(string, tag = "3")]
    pub fingerprint: String,
    /// The number of keys that hold the text.
    #[prost(uint32, tag = "4")]
    pub parts: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ReferenceRow {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub subject: String,
    #[prost(uint32, tag = "3")]
    pub version: u32,
    #[prost(uint32, tag = "4")]
    pub id: u32,
}

/// An index row that points to a schema version. Such rows list the versions that use a schema, and
/// the versions that reference another version.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct LinkRow {
    #[prost(string, tag = "1")]
    pub subject: String,
    #[prost(uint32, tag = "2")]
    pub version: u32,
}

pub(super) const STATE_KEY: &str = SCHEMA_STATE_KEY;
pub(super) const SUBJECTS_PREFIX: &str = "$kafka/schema/subject/";

/// The KV key of a subject. It contains a hash of the name, because a name can be longer than a
/// key.
pub(super) fn subject_key(name: &str) -> String {
    format!("{SUBJECTS_PREFIX}{}", hash([name]))
}

pub(super) fn schema_key(id: u32) -> String {
    format!("$kafka/schema/id/{id}")
}

pub(super) fn text_key(id: u32, part: u32) -> String {
    format!("$kafka/schema/text/{id}/{part}")
}

/// The KV key that maps a schema's fingerprint to its id.
pub(super) fn fingerprint_key(fingerprint: &str) -> String {
    format!("$kafka/schema/fingerprint/{fingerprint}")
}

/// The key prefix of the index rows that list the versions using the schema `id`.
pub(super) fn uses_prefix(id: u32) -> String {
    format!("$kafka/schema/use/{id}/")
}

/// The key prefix of the index rows that list the versions referencing this version.
pub(super) fn referrers_prefix(subject: &str, version: u32) -> String {
    format!("$kafka/schema/referrer/{}/{version}/", hash([subject]))
}

/// 128 bits of a hash of several texts, in hexadecimal.
pub(super) fn hash<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let mut hasher = Sha256::new();
    for text in texts {
        hasher.update((text.len() as u64).to_le_bytes());
        hasher.update(text);
    }
    let digest = hasher.finalize();
    digest[..16]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

impl ConfigRow {
    pub(super) fn to_config(&self) -> Config {
        Config {
            level: Level::from_name(&self.level),
            mode: Mode::from_name(&self.mode),
        }
    }
}

impl From<Config> for ConfigRow {
    fn from(config: Config) -> Self {
        Self {
            level: config.level.map(Level::name).unwrap_or_default().into(),
            mode: config.mode.map(Mode::name).unwrap_or_default().into(),
        }
    }
}

impl SubjectRow {
    pub(super) fn is_empty(&self) -> bool {
        self.versions.is_empty() && self.config == ConfigRow::default()
    }

    pub(super) fn visible(&self, deleted: Deleted) -> impl DoubleEndedIterator<Item = &VersionRow> {
        let versions = self.versions.iter();
        versions.filter(move |it| deleted.shows(&it.to_version()))
    }

    /// The version with a number, or the latest.
    pub(super) fn version(
        &self,
        number: Option<u32>,
        deleted: Deleted,
    ) -> Result<&VersionRow, SchemaError> {
        let latest = self.visible(deleted).next_back();
        let latest = latest.ok_or_else(|| SchemaError::UnknownSubject(self.name.clone()))?;
        let Some(number) = number else {
            return Ok(latest);
        };
        let found = self.visible(deleted).find(|it| it.number == number);
        found.ok_or_else(|| SchemaError::UnknownVersion(self.name.clone(), number))
    }

    pub(super) fn to_subject(&self) -> Subject {
        Subject {
            name: self.name.clone(),
            config: self.config.to_config(),
            versions: self.versions.iter().map(VersionRow::to_version).collect(),
        }
    }
}

impl VersionRow {
    pub(super) fn to_version(&self) -> Version {
        Version {
            number: self.number,
            id: self.id,
            is_deleted: self.is_deleted,
        }
    }
}

impl SchemaRow {
    pub(super) fn format(&self) -> Result<Format, SchemaError> {
        Format::from_name(&self.format).ok_or_else(|| SchemaError::unreadable(&self.format))
    }

    /// The keys of the index rows for a version that uses this schema.
    pub(super) fn link_keys(&self, id: u32, link: &LinkRow) -> Vec<String> {
        let suffix = format!("{}/{}", hash([link.subject.as_str()]), link.version);
        let references = self.references.iter();
        let prefixes = references.map(|it| referrers_prefix(&it.subject, it.version));
        let mut keys = Vec::from_iter(prefixes.chain([uses_prefix(id)]).map(|it| it + &suffix));
        keys.sort();
        keys.dedup();
        keys
    }
}

impl ReferenceRow {
    pub(super) fn to_reference(&self) -> Reference {
        Reference {
            name: self.name.clone(),
            subject: self.subject.clone(),
            version: self.version,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_stored_form() {
        let schema = SchemaRow {
            references: vec![ReferenceRow {
                subject: "a".into(),
                version: 2,
                ..ReferenceRow::default()
            }],
            ..SchemaRow::default()
        };
        let link = LinkRow {
            subject: "a".into(),
            version: 3,
        };
        let name = "ae6121c88ba555f64c3d812123eb799d";
        assert_eq!(subject_key("a"), format!("$kafka/schema/subject/{name}"));
        let keys = [
            format!("$kafka/schema/referrer/{name}/2/{name}/3"),
            format!("$kafka/schema/use/7/{name}/3"),
        ];
        assert_eq!(schema.link_keys(7, &link), keys);
    }
}
