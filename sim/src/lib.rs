//! Deterministic simulation of Quorate. Real nodes and clients run in one thread, and a seed
//! controls their network, disks and clocks.
//!
//! To test your own application, build a [`Simulation`] and run it over many seeds with
//! [`explore()`].

#[cfg(not(tokio_unstable))]
compile_error!(
    "quorate-sim needs `--cfg tokio_unstable`, which .cargo/config.toml sets: a RUSTFLAGS variable overrides it"
);

mod check;
mod cli;
#[doc(hidden)]
pub mod disk;
mod drills;
#[doc(hidden)]
pub mod faults;
pub mod history;
pub mod interpose;
mod operator;
mod plan;
mod probe;
mod run;
mod seed;
mod shrink;
mod simulation;
mod summary;
mod trace;
mod violation;
mod workload;
mod world;

pub use cli::main as cli;
pub use plan::Kind;
pub use run::{Finished, RunOptions, run};
pub use seed::Rng;
pub use simulation::{Context, Explorer, Failure, Simulation, explore};
pub use summary::{Counts, Figures, Summary, Verdict};
pub use violation::{Sort, Violation};
#[doc(hidden)]
pub use workload::trial;

/// Creates a temporary directory for a simulation's disks, in memory if possible. Dropping it
/// removes the directory.
fn scratch() -> std::io::Result<tempfile::TempDir> {
    let memory = std::path::Path::new("/dev/shm");
    let mut builder = tempfile::Builder::new();
    builder.prefix("quorate-sim-");
    if memory.is_dir() {
        builder.tempdir_in(memory)
    } else {
        builder.tempdir()
    }
}
