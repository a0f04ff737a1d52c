//! Gives diagnostic reports access to the host process's settings and log.

/// What only the program around a node knows. None of it is secret.
pub trait Process: Send + Sync {
    /// The settings that it was started with.
    fn settings(&self) -> String;
    /// The last lines of its log.
    fn log(&self) -> String;
}
