//! MQTT topics as routing keys of the exchange `amq.topic`, and grants for single topics.
//!
//! Slashes and dots change places, so each topic level becomes one word of the key.

/// The exchange that carries the topics of MQTT and STOMP.
pub const EXCHANGE: &str = "amq.topic";
/// A grant for subjects applies to topics if its pattern starts with this.
pub const GRANT_PREFIX: &str = "amq.topic.";
/// A queue's `key_header` setting starts with this prefix to make a topic level the message key.
/// The level's number, counted from 1, follows the prefix.
pub const KEY_LEVEL_PREFIX: &str = "quorate-topic-level:";

/// The start of the name of an MQTT session's queue.
pub const MQTT_CLIENT_QUEUE_PREFIX: &str = "mqtt.client.";
/// The start of the name of a shared MQTT subscription's queue.
pub const MQTT_SHARED_QUEUE_PREFIX: &str = "mqtt.share.";
/// The start of the name of a STOMP subscription's queue.
pub const STOMP_QUEUE_PREFIX: &str = "stomp-subscription-";

/// Replaces a topic level that is a literal `*` in routing keys. It is unambiguous, because MQTT
/// forbids `+` in topics.
const LITERAL_STAR: &str = "+";

/// Whether this is a gateway's queue for an MQTT or STOMP subscriber. If the owner of a binding to
/// such a queue loses a required grant, the queue just stops receiving. If the binding leads to any
/// other queue, publishes that match it are refused.
pub fn is_subscriber_queue(name: &str) -> bool {
    [
        MQTT_CLIENT_QUEUE_PREFIX,
        MQTT_SHARED_QUEUE_PREFIX,
        STOMP_QUEUE_PREFIX,
    ]
    .iter()
    .any(|prefix| name.starts_with(prefix))
}

/// The routing key of a topic, or the binding key of a topic filter.
pub fn to_key(topic: &str) -> String {
    let words = topic.split('/').map(|level| match level {
        "+" => "*".into(),
        "*" => LITERAL_STAR.into(),
        _ => level.replace('.', "/"),
    });
    words.collect::<Vec<_>>().join(".")
}

/// The topic of a routing key. The characters that MQTT forbids in topics become `_`.
pub fn from_key(key: &str) -> String {
    let levels = key.split('.').map(|word| match word {
        LITERAL_STAR => "*".into(),
        _ => (word.replace('/', ".")).replace(|c| matches!(c, '+' | '#') || is_disallowed(c), "_"),
    });
    levels.collect::<Vec<_>>().join("/")
}

/// Whether MQTT allows a receiver to treat a packet with this character as malformed. Some clients
/// do.
pub fn is_disallowed(character: char) -> bool {
    let code = u32::from(character);
    character.is_control() || (0xFDD0..=0xFDEF).contains(&code) || code & 0xFFFE == 0xFFFE
}

/// Whether a topic matches an MQTT topic filter. A wildcard does not match a leading `$`.
pub fn matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = topic.split('/');
    for wanted in filter.split('/') {
        if wanted == "#" {
            return true;
        }
        match levels.next() {
            Some(level) if wanted == "+" || wanted == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

/// Checks the wildcards of an MQTT topic filter, and describes any problem.
pub fn check_filter(filter: &str) -> Result<(), &'static str> {
    if filter.is_empty() {
        return Err("a topic filter cannot be empty");
    }
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        if level.len() > 1 && level.contains(['+', '#']) {
            return Err("a wildcard must be a whole topic level");
        }
        if level == "#" && levels.peek().is_some() {
            return Err("# must be the last topic level");
        }
    }
    Ok(())
}

/// Whether a grant's pattern covers a routing key or a binding key of [`EXCHANGE`].
pub fn is_granted(pattern: &str, key: &str) -> bool {
    let Some(pattern) = pattern.strip_prefix(GRANT_PREFIX) else {
        return false;
    };
    let mut pattern = pattern.split('.');
    let mut words = key.split('.');
    loop {
        match (pattern.next(), words.next()) {
            (Some(">"), Some(_)) | (None, None) => return true,
            (_, Some("#")) => return false,
            (Some("*"), Some(_)) => {}
            (Some(wanted), Some(word)) if wanted == word => {}
            _ => return false,
        }
    }
}

/// Extracts a message key from a routing key: the topic level whose number is in `key_header`. The
/// result is empty if the topic has too few levels, and `None` if `key_header` names an ordinary
/// header.
pub fn key_level(key_header: &str, key: &str) -> Option<String> {
    let level: usize = key_header.strip_prefix(KEY_LEVEL_PREFIX)?.parse().ok()?;
    let word = key.split('.').nth(level.checked_sub(1)?);
    Some(word.map(from_key).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_survives_the_trip_through_its_key() {
        for (topic, key) in [
            ("a/b", "a.b"),
            ("host/10.0.0.1", "host.10/0/0/1"),
            ("/a//", ".a.."),
            ("a/*/b*", "a.+.b*"),
        ] {
            assert_eq!((to_key(topic), from_key(key)), (key.into(), topic.into()));
        }
        assert_eq!(to_key("a/+/#"), "a.*.#");
        assert_eq!(from_key("a.#.b+\n"), "a/_/b__");
    }

    #[test]
    fn filters_match_as_the_specification_says() {
        for (filter, topic, expected) in [
            ("a/#", "a", true),
            ("a/#", "a/b/c", true),
            ("a/+", "a", false),
            ("a/+", "a/", true),
            ("+/+", "/a", true),
            ("+", "/a", false),
            ("#", "$x/a", false),
            ("+/a", "$x/a", false),
            ("$x/#", "$x/a", true),
        ] {
            assert_eq!(matches(filter, topic), expected, "{filter} {topic}");
        }
        for filter in ["", "a#", "a/#/b", "a/b+"] {
            assert!(check_filter(filter).is_err(), "{filter}");
        }
    }

    #[test]
    fn grant_covers_only_keys_within_its_pattern() {
        for (pattern, key, expected) in [
            ("amq.topic.a.>", "a.b.c", true),
            ("amq.topic.a.>", "a.#", true),
            ("amq.topic.a.>", "#", false),
            ("amq.topic.a.*", "a.*", true),
            ("amq.topic.a.*", "a.#", false),
            ("amq.topic.a.b", "a.*", false),
            (">", "a", false),
        ] {
            assert_eq!(is_granted(pattern, key), expected, "{pattern} {key}");
        }
    }

    #[test]
    fn key_level_counts_from_one() {
        let level = |n| key_level(&format!("{KEY_LEVEL_PREFIX}{n}"), "a.b/c");
        assert_eq!(
            [0, 1, 2, 3].map(level),
            [None, Some("a"), Some("b.c"), Some("")].map(|it| it.map(String::from))
        );
    }
}
