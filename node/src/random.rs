//! Random id generation, behind a trait so that the simulator can make it deterministic.

/// Draws the ids that must not repeat.
pub trait Random: Send + Sync + 'static {
    /// Sixteen random bytes.
    fn id(&self) -> [u8; 16];
}

/// The system's randomness.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemRandom;

impl Random for SystemRandom {
    #[allow(clippy::disallowed_methods)] // the one place
    fn id(&self) -> [u8; 16] {
        rand::random()
    }
}
