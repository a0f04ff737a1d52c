//! A random number generator whose next value can be read in advance. The simulator uses it to
//! predict and record the random name that the client library will give a producer session.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_client::Random;

use crate::seed::Rng;

/// A client's random source, with lookahead.
#[derive(Clone)]
pub(crate) struct PeekableRandom(Arc<Mutex<State>>);

struct State {
    rng: Rng,
    next: Vec<u8>,
}

impl PeekableRandom {
    pub(crate) fn new(rng: Rng) -> Self {
        PeekableRandom(Arc::new(Mutex::new(State {
            rng,
            next: Vec::new(),
        })))
    }

    /// Predicts the name that the client will choose for its next producer session.
    pub(crate) fn predict_session_name(&self) -> String {
        let mut state = self.0.lock();
        let mut bytes = [0; 16];
        state.rng.fill(&mut bytes);
        state.next = bytes.to_vec();
        format!("{:032x}", u128::from_be_bytes(reverse_each_word(bytes)))
    }
}

/// Reorders random bytes as the client does when it names a session. The client reads two
/// little-endian words, and formats them one after the other.
fn reverse_each_word(mut bytes: [u8; 16]) -> [u8; 16] {
    bytes[..8].reverse();
    bytes[8..].reverse();
    bytes
}

impl Random for PeekableRandom {
    fn fill(&self, bytes: &mut [u8]) {
        let mut state = self.0.lock();
        let known = state.next.len().min(bytes.len());
        let (told, rest) = bytes.split_at_mut(known);
        told.copy_from_slice(&state.next[..known]);
        state.next.drain(..known);
        state.rng.fill(rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn predicting_a_session_name_does_not_consume_random_numbers() {
        let random = PeekableRandom::new(Rng::new(1, "client"));
        for _ in 0..10 {
            let told = random.predict_session_name();
            assert_eq!(
                told,
                format!("{:016x}{:016x}", random.next_u64(), random.next_u64())
            );
            random.next_u64();
        }
    }
}
