//! Identifies this build: version, commit, data formats and optimisation.

use std::sync::LazyLock;

use crate::output::warn;

pub(super) const COMMIT: &str = env!("QUORATE_BUILD_COMMIT");

/// What `--version` prints after the program's name.
pub(super) static VERSION: LazyLock<String> = LazyLock::new(|| {
    #[cfg(feature = "node")]
    let formats = format!("formats {}", quorate_machine::Versions::OWN.range());
    #[cfg(not(feature = "node"))]
    let formats = "client only";
    format!("{} (commit {COMMIT}, {formats})", env!("CARGO_PKG_VERSION"))
});

pub(super) fn warn_if_unoptimised() {
    if env!("QUORATE_BUILD_OPT_LEVEL") == "0" {
        warn(
            "this build is not optimised; to measure speed, use `cargo run --release` or target/release/quorate",
        );
    }
}
