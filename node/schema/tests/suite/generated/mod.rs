//! Generated schemas, changes and data. A reader that is called compatible must accept whatever the
//! writer's schema does.
//!
//! In `node/schema`, `QUORATE_CASES=100000 cargo test --release generated` searches longer.

mod avro;
mod damaged;
mod json;
mod protobuf;

use std::hash::{DefaultHasher, Hash, Hasher};

/// A source of random choices for one location in a schema. A choice depends only on the seed and
/// the location, so changing a few choices leaves the rest of the schema as it was.
#[derive(Clone, Copy)]
struct Dice {
    place: u64,
    /// One choice in this many differs from the original schema's. 0 means that none does.
    change_rate: u64,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Dice {
    fn at(self, label: impl Hash) -> Self {
        Self {
            place: hash((self.place, label)),
            ..self
        }
    }

    fn below(self, label: impl Hash, bound: usize) -> usize {
        let place = self.at(label).place;
        let is_changed = hash((place, "change")).checked_rem(self.change_rate) == Some(0);
        (hash((place, is_changed)) % bound as u64) as usize
    }

    fn one_in(self, label: impl Hash, count: usize) -> bool {
        self.below(label, count) == 0
    }

    fn pick<T: Clone>(self, label: impl Hash, options: &[T]) -> T {
        options[self.below(label, options.len())].clone()
    }
}

/// For each seed, calls `check` with the random sources of an original and a changed schema, once
/// with each as the reader. `check` returns whether the schemas are compatible, or `None` if they
/// are identical. Fails unless compatible and incompatible pairs are both common.
fn for_each_change(mut check: impl FnMut(Dice, Dice) -> Option<bool>) {
    let cases = std::env::var("QUORATE_CASES").map_or(500, |cases| cases.parse().unwrap());
    let mut verdicts = [0, 0];
    for seed in 0..cases {
        let original = Dice {
            place: seed,
            change_rate: 0,
        };
        let changed = Dice {
            change_rate: 4 << (seed % 3),
            ..original
        };
        for verdict in [check(original, changed), check(changed, original)] {
            verdict.inspect(|it| verdicts[usize::from(*it)] += 1);
        }
    }
    println!("incompatible and compatible changes: {verdicts:?}");
    assert!(
        verdicts.iter().all(|count| *count > cases / 10),
        "{verdicts:?}"
    );
}
