//! Parses a schema with `apache-avro`, and resolves its names.

use std::collections::{BTreeMap, BTreeSet};

use apache_avro::schema::{
    self as library, DecimalSchema, InnerDecimalSchema, RecordField, UuidSchema,
};
use serde_json::{Map, Value, json};

use super::normalize::{elements_mut, normalize};
use super::{Field, Kind, Name, Schema, Type, TypeId, defaults};
use crate::InvalidSchema;
use crate::text::{Import, parse_json};

/// The name of a synthetic record that wraps a schema and its references, so that they are parsed
/// together.
const WRAPPER: &str = "QuorateSchemaWithReferences";
const HIDDEN_ALIASES: &str = "quorate.aliases";
const HIDDEN_DEFAULT: &str = "quorate.default";

/// Parses an Avro schema. Returns its canonical text and the parsed schema.
pub(crate) fn parse(text: &str, imports: &[Import<'_>]) -> Result<(String, Schema), InvalidSchema> {
    let mut parts = Vec::new();
    let mut seen = BTreeSet::new();
    // One schema can be referenced under several names, but must be defined only once.
    for import in imports.iter().filter(|import| seen.insert(&import.text)) {
        parts.push(
            parse_and_normalize(&import.text).map_err(|error| error.in_reference(import.name))?,
        );
    }
    let root = parse_and_normalize(text)?;
    let canonical = root.to_string();
    parts.push(root);

    // Wrap the references and the schema as fields of one record, so that they are parsed in order.
    // `apache-avro`'s own function for several schemas parses them in hash order, and rejects
    // unions.
    let fields = parts.into_iter().enumerate().map(|(index, mut part)| {
        hide_costly_attributes(&mut part);
        json!({ "name": format!("part{index}"), "type": part })
    });
    let wrapper = json!({ "type": "record", "name": WRAPPER, "fields": Vec::from_iter(fields) });
    let parsed = library::Schema::parse(wrapper).map_err(InvalidSchema::new)?;

    let mut resolver = Resolver::default();
    let mut root = 0;
    if let library::Schema::Record(wrapper) = &parsed {
        for part in &wrapper.fields {
            root = resolver.add(&part.schema)?;
        }
    }
    let schema = Schema {
        types: resolver.types,
        root,
    };
    defaults::check(&schema)?;
    Ok((canonical, schema))
}

fn parse_and_normalize(text: &str) -> Result<Value, InvalidSchema> {
    let mut schema = parse_json(text)?;
    normalize(&mut schema, "")?;
    Ok(schema)
}

/// Renames aliases and defaults to custom attributes, so that `apache-avro` ignores them. Otherwise
/// the library would copy a whole type for each alias, and expand nested defaults in exponential
/// time.
fn hide_costly_attributes(schema: &mut Value) {
    let object = match schema {
        Value::Array(branches) => return branches.iter_mut().for_each(hide_costly_attributes),
        Value::Object(object) => object,
        _ => return,
    };
    rename(object, "aliases", HIDDEN_ALIASES);
    // Drop logical types, except on the types that can be decimals: `apache-avro` would copy the
    // annotated type at every level of nesting.
    let annotated = object.get("type").and_then(Value::as_str);
    if !matches!(annotated, Some("bytes" | "fixed")) {
        object.remove("logicalType");
    }
    for field in elements_mut(object, "fields").filter_map(Value::as_object_mut) {
        rename(field, "default", HIDDEN_DEFAULT);
        field.get_mut("type").map(hide_costly_attributes);
    }
    for key in ["type", "items", "values"] {
        object.get_mut(key).map(hide_costly_attributes);
    }
}

fn rename(object: &mut Map<String, Value>, from: &str, to: &str) {
    match object.remove(from) {
        Some(value) => object.insert(to.into(), value),
        None => object.remove(to),
    };
}

#[derive(Default)]
struct Resolver {
    types: Vec<Type>,
    named: BTreeMap<String, TypeId>,
}

impl Resolver {
    fn add(&mut self, schema: &library::Schema) -> Result<TypeId, InvalidSchema> {
        if let library::Schema::Ref { name } = schema {
            let found = self.named.get(&name.fullname(None)).copied();
            return found.ok_or_else(|| InvalidSchema::new(format!("unknown type: {name}")));
        }
        let id = self.types.len();
        let name = name_of(schema)?;
        if let Some(Name { full, .. }) = &name
            && self.named.insert(full.clone(), id).is_some()
        {
            return Err(InvalidSchema::new(format!("{full} is defined twice")));
        }
        let decimal = match schema {
            library::Schema::Decimal(decimal) => Some((decimal.precision.get(), decimal.scale)),
            _ => None,
        };
        // Add the type with a placeholder kind before resolving its contents, because a record's
        // fields may refer to the record itself.
        self.types.push(Type {
            kind: Kind::Null,
            name,
            decimal,
        });
        self.types[id].kind = self.resolve_kind(schema)?;
        Ok(id)
    }

    fn resolve_kind(&mut self, schema: &library::Schema) -> Result<Kind, InvalidSchema> {
        use library::Schema as S;
        Ok(match schema {
            S::Null => Kind::Null,
            S::Boolean => Kind::Boolean,
            S::Int => Kind::Int,
            S::Long => Kind::Long,
            S::Float => Kind::Float,
            S::Double => Kind::Double,
            S::String => Kind::String,
            S::Bytes
            | S::BigDecimal
            | S::Uuid(UuidSchema::Bytes)
            | S::Decimal(DecimalSchema {
                inner: InnerDecimalSchema::Bytes,
                ..
            }) => Kind::Bytes,
            S::Fixed(fixed)
            | S::Duration(fixed)
            | S::Uuid(UuidSchema::Fixed(fixed))
            | S::Decimal(DecimalSchema {
                inner: InnerDecimalSchema::Fixed(fixed),
                ..
            }) => Kind::Fixed(fixed.size),
            S::Array(array) => Kind::Array(self.add(&array.items)?),
            S::Map(map) => Kind::Map(self.add(&map.types)?),
            S::Union(union) => {
                let branches = union.variants().iter().map(|branch| self.add(branch));
                Kind::Union(branches.collect::<Result<_, _>>()?)
            }
            S::Record(record) => {
                let fields = record.fields.iter().map(|field| self.resolve_field(field));
                Kind::Record(fields.collect::<Result<_, _>>()?)
            }
            S::Enum(of) => Kind::Enum {
                symbols: of.symbols.clone(),
                has_default: of.default.is_some(),
            },
            // The remaining variants are logical types that were removed before parsing.
            other => return Err(InvalidSchema::new(format!("unsupported type: {other}"))),
        })
    }

    fn resolve_field(&mut self, field: &RecordField) -> Result<Field, InvalidSchema> {
        Ok(Field {
            name: field.name.clone(),
            aliases: field.aliases.clone(),
            of: self.add(&field.schema)?,
            default: field.custom_attributes.get(HIDDEN_DEFAULT).cloned(),
        })
    }
}

fn name_of(schema: &library::Schema) -> Result<Option<Name>, InvalidSchema> {
    let Some(name) = schema.name() else {
        return Ok(None);
    };
    let aliases = schema
        .custom_attributes()
        .and_then(|attributes| attributes.get(HIDDEN_ALIASES))
        .map_or(Ok(Vec::new()), |aliases| {
            serde_json::from_value::<Vec<String>>(aliases.clone())
        })
        .map_err(|_| InvalidSchema::new(format!("the aliases of {name} must be strings")))?;
    let aliases = aliases
        .iter()
        .map(|alias| alias.trim_start_matches('.').to_owned());
    Ok(Some(Name {
        full: name.fullname(None),
        aliases: aliases.collect(),
    }))
}
