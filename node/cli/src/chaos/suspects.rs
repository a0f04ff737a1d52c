//! Chooses the few messages whose history the report of a failed trial shows.

use std::collections::{BTreeMap, BTreeSet};

use super::timeline::{Content, Kind, Place, Reason, Timeline};

const REPEATED_MAX: usize = 4;
/// How many messages the report shows that a fault targeted, but that were not redelivered or
/// duplicated. It shows more if that is needed to reach `REPEATED_MAX` messages in total.
const OTHERS_MAX: usize = 2;

/// Chooses the messages that the report follows. Redelivered and duplicated messages come first.
/// Among those, messages mentioned in the check's `output` are preferred.
pub(super) fn choose<'a>(
    timeline: &Timeline,
    affected: &BTreeMap<&'a Place, Reason>,
    output: &str,
) -> Vec<&'a Place> {
    let output_words: BTreeSet<&str> = split_words(output).collect();
    let mentioned = |place: &Place| -> BTreeSet<&str> {
        let Some(Content { id, key, body, .. }) = timeline.contents.get(place) else {
            return BTreeSet::new();
        };
        [id, key, body]
            .into_iter()
            .flat_map(|text| split_words(text))
            .filter(|word| output_words.contains(word))
            .collect()
    };
    // Rank messages by the rarest word that they share with the check's output. An order number
    // identifies a message better than a field name does.
    let mut counts = BTreeMap::<&str, usize>::new();
    for word in affected.keys().flat_map(|place| mentioned(place)) {
        *counts.entry(word).or_default() += 1;
    }
    let rarity = |place| {
        mentioned(place)
            .iter()
            .map(|word| counts[word])
            .min()
            .unwrap_or(usize::MAX)
    };
    let mut all = Vec::from_iter(affected.keys().copied());
    all.sort_by_cached_key(|place| (rarity(place), affected[place]));

    let again = timeline
        .events
        .iter()
        .filter(|event| event.kind == Kind::Redelivered);
    let redelivered: BTreeSet<&Place> = again.flat_map(|event| &event.messages).collect();
    let (repeated, others): (Vec<_>, Vec<_>) = all
        .into_iter()
        .partition(|place| affected[place] != Reason::Hit || redelivered.contains(place));
    let others_max = OTHERS_MAX.max(REPEATED_MAX.saturating_sub(repeated.len()));
    repeated
        .into_iter()
        .take(REPEATED_MAX)
        .chain(others.into_iter().take(others_max))
        .collect()
}

fn split_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && !"-_".contains(it))
        .filter(|word| !word.is_empty())
}
