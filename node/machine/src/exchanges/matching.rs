//! Decides which bindings a message matches. Each binding is stored under a *lookup key* that is
//! derived from its binding key. Routing therefore reads only the bindings that may match.

use std::collections::{BTreeMap, BTreeSet};

use quorate_terms::routing::{DEATH_HEADER, Death, MORE_HEADERS_HEADER, unpack_headers};

use crate::command::{Binding, ExchangeKind, HeaderRule};
use crate::message::Message;

/// The maximum number of a pattern's leading words that go into its lookup key.
const PREFIX_WORDS: usize = 4;

/// The key under which a binding is stored for routing: its whole binding key, or a topic pattern's
/// leading words before the first wildcard. Empty for fanout and headers exchanges.
pub(crate) fn lookup_key(kind: ExchangeKind, key: &str) -> &str {
    match kind {
        ExchangeKind::Direct => key,
        ExchangeKind::Fanout | ExchangeKind::Headers => "",
        ExchangeKind::Topic => match key.split('.').position(|word| word == "*" || word == "#") {
            Some(words) => leading_words(key, words.min(PREFIX_WORDS)),
            None => key,
        },
    }
}

/// The keys under which to look up bindings, in order to find every binding that may match this
/// routing key.
pub(super) fn candidate_lookup_keys(kind: ExchangeKind, key: &str) -> Vec<&str> {
    if kind != ExchangeKind::Topic {
        return vec![lookup_key(kind, key)];
    }
    let mut all: Vec<&str> = (0..=PREFIX_WORDS)
        .map(|words| leading_words(key, words))
        .chain([key])
        .collect();
    all.dedup();
    all
}

fn leading_words(key: &str, words: usize) -> &str {
    let Some(last) = words.checked_sub(1) else {
        return "";
    };
    key.match_indices('.')
        .nth(last)
        .map_or(key, |(end, _)| &key[..end])
}

/// The headers of a message that bindings see, by name. Values that are too long to compare are
/// omitted.
#[derive(Default)]
pub(super) struct Headers<'m>(BTreeMap<&'m [u8], BTreeSet<&'m [u8]>>);

impl<'m> Headers<'m> {
    /// Collects a message's headers. `with_derived` adds two more kinds: headers packed into
    /// another header's value, and the headers that AMQP consumers see on a dead letter.
    pub(super) fn of(message: &'m Message, with_derived: bool) -> Self {
        let mut all = Self::default();
        for header in &message.headers {
            all.0
                .entry(header.name.as_bytes())
                .or_default()
                .insert(&header.value);
        }
        if with_derived {
            for (name, value) in message
                .values(MORE_HEADERS_HEADER)
                .flat_map(|packed| unpack_headers(packed))
            {
                all.0.entry(name).or_default().extend(value);
            }
            let history: Vec<_> = message
                .values(DEATH_HEADER)
                .filter_map(|value| Death::parse(value))
                .collect();
            for (name, value) in Death::summary(&history) {
                all.0.insert(name.as_bytes(), [value.as_bytes()].into());
            }
        }
        all
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn values(&self, name: &str) -> Option<&BTreeSet<&'m [u8]>> {
        self.0.get(name.as_bytes())
    }

    pub(super) fn value(&self, name: &str) -> Option<&'m [u8]> {
        self.values(name)?.first().copied()
    }
}

pub(super) fn matches(
    kind: ExchangeKind,
    binding: &Binding,
    key: &str,
    headers: &Headers<'_>,
) -> bool {
    let has = |rule: &HeaderRule| {
        let values = headers.0.get(rule.name.as_bytes());
        values.is_some_and(|all| {
            rule.value
                .as_ref()
                .is_none_or(|wanted| all.contains(wanted.as_bytes()))
        })
    };
    match kind {
        ExchangeKind::Direct => binding.key == key,
        ExchangeKind::Fanout => true,
        ExchangeKind::Topic => matches_topic(&binding.key, key),
        ExchangeKind::Headers if binding.match_any => binding.headers.iter().any(has),
        ExchangeKind::Headers => binding.headers.iter().all(has),
    }
}

/// Splits a key or pattern into its dot-separated words. An empty key has no words.
fn words(text: &str) -> impl Iterator<Item = &str> + Clone {
    text.split('.').skip(text.is_empty().into())
}

/// Whether a routing key matches a topic pattern. Backtracks only to the last `#`, so that no
/// pattern takes exponential time.
fn matches_topic(pattern: &str, key: &str) -> bool {
    let mut pattern = words(pattern);
    let mut key = words(key);
    let mut retry = None;
    loop {
        let wanted = pattern.next();
        if wanted == Some("#") {
            retry = Some((pattern.clone(), key.clone()));
            continue;
        }
        match (wanted, key.next(), &mut retry) {
            (_, None, _) => return wanted.is_none(),
            (Some(wanted), Some(word), _) if wanted == "*" || wanted == word => {}
            (.., None) => return false,
            (.., Some((after, rest))) => {
                rest.next();
                pattern = after.clone();
                key = rest.clone();
            }
        }
    }
}
