//! Checks that a reader's Avro schema can read every value of a writer's, by the specification's
//! rules of schema resolution.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

use super::{Field, Kind, Name, Schema, Type, TypeId};
use crate::Incompatible;
use crate::proofs::Proofs;

pub(crate) fn can_read(reader: &Schema, writer: &Schema) -> Result<(), Incompatible> {
    let mut checker = Checker {
        reader,
        writer,
        proofs: Proofs::default(),
    };
    let verdict = checker.check(reader.root, writer.root);
    checker.proofs.conclude(verdict)
}

struct Checker<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    proofs: Proofs<(TypeId, TypeId)>,
}

impl Checker<'_> {
    fn check(&mut self, reader: TypeId, writer: TypeId) -> Result<(), Incompatible> {
        let Some(attempt) = self.proofs.begin((reader, writer))? else {
            return Ok(());
        };
        let verdict = self.compare(reader, writer);
        self.proofs.end(attempt, verdict)
    }

    fn compare(&mut self, reader_id: TypeId, writer_id: TypeId) -> Result<(), Incompatible> {
        let reader = &self.reader.types[reader_id];
        let writer = &self.writer.types[writer_id];
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => branches
                .iter()
                .try_for_each(|branch| self.check(reader_id, *branch)),
            (Kind::Union(branches), _) => self.check_union(branches, writer_id),
            _ if !self.kinds_and_names_match(reader, writer)? => Err(Incompatible::new(format!(
                "the reader's {} cannot read the writer's {}",
                reader.describe(),
                writer.describe()
            ))),
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                self.check(*reader, *writer)
                    .map_err(|error| error.within('*'))
            }
            (Kind::Record(reader), Kind::Record(writer)) => self.check_fields(reader, writer),
            (
                Kind::Enum {
                    symbols: known,
                    has_default: false,
                },
                Kind::Enum { symbols, .. },
            ) => self.check_symbols(known, symbols),
            (Kind::Fixed(reader), Kind::Fixed(writer)) if reader != writer => {
                Err(Incompatible::new(format!(
                    "the reader expects {reader} bytes, and the writer writes {writer}"
                )))
            }
            _ => match reader.decimal.zip(writer.decimal) {
                Some((reader, writer)) if reader != writer => Err(Incompatible::new(format!(
                    "the decimal's precision and scale are {reader:?} in the reader, and \
                     {writer:?} in the writer"
                ))),
                _ => Ok(()),
            },
        }
    }

    /// Whether two types are of the same or a promotable kind, and have matching names.
    fn kinds_and_names_match(
        &mut self,
        reader: &Type,
        writer: &Type,
    ) -> Result<bool, Incompatible> {
        let aliases = reader.name.as_ref().map_or(0, |name| name.aliases.len());
        self.proofs.charge(1 + aliases)?;
        Ok(match (&reader.kind, &writer.kind) {
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::Bytes, Kind::String)
            | (Kind::String, Kind::Bytes) => true,
            (one, other) => {
                let names = reader.name.as_ref().zip(writer.name.as_ref());
                std::mem::discriminant(one) == std::mem::discriminant(other)
                    && names.is_none_or(|(reader, writer)| names_match(reader, writer))
            }
        })
    }

    fn check_union(&mut self, branches: &[TypeId], writer_id: TypeId) -> Result<(), Incompatible> {
        let writer = &self.writer.types[writer_id];
        let mut matching = Vec::new();
        for branch in branches {
            if self.kinds_and_names_match(&self.reader.types[*branch], writer)? {
                matching.push(*branch);
            }
        }
        // Pick the union branch as Avro libraries do: the one with the writer's full type name, or
        // else the first that matches.
        let full_name = |of: &Type| of.name.as_ref().map(|name| name.full.clone());
        let exact =
            (matching.iter()).find(|it| full_name(&self.reader.types[**it]) == full_name(writer));
        match exact.or_else(|| matching.first()) {
            Some(branch) => self.check(*branch, writer_id),
            None => Err(Incompatible::new(format!(
                "the reader's union has no branch for the writer's {}",
                writer.describe()
            ))),
        }
    }

    fn check_fields(&mut self, reader: &[Field], writer: &[Field]) -> Result<(), Incompatible> {
        self.proofs.charge(writer.len())?;
        let written: BTreeMap<_, _> = writer.iter().map(|it| (&it.name, it.of)).collect();
        let kept = BTreeSet::from_iter(reader.iter().map(|it| &it.name));
        for field in reader {
            self.proofs.charge(1 + field.aliases.len())?;
            // Ignore an alias that is also the name of another field in the reader. The writer's
            // value goes to that other field.
            let aliases = field.aliases.iter().filter(|it| !kept.contains(it));
            let mut names = once(&field.name).chain(aliases);
            let verdict = match names.find_map(|name| written.get(name)) {
                Some(written) => self.check(field.of, *written),
                None if field.default.is_some() => Ok(()),
                None => Err(Incompatible::new(
                    "the writer lacks this field, and the reader has no default for it",
                )),
            };
            verdict.map_err(|error| error.within(&field.name))?;
        }
        Ok(())
    }

    fn check_symbols(&mut self, known: &[String], written: &[String]) -> Result<(), Incompatible> {
        self.proofs.charge(known.len() + written.len())?;
        let known = BTreeSet::from_iter(known);
        match written.iter().find(|symbol| !known.contains(symbol)) {
            Some(symbol) => Err(Incompatible::new(format!(
                "the reader's enum has neither the symbol {symbol} nor a default"
            ))),
            None => Ok(()),
        }
    }
}

fn names_match(reader: &Name, writer: &Name) -> bool {
    reader.unqualified() == writer.unqualified() || reader.aliases.contains(&writer.full)
}
