//! Fuzzes the parser of a node's configuration file.

#![no_main]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::LazyLock;

#[path = "../../../../node/cli/src/clock.rs"]
#[allow(dead_code, reason = "the command uses the rest")]
mod clock;
#[path = "../../../../node/cli/src/server/http.rs"]
#[allow(dead_code, reason = "the command uses the rest")]
mod http;
#[path = "../../../../node/cli/src/server/kafka.rs"]
#[allow(dead_code, reason = "the command uses the rest")]
mod kafka;
/// These modules are included by path, because the CLI is a binary and cannot be imported.
#[path = "../../../../node/cli/src/server/settings.rs"]
#[allow(dead_code, reason = "the command uses the rest")]
mod settings;
#[path = "../../../../node/cli/src/server/sharding.rs"]
#[allow(dead_code, reason = "the command uses the rest")]
mod sharding;
#[path = "../../../../node/cli/src/units.rs"]
#[allow(dead_code, reason = "the command uses the rest")]
mod units;

static FILE: LazyLock<PathBuf> = LazyLock::new(|| {
    std::env::temp_dir().join(format!("quorate-fuzz-{}.toml", std::process::id()))
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    std::fs::write(&*FILE, data).expect("a temporary file");
    if let Ok(settings) = settings::Settings::gather(BTreeMap::new(), Some(&*FILE)) {
        let _ = settings.config();
        // The printed settings must parse again, and be equally valid.
        std::fs::write(&*FILE, settings.print()).expect("a temporary file");
        let again =
            settings::Settings::gather(BTreeMap::new(), Some(&*FILE)).expect("it was printed");
        assert_eq!(again.config().is_ok(), settings.config().is_ok());
    }
});
