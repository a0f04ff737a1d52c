//! Parses and formats a subscription's `--forward` (dead-letter) rules.

use quorate_client::Forward;
use serde_json::{Value, json};

/// The events that trigger forwarding, as written on the command line.
const EVENTS: [&str; 4] = ["exhausted", "parked", "expired", "dropped"];

/// One `--forward` rule: the reasons to dead-letter a message, as indexes into `EVENTS`, and the
/// target queue. A rule without a target removes forwarding for those reasons.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Rule {
    events: Vec<usize>,
    to: Option<String>,
}

pub(super) fn parse_rule(text: &str) -> Result<Rule, String> {
    let form = || format!("a rule must have the form {}=QUEUE", EVENTS.join(","));
    let (events, to) = text.split_once('=').ok_or_else(form)?;
    let number = |event: &str| {
        let known = EVENTS.iter().position(|known| *known == event);
        known.ok_or_else(|| format!("{event:?} is not one of {}", EVENTS.join(", ")))
    };
    let events = events.split(',').map(number).collect::<Result<_, _>>()?;
    Ok(Rule {
        events,
        to: Some(to.to_owned()).filter(|to| !to.is_empty()),
    })
}

/// Returns `rules`, changed by the `--forward` rules in `named`.
pub(super) fn apply_rules(named: &[Rule], mut rules: Forward) -> Forward {
    for rule in named {
        for event in &rule.events {
            let all = [
                &mut rules.exhausted,
                &mut rules.parked,
                &mut rules.expired,
                &mut rules.dropped,
            ];
            if let Some(queue) = all.into_iter().nth(*event) {
                queue.clone_from(&rule.to);
            }
        }
    }
    rules
}

/// The forward rules that are set: each reason to dead-letter a message, with its target queue.
fn targets(rules: &Forward) -> impl Iterator<Item = (&'static str, &str)> {
    let all = [
        &rules.exhausted,
        &rules.parked,
        &rules.expired,
        &rules.dropped,
    ];
    EVENTS
        .into_iter()
        .zip(all)
        .filter_map(|(event, to)| Some((event, to.as_deref()?)))
}

pub(super) fn to_json(rules: &Forward) -> Value {
    targets(rules)
        .map(|(event, to)| (event.to_owned(), json!(to)))
        .collect::<serde_json::Map<_, _>>()
        .into()
}

pub(super) fn format_rules(rules: &Forward) -> String {
    targets(rules)
        .map(|(event, to)| format!("{event}={to}"))
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_dead_letter_rule_replaces_only_the_rule_for_the_same_event() {
        let to = |queue: &str| Some(queue.to_owned());
        let given = ["exhausted,parked=dead", "expired=late", "parked="]
            .map(|text| parse_rule(text).expect("a rule"));
        let before = Forward {
            parked: to("old"),
            dropped: to("kept"),
            ..Forward::default()
        };
        let after = apply_rules(&given, before);
        let expected = Forward {
            exhausted: to("dead"),
            parked: None,
            expired: to("late"),
            dropped: to("kept"),
        };
        assert_eq!(after, expected);
        assert_eq!(
            format_rules(&after),
            "exhausted=dead expired=late dropped=kept"
        );
        assert_eq!(
            to_json(&after),
            json!({"exhausted": "dead", "expired": "late", "dropped": "kept"})
        );
    }

    #[test]
    fn invalid_dead_letter_rule_error_shows_the_syntax_or_the_unknown_event() {
        for (text, says) in [
            ("dead", "exhausted,parked"),
            ("lost=dead", "\"lost\""),
            ("=dead", "\"\""),
        ] {
            assert!(
                parse_rule(text).expect_err("it is none").contains(says),
                "{text}"
            );
        }
    }
}
