//! Where MQTT's sessions and retained messages are stored.

use std::fmt::Write as _;

use crate::limits::{KV_KEY_BYTES_MAX, QUEUE_NAME_BYTES_MAX, SUBJECT_BYTES_MAX};
use crate::topics::{self, MQTT_CLIENT_QUEUE_PREFIX, MQTT_SHARED_QUEUE_PREFIX};

/// All of MQTT's KV keys start with this.
pub const KEY_PREFIX: &str = "$mqtt/";
/// The KV key of an MQTT session is this prefix plus the client id. Only the leader writes these
/// keys.
pub const SESSION_PREFIX: &str = "$mqtt/session/";
/// The KV key of an MQTT session's unfinished QoS 2 exchanges is this prefix plus the client id.
pub const PACKETS_PREFIX: &str = "$mqtt/packets/";
/// This prefix plus the client id is the KV key that tracks the copying of retained messages to an
/// MQTT session's queue.
pub const COPIES_PREFIX: &str = "$mqtt/copies/";
/// The prefixes of all keys that belong to a session.
pub const CLIENT_PREFIXES: [&str; 3] = [SESSION_PREFIX, PACKETS_PREFIX, COPIES_PREFIX];
/// The KV key of a retained message is this prefix plus its topic.
pub const RETAINED_PREFIX: &str = "$mqtt/retained/";
/// Precedes the client id in the name of a connection's consumer.
pub const CONSUMER_PREFIX: &str = "mqtt ";
/// When a retained message is copied to a session's queue, this header names the MQTT subscription
/// that the copy is for.
pub const RETAINED_FOR_HEADER: &str = "mqtt-retained-for";

/// The limit on a client id, in bytes.
pub const CLIENT_ID_BYTES_MAX: usize = 128;
/// The limit on a topic or a topic filter, in bytes. AMQP cannot carry a longer routing key.
pub const TOPIC_BYTES_MAX: usize = SUBJECT_BYTES_MAX - 1;
/// The limit on the topic of a retained message, in bytes.
pub const RETAINED_TOPIC_BYTES_MAX: usize = KV_KEY_BYTES_MAX - RETAINED_PREFIX.len();

/// The queue of a client's session.
pub fn client_queue(client_id: &str) -> String {
    format!("{MQTT_CLIENT_QUEUE_PREFIX}{}", escape(client_id, ""))
}

/// Whether a session can have this client id.
pub fn is_client_id(client_id: &str) -> bool {
    (1..=CLIENT_ID_BYTES_MAX).contains(&client_id.len())
        && client_queue(client_id).len() <= QUEUE_NAME_BYTES_MAX
}

/// Checks a topic that is published to, and describes any problem.
pub fn check_topic(topic: &str, is_retained: bool) -> Result<(), String> {
    let limit = match is_retained {
        true => RETAINED_TOPIC_BYTES_MAX,
        false => TOPIC_BYTES_MAX,
    };
    if topic.is_empty() || topic.contains(['+', '#']) {
        return Err("a topic can neither be empty nor have a wildcard".into());
    }
    if topic.len() > limit {
        return Err(format!("this message's topic may have {limit} bytes"));
    }
    Ok(())
}

/// A subscription's topic filter, and the queue that it shares with a group, if any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter<'a> {
    /// The filter without `$share/GROUP/`.
    pub topics: &'a str,
    /// The queue of a shared subscription.
    pub shared_queue: Option<String>,
}

impl<'a> Filter<'a> {
    /// Parses a filter as a client sends it, or describes its problem.
    pub fn parse(text: &'a str) -> Result<Self, String> {
        let (topics, shared_queue) = match text.strip_prefix("$share/") {
            None => (text, None),
            Some(rest) => {
                let is_group = |group: &str| !group.is_empty() && !group.contains(['+', '#']);
                let (group, topics) = (rest.split_once('/').filter(|it| is_group(it.0)))
                    .ok_or("a shared subscription has the form $share/GROUP/FILTER")?;
                let [group, rest] = [escape(group, "."), escape(topics, "")];
                let queue = format!("{MQTT_SHARED_QUEUE_PREFIX}{group}.{rest}");
                (topics, Some(queue))
            }
        };
        topics::check_filter(topics)?;
        if topics.len() > TOPIC_BYTES_MAX {
            return Err(format!("a topic filter may have {TOPIC_BYTES_MAX} bytes"));
        }
        if (shared_queue.as_ref()).is_some_and(|queue| queue.len() > QUEUE_NAME_BYTES_MAX) {
            return Err("the group and the filter are too long for the name of a queue".into());
        }
        Ok(Self {
            topics,
            shared_queue,
        })
    }
}

/// Percent-encodes the characters that queue names forbid, and the characters in `more`.
fn escape(text: &str, more: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if character.is_control() || [' ', '%'].contains(&character) || more.contains(character) {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(escaped, "%{byte:02X}");
            }
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::is_queue_name;

    #[test]
    fn different_clients_and_groups_get_different_valid_queues() {
        let shared = |text| Filter::parse(text).ok()?.shared_queue;
        let mut queues = Vec::from(["a ", "a%20", "a\n", "a"].map(client_queue));
        queues.extend(
            ["$share/a.b/c", "$share/a/b.c"]
                .into_iter()
                .flat_map(shared),
        );
        assert!(queues.iter().all(|queue| is_queue_name(queue)));
        queues.sort();
        queues.dedup();
        assert_eq!(queues.len(), 6);
    }

    #[test]
    fn malformed_shared_filter_is_refused() {
        for text in [
            "$share/",
            "$share/g",
            "$share/g/",
            "$share//a",
            "$share/+/a",
        ] {
            assert!(Filter::parse(text).is_err(), "{text}");
        }
    }
}
