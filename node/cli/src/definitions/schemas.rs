//! A namespace's schemas in a definitions file. Schemas keep their ids on import, because stored
//! messages contain those ids.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{Compatibility, Error, Schema, SchemaFormat, SchemaVersion};

use super::plan::{Action, Step};
use super::values::section;
use crate::Failure;
use crate::schema::{format_name, level_name, parse_level};

section! {
    Schemas {
        compatibility: Option<String>,
        subjects: BTreeMap<String, Subject>,
    }
}

section! {
    Subject {
        compatibility: Option<String>,
        versions: Vec<Version>,
    }
}

section! {
    Version {
        number: u32,
        id: u32,
        deleted: bool,
        format: String,
        references: Vec<Reference>,
        schema: String,
    }
}

section! {
    Reference {
        name: String,
        subject: String,
        version: u32,
    }
}

impl Schemas {
    pub(super) async fn fetch(registry: &quorate_client::Schemas) -> Result<Self, Error> {
        let list = registry.list().await?;
        let mut subjects = BTreeMap::new();
        for subject in list.subjects {
            let mut versions = Vec::new();
            for version in subject.versions {
                versions.push(Version::of(version, registry.by_id(version.id).await?));
            }
            let compatibility = subject.compatibility.map(level_name);
            subjects.insert(
                subject.name,
                Subject {
                    compatibility,
                    versions,
                },
            );
        }
        let compatibility = list.compatibility.map(level_name);
        Ok(Self {
            compatibility,
            subjects,
        })
    }

    /// Plans the steps that add the schema versions and compatibility levels which `existing`
    /// lacks.
    pub(super) fn plan(&self, namespace: &str, existing: &Self) -> Result<Vec<Step>, Failure> {
        let mut steps = Vec::from_iter(level_step(
            &[namespace],
            &existing.compatibility,
            &self.compatibility,
        )?);
        let mut missing = Vec::new();
        for (name, subject) in &self.subjects {
            let old = existing.subjects.get(name).cloned().unwrap_or_default();
            steps.extend(level_step(
                &[namespace, name],
                &old.compatibility,
                &subject.compatibility,
            )?);
            for version in &subject.versions {
                let found = old.versions.iter().find(|it| it.number == version.number);
                // Also register an existing version if its text differs. The node decides whether
                // the difference is only formatting.
                if found.is_none_or(|it| it.id != version.id || it.schema != version.schema) {
                    missing.push((name.as_str(), version));
                }
            }
        }
        for (name, version) in in_reference_order(missing) {
            let path = vec![namespace.into(), name.into(), version.number.to_string()];
            let schema = version
                .to_schema()
                .and_then(|schema| existing.check_id(version).map(|()| schema))
                .map_err(|it| it.about(&path.join("/")))?;
            let Version {
                number,
                id,
                deleted,
                ..
            } = *version;
            steps.push(Step {
                path,
                action: Action::ImportSchema(
                    schema,
                    SchemaVersion {
                        number,
                        id,
                        deleted,
                    },
                ),
                changes: vec![format!("+ id: {id}")],
            });
        }
        Ok(steps)
    }

    /// Refuses a schema id that the cluster has given to a different schema. The file's queues
    /// would otherwise validate against the wrong schema.
    fn check_id(&self, new: &Version) -> Result<(), Failure> {
        let content = |it: &Version| {
            let json = serde_json::from_str::<serde_json::Value>(&it.schema);
            json.map_err(|_| String::from_iter(it.schema.split_whitespace()))
        };
        let is_other = |old: &Version| old.id == new.id && content(old) != content(new);
        match (self.subjects.iter()).find(|(_, it)| it.versions.iter().any(is_other)) {
            Some((name, _)) => Err(Failure::new(
                format!("the id {} belongs to another schema, in {name:?}", new.id),
                "import into another namespace, or give the schema and its queues an unused id",
            )),
            None => Ok(()),
        }
    }
}

impl Version {
    fn of(version: SchemaVersion, schema: Schema) -> Self {
        let references = schema.references.into_iter().map(|it| Reference {
            name: it.name,
            subject: it.subject,
            version: it.version,
        });
        Self {
            number: version.number,
            id: version.id,
            deleted: version.deleted,
            format: format_name(schema.format),
            references: references.collect(),
            schema: schema.text,
        }
    }

    fn to_schema(&self) -> Result<Schema, Failure> {
        let format = SchemaFormat::from_name(&self.format);
        let format = format.ok_or_else(|| {
            Failure::new("format must be json, avro or protobuf", "correct `format`")
        })?;
        if self.number == 0 || self.id == 0 {
            let action = "add them, or use `quorate schema register`";
            return Err(Failure::new(
                "a version needs a `number` and an `id`",
                action,
            ));
        }
        let references = self.references.iter();
        Ok(
            references.fold(Schema::new(format, &self.schema), |schema, it| {
                schema.reference(&it.name, &it.subject, it.version)
            }),
        )
    }
}

/// The step that sets a compatibility level, if it differs. A level that the file omits is kept.
fn level_step(
    path: &[&str],
    old: &Option<String>,
    new: &Option<String>,
) -> Result<Option<Step>, Failure> {
    let Some(name) = new else {
        return Ok(None);
    };
    let level = parse_level(name).ok_or_else(|| {
        let all = Compatibility::ALL.map(level_name).join(", ");
        Failure::new(
            format!("unknown compatibility {name:?}"),
            format!("use one of {all}"),
        )
        .about(&path.join("/"))
    })?;
    Ok(
        (old.as_deref().and_then(parse_level) != Some(level)).then(|| Step {
            path: path.iter().map(|it| (*it).into()).collect(),
            action: Action::SetCompatibility(level),
            changes: vec![format!("+ compatibility: {}", level_name(level))],
        }),
    )
}

/// Sorts schema versions so that each comes after the versions that it references. Versions in a
/// cycle go last, and the node refuses them.
fn in_reference_order<'a>(mut left: Vec<(&'a str, &'a Version)>) -> Vec<(&'a str, &'a Version)> {
    let mut sorted = Vec::new();
    loop {
        let pending = BTreeSet::from_iter(left.iter().map(|(name, it)| (*name, it.number)));
        let waits = |it: &Reference| pending.contains(&(it.subject.as_str(), it.version));
        let before = sorted.len();
        sorted.extend(left.extract_if(.., |(_, it)| !it.references.iter().any(waits)));
        if sorted.len() == before {
            return [sorted, left].concat();
        }
    }
}
