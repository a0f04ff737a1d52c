//! Sets up server logging: levels, format and output.

use quorate_node::config::Invalid;
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, Registry, fmt, reload};

use super::recent::Lines;

/// Log levels for noisy libraries. Their messages below `error` help only their own developers. h2
/// also warns about individual frames, so any client could flood the log.
const LIBRARIES: &str = "openraft=error,h2=error";
/// Log targets from earlier releases that settings may still name, each with its current path.
const MOVED_MODULES: [(&str, &str); 5] = [
    ("quorate_node::service", "quorate_service"),
    ("quorate_node::cluster", "quorate_service::cluster"),
    ("quorate_node::shards", "quorate_service::shards"),
    ("quorate_node::edge", "quorate_net"),
    ("quorate_node::edge::grpc", "quorate_grpc"),
];
/// The submodules in which a child of one of the `MOVED_MODULES` may now be. A log level that is
/// set for the child's old path is applied under each of these submodules.
const SERVICE_GROUPS: [&str; 6] = [
    "",
    "::access",
    "::admin",
    "::budgets",
    "::messages",
    "::partitions",
];

/// What is logged, and how.
#[derive(Debug)]
pub struct Log {
    /// The default and per-module levels.
    pub levels: Targets,
    /// Whether to log one JSON object per line instead of text.
    pub is_json: bool,
}

/// Changes the levels while the server runs.
pub(super) struct Levels(reload::Handle<Targets, Registry>);

impl Levels {
    /// Replaces the active levels.
    pub(super) fn set(&self, levels: Targets) {
        let _ = self.0.reload(levels); // fails only if no subscriber is installed
    }
}

/// Parses the `log` setting. `RUST_LOG` overrides it, as in other programs.
pub(super) fn resolve_levels(text: &str) -> Result<Targets, Invalid> {
    let wrong = |text: &str, why: &str| Invalid {
        key: "log",
        problem: format!("{text:?}: {why}"),
    };
    if let Some(text) = env_levels() {
        return parse(&text).map_err(|e| wrong(&text, &format!("invalid RUST_LOG: {e}")));
    }
    // Reject an invalid level. The parser would treat it as a module name, and turn off logging for
    // all other modules.
    let is_level = |part: &str| part.contains('=') || part.trim().parse::<LevelFilter>().is_ok();
    if let Some(part) = text.split(',').find(|part| !is_level(part)) {
        return Err(wrong(
            part,
            "is not one of error, warn, info, debug, trace, off",
        ));
    }
    parse(&format!("{LIBRARIES},{text}")).map_err(|e| wrong(text, &e.to_string()))
}

fn parse(levels: &str) -> Result<Targets, ParseError> {
    // An empty part would be taken for the level `error`.
    levels
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join(",")
        .parse()
        .map(with_moved_modules)
}

/// Some modules have moved from `quorate_node` to other crates. Applies the log levels set for
/// their old paths, or for `quorate_node`, to their new paths.
fn with_moved_modules(given: Targets) -> Targets {
    let mut all = given.clone();
    for (old, new) in MOVED_MODULES {
        // `given` lists the most specific target first.
        let level_of = |path: &str| given.iter().find(|(target, _)| path.starts_with(target));
        let own = level_of(new).filter(|(target, _)| !old.starts_with(target));
        let level = own.or_else(|| level_of(old)).map(|(_, level)| level);
        let level = level.or_else(|| given.default_level());
        all = all.with_target(new, level.unwrap_or(LevelFilter::OFF));
        for (target, level) in &given {
            if let Some(rest) = target.strip_prefix(old).filter(|rest| !rest.is_empty()) {
                let groups = SERVICE_GROUPS.map(|group| (format!("{new}{group}{rest}"), level));
                all = all.with_targets(groups);
            }
        }
    }
    all
}

/// The value of `RUST_LOG`, unless it is unset or empty.
pub(super) fn env_levels() -> Option<String> {
    std::env::var("RUST_LOG")
        .ok()
        .filter(|levels| !levels.is_empty())
}

/// Whether the setting `log-format` asks for JSON.
pub(super) fn is_json(text: &str) -> Result<bool, Invalid> {
    match text {
        "text" => Ok(false),
        "json" => Ok(true),
        other => Err(Invalid {
            key: "log-format",
            problem: format!("{other:?} is neither text nor json"),
        }),
    }
}

/// Logs to standard error, and keeps the latest lines for debug bundles.
pub(super) fn init_stderr_logging(log: Log) -> Levels {
    let (levels, handle) = reload::Layer::new(log.levels);
    let lines = fmt::layer().with_writer(std::io::stderr);
    let lines = match log.is_json {
        true => lines.json().flatten_event(true).boxed(),
        false => lines
            .with_ansi(crate::output::terminal::is_stderr_coloured())
            .boxed(),
    };
    // Keep only `info` and above for debug bundles: at lower levels, libraries log what they send,
    // including credentials.
    let recent = fmt::layer()
        .with_ansi(false)
        .with_writer((|| Lines).with_max_level(tracing::Level::INFO));
    // Ignore the error of a second call in one process, which changes nothing.
    let _ = tracing_subscriber::registry()
        .with(levels)
        .with(recent)
        .with(lines)
        .try_init();
    Levels(handle)
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn last_log_level_given_for_a_module_wins() {
        let levels = parse("openraft=error,h2=error,info, openraft=warn,").expect("levels");
        assert!(levels.would_enable("quorate_raft", &Level::INFO));
        assert!(levels.would_enable("openraft::core", &Level::WARN));
        assert!(!levels.would_enable("h2::frame", &Level::WARN));
        assert!(parse("h2=loud").is_err());
    }

    #[test]
    fn levels_for_the_former_modules_of_the_node_still_apply() {
        for (setting, target, is_enabled) in [
            ("quorate_node=debug", "quorate_grpc::producer", true),
            ("quorate_node=debug", "quorate_raft", false),
            (
                "quorate_node::cluster=debug",
                "quorate_service::cluster::join",
                true,
            ),
            (
                "quorate_node::cluster=debug",
                "quorate_service::shards",
                false,
            ),
            (
                "quorate_node::service::consume=debug",
                "quorate_service::messages::consume",
                true,
            ),
            (
                "quorate_node::edge=off,quorate_node=debug",
                "quorate_net",
                false,
            ),
            ("quorate_net=off,quorate_node=debug", "quorate_net", false),
            (
                "debug,quorate_node::service=off",
                "quorate_service::cluster",
                true,
            ),
            (
                "quorate_node::service=debug",
                "quorate_service::shards",
                false,
            ),
            ("quorate=debug,quorate_node=off", "quorate_net", false),
            ("debug,quorate_node=off", "quorate_raft", true),
        ] {
            let levels = parse(setting).expect(setting);
            assert_eq!(
                levels.would_enable(target, &tracing::Level::DEBUG),
                is_enabled,
                "{setting}"
            );
        }
    }
}
