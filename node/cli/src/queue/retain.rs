//! Parses and formats the `--retain` rules of `queue create` and `queue update`.

use std::time::Duration;

use quorate_client::Retain;
use serde_json::{Value, json};

use crate::Failure;
use crate::units::{duration, human_size, ms, size};

/// One `--retain` rule.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Rule {
    UntilDone,
    For(Duration),
    Size(u64),
    Count(u64),
    LatestPerKey,
}

/// Reads `until-done`, `for:7d`, `size:10GiB`, `count:1000000`, `latest-per-key`.
pub(super) fn parse_rule(text: &str) -> Result<Rule, String> {
    let bad = || {
        format!(
            "{text:?} is not one of until-done, for:7d, size:10GiB, count:1000000, latest-per-key"
        )
    };
    let rule = match text.split_once(':') {
        None if text == "until-done" => Rule::UntilDone,
        None if text == "latest-per-key" => Rule::LatestPerKey,
        Some(("for", time)) => Rule::For(duration(time)?),
        Some(("size", bytes)) => Rule::Size(size(bytes)?),
        Some(("count", count)) => Rule::Count(count.parse().map_err(|_| bad())?),
        _ => return Err(bad()),
    };
    match rule {
        Rule::For(Duration::ZERO) | Rule::Size(0) | Rule::Count(0) => Err(format!(
            "{text:?} retains nothing; the value must be greater than 0"
        )),
        rule => Ok(rule),
    }
}

/// Combines the rules. Repeating a kind of rule is an error.
pub(super) fn combine_rules(rules: &[Rule]) -> Result<Retain, Failure> {
    let mut retain = Retain::default();
    for rule in rules {
        let again = match *rule {
            Rule::UntilDone => std::mem::replace(&mut retain.until_done, true),
            Rule::LatestPerKey => std::mem::replace(&mut retain.latest_per_key, true),
            Rule::For(age) => retain.age.replace(age).is_some(),
            Rule::Size(bytes) => retain.bytes.replace(bytes).is_some(),
            Rule::Count(count) => retain.count.replace(count).is_some(),
        };
        if again {
            return Err(Failure::usage(
                "--retain has the same kind of rule twice",
                "specify each kind only once",
            ));
        }
    }
    Ok(retain)
}

pub(super) fn to_json(retain: Retain) -> Value {
    json!({
        "until_done": retain.until_done,
        "for_ms": ms(retain.age.unwrap_or_default()),
        "bytes": retain.bytes.unwrap_or(0),
        "count": retain.count.unwrap_or(0),
        "latest_per_key": retain.latest_per_key,
    })
}

/// Formats the rules in `--retain` syntax, with rounded sizes.
pub(super) fn to_text(retain: Retain) -> String {
    let close = |text: String| text.replace(' ', "");
    let rules = [
        retain.until_done.then(|| "until-done".to_owned()),
        retain
            .age
            .map(|age| format!("for:{}", close(humantime::format_duration(age).to_string()))),
        retain
            .bytes
            .map(|bytes| format!("size:{}", close(human_size(bytes)))),
        retain.count.map(|count| format!("count:{count}")),
        retain.latest_per_key.then(|| "latest-per-key".to_owned()),
    ];
    rules.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_retention_rules() {
        let all = |texts: &[&str]| {
            let rules: Result<Vec<Rule>, String> =
                texts.iter().map(|text| parse_rule(text)).collect();
            super::combine_rules(&rules?).map_err(|_| "twice".to_owned())
        };
        let retain = all(&[
            "until-done",
            "for:7d",
            "size:10GiB",
            "count:5",
            "latest-per-key",
        ])
        .expect("all go");
        assert_eq!(
            to_text(retain),
            "until-done for:7days size:10.0GiB count:5 latest-per-key"
        );
        assert_eq!(
            all(&["for:5s"]),
            Ok(Retain::for_time(Duration::from_secs(5)))
        );
        assert_eq!(all(&["count:1", "count:1"]), Err("twice".into()));
        for bad in [
            "",
            "for",
            "for:",
            "for:0",
            "size:0",
            "count:0",
            "count:-1",
            "until-done:1",
            "never",
        ] {
            assert!(parse_rule(bad).is_err(), "{bad}");
        }
    }
}
