//! Shortens the durations in the chart's alert rules.

use std::collections::BTreeSet;
use std::fs;

use chart::{Object, root};
use serde_json::Value;

/// The factor by which rule durations are shortened: a minute becomes half a second.
pub const SPEEDUP: u32 = 120;

/// Returns the shortened rules file and the names of its alerts. Everything else is as shipped,
/// including thresholds in seconds that metrics are compared with.
pub fn load_shortened_rules() -> (String, BTreeSet<String>) {
    let text =
        fs::read_to_string(root().join("helm/quorate/rules/quorate.yaml")).expect("the rules");
    let mut rules = Object::read_all(&text).expect("rules").remove(0).0;
    let mut names = BTreeSet::new();
    for group in rules["groups"].as_array_mut().expect("groups") {
        for rule in group["rules"].as_array_mut().expect("rules") {
            names.insert(rule["alert"].as_str().expect("a name").to_owned());
            for (key, change) in [
                ("for", shorten_duration as fn(&str) -> String),
                ("keep_firing_for", shorten_duration),
                ("expr", shorten_query),
            ] {
                if let Some(Value::String(text)) = rule.get_mut(key) {
                    *text = change(text);
                }
            }
        }
    }
    (rules.to_string(), names)
}

/// Shortens a duration such as `10m`.
fn shorten_duration(time: &str) -> String {
    let (number, unit) = time.split_at(time.len() - 1);
    let seconds = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        _ => panic!("what is {time}?"),
    };
    let ms = number.parse::<u32>().expect("a number") * seconds * 1000;
    assert_eq!(
        ms % SPEEDUP,
        0,
        "{time} becomes a whole number of milliseconds"
    );
    format!("{}ms", ms / SPEEDUP)
}

/// Shortens the ranges and offsets in a query.
fn shorten_query(mut rest: &str) -> String {
    let mut text = String::new();
    let next = |rest: &str| {
        let ends = ["[", "offset "]
            .into_iter()
            .filter_map(|before| rest.find(before).map(|at| at + before.len()));
        ends.min()
    };
    while let Some(at) = next(rest) {
        let (before, after) = rest.split_at(at);
        let (time, after) = after.split_at(
            after
                .find(|c: char| !c.is_ascii_alphanumeric())
                .unwrap_or(after.len()),
        );
        text += before;
        text += &shorten_duration(time);
        rest = after;
    }
    text + rest
}

#[test]
fn speeding_up_alert_rules_for_tests_changes_only_their_durations() {
    assert_eq!(
        shorten_query("rate(a[5m]) > 60 and b offset 1h == 5 or c[30s]"),
        "rate(a[2500ms]) > 60 and b offset 30000ms == 5 or c[250ms]"
    );
}
