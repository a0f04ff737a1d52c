//! Regular expressions, with an estimate of what each costs.
//!
//! Lookaheads need a backtracking engine. They cannot simply be refused, because Zod writes one for
//! an email address, and Pydantic for a decimal.

use std::collections::BTreeMap;
use std::sync::Arc;

use fancy_regex::{Expr, Regex, RegexBuilder};
use jsonschema::{Keyword, ValidationError};
use serde_json::Value;

use super::meter::{Metered, MeteredNode};
use crate::InvalidSchema;

/// The backtracking limit of the first attempt to match a pattern. If an attempt exceeds it, the
/// match is retried with the limits in [`MORE_BACKTRACKS`]. The regex engine does not report its
/// work, so the limit that was needed serves as the measure of cost.
pub(super) const FEW_BACKTRACKS: usize = 256;
const MORE_BACKTRACKS: [usize; 2] = [4096, 16_384];
pub(super) const PROGRAM_BYTES_MAX: usize = 16 << 20;
pub(super) const CACHE_BYTES_MAX: usize = 256 << 10;
const TEXT_BYTES_MAX: usize = 4096;
/// The limit on the total [`Size::weight`] of a schema's patterns, which bounds their memory.
const WEIGHT_MAX: usize = 100_000;
/// The base memory cost of every compiled pattern, in the units of `WEIGHT_MAX`.
const FIXED_WEIGHT: usize = 200;

/// The patterns of one schema, by their text.
#[derive(Debug, Default)]
pub(super) struct Patterns {
    compiled: BTreeMap<String, Arc<Pattern>>,
    weight: usize,
}

#[derive(Debug)]
pub(super) struct Pattern {
    text: String,
    positions: usize,
    quick: Regex,
    /// The same regex with successively higher backtracking limits. Empty if it never backtracks.
    thorough: Vec<Regex>,
    is_quadratic: bool,
}

impl Patterns {
    pub(super) fn add(&mut self, text: &str) -> Result<&Pattern, InvalidSchema> {
        if !self.compiled.contains_key(text) {
            let pattern = self
                .compile(text)
                .map_err(|problem| InvalidSchema::new(format!("{problem}: {text}")))?;
            self.compiled.insert(text.into(), Arc::new(pattern));
        }
        Ok(&self.compiled[text])
    }

    fn compile(&mut self, text: &str) -> Result<Pattern, &'static str> {
        let invalid = "this pattern is not a valid regular expression";
        let costly = "the schema's patterns are too large or repeat too much, with this one";
        (text.len() <= TEXT_BYTES_MAX).ok_or(costly)?;
        // JavaScript takes the hyphen in `[\w-.]` literally, unless the pattern has the flag `u`.
        let translated = jsonschema_regex::to_rust_regex(text)
            .map(String::from)
            .or_else(|()| {
                let escaped = text.replace(r"\w-", r"\w\-").replace(r"\d-", r"\d\-");
                jsonschema_regex::to_rust_regex(&escaped).map(String::from)
            })
            .map_err(|()| invalid)?;
        let size = Size::of(&Expr::parse_tree(&translated).map_err(|_| invalid)?.expr);
        // A backtracking regex may compile each of its parts separately, which takes more memory.
        let copies = if size.backtracks { 8 } else { 1 };
        self.weight += FIXED_WEIGHT + size.weight * copies;
        (self.weight <= WEIGHT_MAX).ok_or(costly)?;
        let build = |backtracks| {
            RegexBuilder::new(&translated)
                .backtrack_limit(backtracks)
                .delegate_size_limit(PROGRAM_BYTES_MAX)
                .delegate_dfa_size_limit(CACHE_BYTES_MAX)
                .build()
                .map_err(|_| invalid)
        };
        Ok(Pattern {
            text: text.into(),
            positions: size.positions,
            quick: build(FEW_BACKTRACKS)?,
            thorough: (MORE_BACKTRACKS.into_iter())
                .filter(|_| size.backtracks)
                .map(build)
                .collect::<Result<_, _>>()?,
            is_quadratic: size.is_quadratic,
        })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        256 * self.weight
    }

    pub(super) fn get(&self, text: &str) -> Option<&Arc<Pattern>> {
        self.compiled.get(text)
    }

    /// Builds a replacement for `jsonschema`'s `pattern` keyword that counts its work.
    pub(super) fn keyword<'a>(
        &self,
        text: &Value,
    ) -> Result<Box<dyn for<'i> Keyword<'i, Metered>>, ValidationError<'a>> {
        match text.as_str().and_then(|text| self.get(text)) {
            Some(pattern) => Ok(Box::new(PatternKeyword(Arc::clone(pattern)))),
            None => Err(ValidationError::schema("`pattern` must be a string")),
        }
    }
}

impl Pattern {
    /// Whether `text` matches, or `None` if finding out is too costly. `charge` deducts steps from
    /// the work budget, and returns false once that is spent.
    pub(super) fn is_match(
        &self,
        text: &str,
        mut charge: impl FnMut(usize) -> bool,
    ) -> Option<bool> {
        // Estimate the cost of one pass over the text. In the worst case the cost grows with the
        // pattern's size. Usually few automaton states are active at once, so the pattern's size is
        // given little weight.
        let scan = 1 + text.len() * (16 + self.positions.min(text.len())) / 128;
        if self.thorough.is_empty() {
            return charge(scan).then(|| self.quick.is_match(text).ok())?;
        }
        let per_backtrack = 1 + text.len() / 64;
        let scans = if self.is_quadratic { text.len() } else { 1 };
        std::iter::once((&self.quick, FEW_BACKTRACKS))
            .chain(self.thorough.iter().zip(MORE_BACKTRACKS))
            .take_while(|(_, backtracks)| {
                charge((scan.saturating_mul(scans)).saturating_add(backtracks * per_backtrack))
            })
            .find_map(|(regex, _)| regex.is_match(text).ok())
    }

    /// The steps to charge per byte of an object key if this pattern is in `patternProperties`.
    /// This is an estimate: `jsonschema` matches keys itself, so the real work cannot be metered.
    pub(super) fn steps_per_key_byte(&self) -> usize {
        1 + self.positions / 128 + if self.thorough.is_empty() { 0 } else { 16 }
    }
}

struct PatternKeyword(Arc<Pattern>);

impl<'i> Keyword<'i, Metered> for PatternKeyword {
    fn validate(&self, value: MeteredNode<'i>) -> Result<(), ValidationError<'i>> {
        self.is_valid(value).ok_or_else(|| {
            value.charge_error();
            ValidationError::custom(format!("the value does not match {:?}", self.0.text))
        })
    }

    fn is_valid(&self, value: MeteredNode<'i>) -> bool {
        let Some(text) = jsonschema::json::Node::as_string(&value) else {
            return true;
        };
        let found = self.0.is_match(&text, |steps| value.charge(steps));
        found.unwrap_or_else(|| value.charge(usize::MAX))
    }
}

/// The size of a pattern once its counted repetitions are expanded.
#[derive(Default)]
struct Size {
    /// The number of characters and classes.
    positions: usize,
    /// Like `positions`, but a Unicode class counts more, because its automaton is much larger.
    weight: usize,
    backtracks: bool,
    /// Whether the pattern can match a text of any length.
    is_unbounded: bool,
    /// Whether the pattern has a lookaround that can scan a text of any length.
    rescans: bool,
    /// Whether an unbounded lookaround is inside a repetition, so that matching takes quadratic
    /// time.
    is_quadratic: bool,
}

impl Size {
    fn of(expr: &Expr) -> Self {
        let mut size = Self::default();
        for child in expr.children_iter().map(Self::of) {
            size.positions += child.positions;
            size.weight += child.weight;
            size.backtracks |= child.backtracks;
            size.is_unbounded |= child.is_unbounded;
            size.rescans |= child.rescans;
            size.is_quadratic |= child.is_quadratic;
        }
        size.rescans |= size.is_unbounded && matches!(expr, Expr::LookAround(..));
        match expr {
            Expr::Repeat { lo, hi, .. } => {
                size.is_unbounded |= *hi == usize::MAX;
                size.is_quadratic |= size.rescans && *hi > 16;
                let count = if *hi == usize::MAX { *lo } else { *hi }.clamp(1, WEIGHT_MAX);
                size.positions = (size.positions.max(1) * count).min(WEIGHT_MAX);
                size.weight = (size.weight.max(1) * count).min(WEIGHT_MAX);
            }
            Expr::Delegate { inner, .. } => {
                size.positions = 1;
                let is_unicode = inner.contains("\\p") || inner.contains("\\P");
                size.weight = if is_unicode {
                    200
                } else {
                    2 + inner.len() / 16
                };
            }
            Expr::Any { .. } | Expr::Literal { .. } => {
                size.positions = 1;
                size.weight = 2;
            }
            Expr::Empty | Expr::Concat(_) | Expr::Alt(_) | Expr::Group(_) => {}
            Expr::Assertion(
                fancy_regex::Assertion::StartText | fancy_regex::Assertion::EndText,
            ) => {}
            _ => {
                size.backtracks = true;
                size.weight += 2;
            }
        }
        size
    }
}
