//! Gives diagnostic reports access to the host process's settings and log.

/// Information that only the host process has. None of it is secret.
pub trait Process: Send + Sync {
    /// The settings that the process was started with.
    fn settings(&self) -> String;
    /// The last lines of the process's log.
    fn log(&self) -> String;
}
