//! The naming rules for queues, exchanges, subscriptions, namespaces, users and nodes.

/// Whether all characters are in `a-z A-Z 0-9 . _ -` and the first is a letter or a digit. Each
/// kind of name has its own length limit.
///
/// ```
/// use quorate_terms::names::is_name;
///
/// assert!(is_name("orders.eu-1") && is_name("7_up"));
/// assert!(!is_name("") && !is_name("-x") && !is_name("a b") && !is_name("é"));
/// ```
pub fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'))
}

/// Whether a queue or an exchange can have this name, length aside. `.` and `..` would not survive
/// in a URL.
pub fn is_queue_name(text: &str) -> bool {
    let is_printable_ascii = text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    !matches!(text, "" | "." | ".." | crate::routing::EXCHANGES)
        && text.trim_ascii().len() == text.len()
        && (is_printable_ascii || !text.contains(char::is_control))
}

/// Whether a KV key holds a schedule or the state of a gateway.
pub fn is_reserved_key(key: &str) -> bool {
    key.starts_with("$schedule/")
        || key.starts_with(KAFKA_PREFIX)
        || key.starts_with(crate::mqtt::KEY_PREFIX)
        || key == crate::routing::AMQP_POLICIES_KEY
}

/// Whether deleting by `prefix` deletes this key. MQTT's keys are deleted only by a prefix that
/// names them explicitly.
pub fn is_deleted_by_prefix(key: &str, prefix: &str) -> bool {
    !is_reserved_key(key) || prefix.starts_with(crate::mqtt::KEY_PREFIX)
}

/// The namespace of an AMQP virtual host: `/` is `default`, and a leading slash is optional.
pub fn namespace_of_vhost(vhost: &str) -> &str {
    Some(vhost.strip_prefix('/').unwrap_or(vhost))
        .filter(|name| !name.is_empty())
        .unwrap_or("default")
}

/// The keys under which the Kafka gateway stores groups, offsets and transactions.
pub const KAFKA_PREFIX: &str = "$kafka/";
/// The prefix of the keys of committed offsets. Their values are JSON.
pub const KAFKA_OFFSET_PREFIX: &str = "$kafka/offset/";
