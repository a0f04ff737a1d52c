//! The simulator's seeded random number generator (SplitMix64).
//!
//! Each component derives its own sequence from the seed and a name, so using an extra random
//! number in one component does not affect the others.

/// The output function of SplitMix64.
pub(crate) fn mix(state: u64) -> u64 {
    let z = (state ^ (state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// A deterministic random number generator.
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    /// Creates a generator for `seed`. Different `stream` names give independent sequences.
    pub fn new(seed: u64, stream: &str) -> Self {
        Rng(mix(seed ^ twox_hash::XxHash3_64::oneshot(stream.as_bytes())))
    }

    /// Derives an independent generator from this one.
    pub fn fork(&mut self) -> Self {
        Rng(self.next())
    }

    /// Returns 64 random bits.
    #[allow(clippy::should_implement_trait)] // it never ends, so it is no iterator
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        mix(self.0)
    }

    /// Returns a number in `0..end`. `end` must be at least 1.
    pub fn below(&mut self, end: u64) -> u64 {
        // Widening multiply: the bias is below 2^-32 for every range used here.
        ((u128::from(self.next()) * u128::from(end)) >> 64) as u64
    }

    /// Returns a number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// Returns true with probability `percent` / 100.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns true with probability `n` / 10,000.
    pub fn per_10_000(&mut self, n: u64) -> bool {
        self.below(10_000) < n
    }

    /// Returns a random element of `of`, which must not be empty.
    pub fn pick<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[self.below(of.len() as u64) as usize]
    }

    /// Returns a roughly log-uniform number between `low` and `high`. `low` must be at least 1.
    pub fn magnitude(&mut self, low: u64, high: u64) -> u64 {
        let mut top = low;
        let mut steps = 0;
        while top < high {
            top = top.saturating_mul(2);
            steps += 1;
        }
        let shift = self.below(steps + 1);
        let from = low << shift;
        self.between(from.min(high), (from * 2 - 1).min(high))
    }

    /// Shuffles `items` in place.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for i in (1..items.len()).rev() {
            items.swap(i, self.below(i as u64 + 1) as usize);
        }
    }

    /// Fills `bytes` with random data.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for part in bytes.chunks_mut(8) {
            part.copy_from_slice(&self.next().to_le_bytes()[..part.len()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Rng;

    #[test]
    fn random_numbers_are_determined_by_seed_and_stream_name() {
        let draw = |seed, stream| {
            let mut rng = Rng::new(seed, stream);
            std::array::from_fn::<u64, 8, _>(|_| rng.next())
        };
        assert_eq!(draw(1, "a"), draw(1, "a"));
        assert_ne!(draw(1, "a"), draw(2, "a"));
        assert_ne!(draw(1, "a"), draw(1, "b"));
    }

    #[test]
    fn random_values_stay_in_range_and_reach_the_bounds() {
        let mut rng = Rng::new(7, "ranges");
        let drawn: Vec<u64> = (0..1000).map(|_| rng.between(3, 6)).collect();
        assert_eq!(
            (drawn.iter().min(), drawn.iter().max()),
            (Some(&3), Some(&6))
        );
        let drawn: Vec<u64> = (0..1000).map(|_| rng.magnitude(1, 1000)).collect();
        assert!(drawn.iter().all(|n| (1..=1000).contains(n)));
        assert!(drawn.iter().any(|n| *n < 4) && drawn.iter().any(|n| *n > 500));
    }
}
