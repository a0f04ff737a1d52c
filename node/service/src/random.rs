//! Random id generation, behind a trait so that the simulator can make it deterministic.

/// Generates ids that must be unique.
pub trait Random: Send + Sync + 'static {
    /// Sixteen random bytes.
    fn id(&self) -> [u8; 16];
}

/// The system's randomness.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemRandom;

impl Random for SystemRandom {
    #[allow(clippy::disallowed_methods)] // the only source of system randomness
    fn id(&self) -> [u8; 16] {
        rand::random()
    }
}
