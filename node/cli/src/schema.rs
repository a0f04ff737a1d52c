//! `quorate schema`: registers, checks, shows and deletes the schemas of a namespace.

use std::fs::File;
use std::path::{Path, PathBuf};

use clap::builder::{PossibleValuesParser, TypedValueParser};
use quorate_client::{
    Client, Compatibility, Reason, Schema, SchemaFormat, SchemaSubject, SchemaVersion,
};
use quorate_terms::limits::SCHEMA_BYTES_MAX;
use quorate_terms::text;
use serde_json::{Value, json};

use crate::Failure;
use crate::options::Options;
use crate::output::json::printable;
use crate::output::table::table;
use crate::output::{Format, print_json, print_line, print_table, warn};

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Add a schema to a subject, as its next version.
    #[command(after_help = "\
Examples:
  Register a JSON Schema for the bodies of the queue orders:
    echo '{\"required\": [\"sku\"]}' > order.schema.json
    quorate schema register orders-value order.schema.json
  Register an Avro schema from standard input:
    echo '\"string\"' | quorate schema register orders-key - --format avro
")]
    Register(NewVersion),
    /// Check that a schema is compatible with a subject. Exits with 1 and the cause if it is not.
    #[command(after_help = "\
Examples:
  Check a change, for example in a CI job:
    echo '{\"required\": [\"sku\"]}' > order.schema.json
    quorate schema check orders-value order.schema.json
  Print JSON:
    quorate schema check orders-value order.schema.json -o json
")]
    Check(NewVersion),
    /// List the subjects and their versions.
    #[command(after_help = "\
Examples:
  List the subjects:
    quorate schema list
  Include deleted versions, and print JSON:
    quorate schema list --deleted -o json
")]
    List {
        /// Include deleted versions.
        #[arg(long)]
        deleted: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Print a schema.
    #[command(after_help = "\
Examples:
  Print the latest version:
    echo '\"string\"' | quorate schema register orders-key - --format avro
    quorate schema show orders-key
  Print the schema whose id a message has:
    quorate schema show --id 1
")]
    Show(Show),
    /// Set what a new version must preserve, for a subject or the whole namespace.
    #[command(after_help = "\
Examples:
  Require that old and new versions read each other's data:
    quorate schema compatibility full --subject orders-value
  Compare with all earlier versions, unless a subject has its own level:
    quorate schema compatibility backward-transitive
")]
    Compatibility {
        /// The level. `default` is the namespace's for a subject, and otherwise backward.
        #[arg(value_parser = level_parser())]
        level: std::option::Option<Compatibility>,
        /// The subject [default: the whole namespace].
        #[arg(long)]
        subject: Option<String>,
        #[command(flatten)]
        options: Options,
    },
    /// Delete a subject or one version. Stored messages can still be decoded.
    #[command(after_help = "\
Examples:
  Delete a version:
    echo '\"string\"' | quorate schema register orders-key - --format avro
    quorate schema delete orders-key --number 1
  Remove a subject for good:
    quorate schema delete orders-key --permanent
")]
    Delete(Delete),
}

#[derive(clap::Args)]
pub(crate) struct NewVersion {
    /// The subject. Kafka's serializers use QUEUE-value and QUEUE-key.
    subject: String,
    /// The schema's file; - reads standard input.
    file: PathBuf,
    /// The schema's language [default: by the extension .json, .avsc or .proto].
    #[arg(long, value_parser = format_parser())]
    format: Option<SchemaFormat>,
    /// A registered schema that it refers to by NAME; may be repeated.
    #[arg(long, value_name = "NAME=SUBJECT[@VERSION]", value_parser = parse_reference)]
    reference: Vec<Reference>,
    #[command(flatten)]
    options: Options,
}

#[derive(Clone)]
struct Reference {
    name: String,
    subject: String,
    /// The version's number; 0 means the latest.
    version: u32,
}

#[derive(clap::Args)]
pub(crate) struct Show {
    /// The subject.
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// The version's number [default: the latest].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    number: Option<u32>,
    /// A schema's id, instead of a subject.
    #[arg(long, conflicts_with_all = ["subject", "number"], value_parser = clap::value_parser!(u32).range(1..))]
    id: Option<u32>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
pub(crate) struct Delete {
    /// The subject.
    subject: String,
    /// Only the version with this number.
    #[arg(long, value_name = "N")]
    number: Option<u32>,
    /// Also remove the schemas, so that messages with their ids can no longer be decoded.
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Register(args) => register(args).await,
        Cmd::Check(args) => check(args).await,
        Cmd::List { deleted, options } => list(deleted, &options).await,
        Cmd::Show(args) => show(args).await,
        Cmd::Compatibility {
            level,
            subject,
            options,
        } => {
            let schemas = options.connect().await?.schemas();
            schemas.set_compatibility(subject.as_deref(), level).await?;
            let level = level.map(level_name);
            let of = subject.as_deref().unwrap_or("the namespace");
            let line = format!(
                "{of} has the level {}",
                level.as_deref().unwrap_or("default")
            );
            report(
                &options,
                &json!({ "subject": subject, "compatibility": level }),
                &line,
            )
        }
        Cmd::Delete(args) => delete(args).await,
    }
}

async fn register(args: NewVersion) -> Result<(), Failure> {
    let schema = args.read()?;
    let schemas = args.options.connect().await?.schemas();
    let SchemaVersion { number, id, .. } = schemas.register(&args.subject, &schema).await?;
    let object = json!({ "subject": args.subject, "version": number, "id": id });
    let line = format!("version {number} of {} has the id {id}", args.subject);
    report(&args.options, &object, &line)
}

async fn check(args: NewVersion) -> Result<(), Failure> {
    let schema = args.read()?;
    let schemas = args.options.connect().await?.schemas();
    schemas.check(&args.subject, &schema).await?;
    // A subject that does not exist is compatible with every schema. Say that it is new, in case
    // the name is mistyped.
    let is_new = match schemas.get(&args.subject, None).await {
        Err(error) if error.reason() == Some(&Reason::UnknownSchema) => true,
        found => found.map(|_| false)?,
    };
    let meant = subject_of(&args.subject);
    if is_new && schemas.get(&meant, None).await.is_ok() {
        let problem = format!("subject {:?} not found", args.subject);
        return Err(Failure::new(problem, format!("use the subject {meant}")));
    }
    let object = json!({ "subject": args.subject, "compatible": true, "new_subject": is_new });
    let line = match is_new {
        true => format!(
            "the schema is valid; {} has no version to compare with",
            args.subject
        ),
        false => format!("the schema is compatible with {}", args.subject),
    };
    report(&args.options, &object, &line)
}

async fn list(shows_deleted: bool, options: &Options) -> Result<(), Failure> {
    let all = options.connect().await?.schemas().list().await?;
    let mut out = table(&["SUBJECT", "COMPATIBILITY", "VERSION", "ID", "STATE"]);
    for SchemaSubject {
        name,
        compatibility,
        versions,
        ..
    } in all.subjects
    {
        let level = level_name(compatibility.or(all.compatibility).unwrap_or_default());
        for it in versions.iter().filter(|it| shows_deleted || !it.deleted) {
            match options.output {
                Format::Json => print_json(&json!({
                    "subject": name,
                    "compatibility": level,
                    "version": it.number,
                    "id": it.id,
                    "deleted": it.deleted,
                }))?,
                Format::Table => out.add_row([
                    name.clone(),
                    level.clone(),
                    it.number.to_string(),
                    it.id.to_string(),
                    if it.deleted { "deleted" } else { "active" }.into(),
                ]),
            }
        }
    }
    match options.output {
        Format::Json => Ok(()),
        Format::Table => print_table(&out),
    }
}

async fn show(args: Show) -> Result<(), Failure> {
    let schemas = args.options.connect().await?.schemas();
    let (id, number, schema) = match args.id {
        Some(id) => (id, None, schemas.by_id(id).await?),
        None => {
            let subject = args.subject.as_deref().unwrap_or_default();
            let (version, schema) = schemas.get(subject, args.number).await?;
            (version.id, Some(version.number), schema)
        }
    };
    if args.options.output == Format::Table {
        return schema.text.lines().try_for_each(|line| {
            // A comment may hold control characters, which must not reach the terminal.
            let cells = line
                .split('\t')
                .map(|it| printable(it.as_bytes(), usize::MAX));
            print_line(&Vec::from_iter(cells).join("\t"))
        });
    }
    let references = schema.references.iter();
    let references = references
        .map(|it| json!({ "name": it.name, "subject": it.subject, "version": it.version }));
    print_json(&json!({
        "subject": args.subject,
        "version": number,
        "id": id,
        "format": format_name(schema.format),
        "references": references.collect::<Value>(),
        "schema": schema.text,
    }))
}

async fn delete(args: Delete) -> Result<(), Failure> {
    let Delete {
        subject,
        number,
        permanent,
        options,
    } = args;
    let schemas = options.connect().await?.schemas();
    let mut deleted = schemas.delete(&subject, number).await;
    // The versions may be soft-deleted already. They can still be deleted permanently.
    let is_unknown = |error: &quorate_client::Error| error.reason() == Some(&Reason::UnknownSchema);
    if permanent && deleted.as_ref().err().is_none_or(is_unknown) {
        deleted = schemas.delete_permanently(&subject, number).await;
    }
    let versions = deleted?;
    let object = json!({ "subject": subject, "versions": versions, "permanent": permanent });
    report(
        &options,
        &object,
        &format!("deleted the versions {versions:?} of {subject}"),
    )
}

fn report(options: &Options, object: &Value, line: &str) -> Result<(), Failure> {
    match options.output {
        Format::Json => print_json(object),
        Format::Table => print_line(line),
    }
}

impl NewVersion {
    fn read(&self) -> Result<Schema, Failure> {
        let schema = read_file(
            &self.file,
            self.format,
            "add --format json, avro or protobuf",
        )?;
        Ok(self.reference.iter().fold(schema, |schema, it| {
            schema.reference(&it.name, &it.subject, it.version)
        }))
    }
}

/// The option that gives a queue a schema.
#[derive(clap::Args, Default, PartialEq)]
pub(crate) struct QueueSchema {
    /// Refuse bodies that do not match this .json, .avsc or .proto schema. It is registered as the
    /// next version of the subject QUEUE-value.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["schema_id", "schema_prefix"])]
    schema: Option<PathBuf>,
}

impl QueueSchema {
    /// Like [`Self::register`], but fails if the queue already exists with another schema.
    pub(crate) async fn register_for_new_queue(
        &self,
        client: &Client,
        queue: &str,
    ) -> Result<Option<u64>, Failure> {
        let Some(schema) = self.read()? else {
            return Ok(None);
        };
        if client.queues().partitions(queue).await.is_ok() {
            let words = |it: &Schema| String::from_iter(it.text.split_whitespace());
            let latest = client.schemas().get(&subject_of(queue), None).await;
            if !latest.is_ok_and(|(_, latest)| words(&latest) == words(&schema)) {
                return Err(Failure::new(
                    format!("queue {queue:?} exists, and does not have this schema"),
                    format!("run `quorate queue update {queue} --schema FILE`"),
                ));
            }
        }
        register_for(client, queue, &schema).await.map(Some)
    }

    /// Registers the schema, if one is given, and returns its id.
    pub(crate) async fn register(
        &self,
        client: &Client,
        queue: &str,
    ) -> Result<Option<u64>, Failure> {
        match self.read()? {
            Some(schema) => register_for(client, queue, &schema).await.map(Some),
            None => Ok(None),
        }
    }

    fn read(&self) -> Result<Option<Schema>, Failure> {
        let read = |file| read_file(file, None, "name the file .json, .avsc or .proto");
        self.schema.as_deref().map(read).transpose()
    }
}

async fn register_for(client: &Client, queue: &str, schema: &Schema) -> Result<u64, Failure> {
    let version = client
        .schemas()
        .register(&subject_of(queue), schema)
        .await?;
    let keywords = [
        "$schema",
        "$ref",
        "type",
        "properties",
        "required",
        "items",
        "enum",
    ];
    let has_keyword = |key: &String| keywords.contains(&key.as_str()) || key.ends_with("Of");
    if let Ok(Value::Object(fields)) = serde_json::from_str(&schema.text)
        && !fields.keys().any(has_keyword)
    {
        warn("the schema has no `type`, `properties` or `required`; is it a sample message?");
    }
    Ok(version.id.into())
}

fn subject_of(queue: &str) -> String {
    format!("{queue}-value")
}

/// Reads a schema file. `action` is the hint to show if its format cannot be determined.
fn read_file(file: &Path, format: Option<SchemaFormat>, action: &str) -> Result<Schema, Failure> {
    let path = file.display();
    let Some(format) = format.or_else(|| format_of(file)) else {
        let problem = format!("cannot tell the language of {path}");
        return Err(Failure::usage(problem, action));
    };
    // Read more than the schema size limit, because a byte order mark and the CR of CRLF line ends
    // do not count towards the limit.
    let limit = 4 * SCHEMA_BYTES_MAX as u64;
    let text = match file == Path::new("-") {
        true => text::read(std::io::stdin(), limit),
        false => File::open(file)
            .map_err(text::Error::Io)
            .and_then(|file| text::read(file, limit)),
    };
    let unreadable =
        |why| Failure::usage(format!("failed to read {path}: {why}"), "check the file");
    Ok(Schema::new(format, text.map_err(unreadable)?))
}

fn format_of(path: &Path) -> Option<SchemaFormat> {
    match path.extension()?.to_ascii_lowercase().to_str()? {
        "json" => Some(SchemaFormat::Json),
        "avsc" => Some(SchemaFormat::Avro),
        "proto" => Some(SchemaFormat::Protobuf),
        _ => None,
    }
}

pub(crate) fn format_name(format: SchemaFormat) -> String {
    format.name().to_lowercase()
}

pub(crate) fn level_name(level: Compatibility) -> String {
    level.name().to_lowercase().replace('_', "-")
}

pub(crate) fn parse_level(name: &str) -> Option<Compatibility> {
    Compatibility::from_name(&name.replace('-', "_"))
}

fn format_parser() -> impl TypedValueParser<Value = SchemaFormat> {
    let names = PossibleValuesParser::new(["json", "avro", "protobuf"]);
    names.try_map(|name| SchemaFormat::from_name(&name).ok_or("unknown format"))
}

fn level_parser() -> impl TypedValueParser<Value = Option<Compatibility>> {
    let names = [
        "none",
        "backward",
        "backward-transitive",
        "forward",
        "forward-transitive",
        "full",
        "full-transitive",
        "default",
    ];
    PossibleValuesParser::new(names).map(|name| parse_level(&name))
}

fn parse_reference(text: &str) -> Result<Reference, String> {
    let (name, target) = text
        .rsplit_once('=')
        .ok_or("expected NAME=SUBJECT or NAME=SUBJECT@VERSION")?;
    let numbered = target
        .rsplit_once('@')
        .and_then(|(subject, it)| Some((subject, it.parse().ok()?)));
    let (subject, version) = numbered.unwrap_or((target, 0));
    Ok(Reference {
        name: name.into(),
        subject: subject.into(),
        version,
    })
}
