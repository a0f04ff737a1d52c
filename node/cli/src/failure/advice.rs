//! Adapts error hints to the command line: maps the API field that the cluster rejected to the
//! option the user typed.

use clap::ArgMatches;
use quorate_client::Details;
use quorate_terms::partitions::split;

use super::differs;
use crate::Failure;
use crate::help;
use crate::output::terminal::quoted;
use crate::partition::namespace_text;

/// Settings that cannot be changed after a queue or subscription is created.
const IMMUTABLE_SETTINGS: [&str; 2] = ["order", "retain.latest_per_key"];

/// The parsed command line.
pub(crate) struct Invocation<'a> {
    /// The subcommand's path, such as `["queue", "create"]`.
    subcommand: Vec<&'a str>,
    /// The innermost subcommand's arguments.
    pub(crate) given: &'a ArgMatches,
}

impl<'a> Invocation<'a> {
    pub(crate) fn new(matches: &'a ArgMatches) -> Self {
        let mut subcommand = Vec::new();
        let mut given = matches;
        while let Some((word, below)) = given.subcommand() {
            subcommand.push(word);
            given = below;
        }
        Self { subcommand, given }
    }

    /// The subcommand's queue argument, if it has one.
    pub(crate) fn queue(&self) -> Option<&'a str> {
        self.given
            .try_get_one::<String>("queue")
            .ok()
            .flatten()
            .map(String::as_str)
    }

    /// The option or argument behind an API field: `--lease` for `lease_ms`, `NAME` for `name`.
    fn option_for(&self, field: &str) -> Option<String> {
        let command = help::command();
        let subcommand = self
            .subcommand
            .iter()
            .try_fold(&command, |command, word| command.find_subcommand(word))?;
        // Both `--at` and `--delay` can set the delivery time.
        let is_time = |id: &str| field == "deliver_at_ms" && ["at", "delay"].contains(&id);
        let named = |id: &str| field.starts_with(id) || id.starts_with(field) || is_time(id);
        let typed = self
            .given
            .ids()
            .map(clap::Id::as_str)
            .filter(|id| named(id));
        let arg = typed
            .filter_map(|id| subcommand.get_arguments().find(|arg| arg.get_id() == id))
            .next()?;
        match arg.get_long() {
            Some(long) => Some(format!("--{long}")),
            None => Some(arg.get_id().as_str().to_uppercase()),
        }
    }
}

/// Rewrites the failure's hint in terms of commands and options.
pub(crate) fn adapt_hint(mut failure: Failure, typed: &Invocation<'_>) -> Failure {
    let hidden = failure
        .details
        .get("namespace")
        .filter(|name| split(name).1.is_some());
    if let Some(name) = hidden {
        let shown = namespace_text(name);
        failure.what = failure
            .what
            .replace(&format!("{name:?}"), name)
            .replace(name, &shown);
    }
    let has_partitions = typed.subcommand.first() != Some(&"namespace")
        && typed
            .given
            .try_get_one::<u32>("partitions")
            .is_ok_and(|count| count.is_some());
    let action = match failure.reason.as_deref() {
        // These fields are settings of the queue, not options of this subcommand.
        Some("INVALID") if typed.subcommand == ["trace"] && failure.details.get("field") == Some("trace_bytes") => {
            typed.queue().map(quoted).map(|queue| format!("enable tracing: `quorate queue update {queue} --trace 64MiB`"))
        }
        Some("INVALID") if typed.subcommand.first().is_some_and(|verb| *verb == "message") && failure.details.get("field") == Some("keep_status_ms") => {
            typed.queue().map(quoted).map(|queue| format!("keep statuses: `quorate queue update {queue} --keep-status 1d`, or `quorate sub update`"))
        }
        Some("INVALID") => failure.details.get("field").and_then(|field| {
            let help = format!("see `quorate {} --help` for valid values", typed.subcommand.join(" "));
            let range = range_text(field, &failure.details).unwrap_or_default();
            Some(format!("correct {}{range}; {help}", typed.option_for(field)?))
        }),
        Some("PARTITION_REQUIRED") if typed.given.try_contains_id("partition").is_ok() => {
            let last = failure.details.get("partitions").and_then(|count| count.parse::<u32>().ok()?.checked_sub(1));
            Some(format!("give --partition{}", last.map_or_else(String::new, |last| format!(", from 0 to {last}"))))
        }
        Some("PERMISSION_DENIED") if has_partitions && failure.what.contains("on the cluster") => Some(
            "only a cluster administrator can add partitions to a namespace: ask for `quorate namespace update \
             --partitions`, or use no more than `quorate namespace show` lists"
                .into(),
        ),
        Some("UNKNOWN_NAMESPACE") if hidden.is_some() => {
            Some("check --namespace and --partition; `quorate namespace list` shows the partitions".into())
        }
        // These subcommands can send several requests. One request is committed but has not reached
        // all partitions, and the later requests were not sent.
        Some("IN_TRANSIT") if matches!(typed.subcommand[..], ["import"] | ["queue" | "sub", "create" | "update"]) => {
            Some("run the command again when all partitions are available, to complete it; that is safe".into())
        }
        Some("QUEUE_EXISTS") => failure.details.get("queue").map(quoted).map(|name| match can_change(&failure.details) {
            true => format!("`quorate queue show {name}` shows its settings; change them with `quorate queue update`, or choose another name"),
            false => "choose another name, or delete the queue first: this setting is fixed when a queue is created".into(),
        }),
        Some("SUBSCRIPTION_EXISTS") => typed.queue().map(quoted).zip(failure.details.get("subscription")).map(|(queue, name)| {
            match can_change(&failure.details) {
                true => format!("`quorate sub show {queue} {name}` shows its settings; change them with `quorate sub update`, or choose another name"),
                false => "choose another name, or delete the subscription first: its order is fixed when it is created".into(),
            }
        }),
        _ => None,
    };
    failure.action = action.unwrap_or(failure.action);
    failure
}

/// Whether an update can change all the settings that differ.
fn can_change(details: &Details) -> bool {
    let differ = details.get(differs::SETTINGS).unwrap_or_default();
    !differ
        .split(' ')
        .any(|name| IMMUTABLE_SETTINGS.contains(&name))
}

/// Formats a duration's valid range in command-line units. The server reports it in milliseconds.
fn range_text(field: &str, details: &Details) -> Option<String> {
    const UNITS: [(u64, &str); 5] = [
        (86_400_000, "d"),
        (3_600_000, "h"),
        (60_000, "m"),
        (1000, "s"),
        (1, "ms"),
    ];
    let typed = |name: &str| {
        let ms: u64 = details.get(name)?.parse().ok()?;
        let (unit, word) = UNITS.iter().find(|(unit, _)| ms.is_multiple_of(*unit))?;
        Some(format!("{}{word}", ms / unit))
    };
    let most = typed("limit").filter(|_| field.ends_with("_ms"))?;
    Some(match typed("least") {
        Some(least) => format!(" ({least} to {most})"),
        None => format!(" (at most {most})"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_show_duration_ranges_in_cli_syntax() {
        let details: Details = [("least", "100"), ("limit", "43200000")]
            .into_iter()
            .collect();
        assert_eq!(
            range_text("lease_ms", &details).as_deref(),
            Some(" (100ms to 12h)")
        );
        assert_eq!(range_text("credit", &details), None);
        let details: Details = [("limit", "315360000000")].into_iter().collect();
        assert_eq!(
            range_text("ttl_ms", &details).as_deref(),
            Some(" (at most 3650d)")
        );
    }

    #[test]
    fn errors_show_field_names_as_cli_options() {
        for (line, field, word) in [
            (
                "quorate queue create q --lease 1ms",
                "lease_ms",
                Some("--lease"),
            ),
            (
                "quorate queue create q --per-key-inflight 2",
                "per_key_inflight",
                Some("--per-key-inflight"),
            ),
            (
                "quorate queue create q --route a..b",
                "routes",
                Some("--route"),
            ),
            (
                "quorate queue create q --backoff 1s..40d",
                "backoff_last_ms",
                Some("--backoff"),
            ),
            (
                "quorate publish q m --at 2035-12-24T18:00:00Z",
                "deliver_at_ms",
                Some("--at"),
            ),
            ("quorate queue create a/b", "name", Some("NAME")),
            ("quorate queue create q", "moon", None),
        ] {
            let matches = help::command()
                .try_get_matches_from(line.split(' '))
                .unwrap();
            assert_eq!(
                Invocation::new(&matches).option_for(field).as_deref(),
                word,
                "{line}"
            );
        }
    }
}
