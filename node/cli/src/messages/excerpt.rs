//! The `--since`, `--to` and `--key` options, which select stored messages for `read` and `copy`.

use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_client::StoredMessage;

use crate::units::{Last, parse_past_time, parse_range_end};

/// A selection of stored messages. The node seeks to the start, and the client applies the other
/// conditions to each message.
#[derive(clap::Args)]
pub(crate) struct Excerpt {
    /// Start at the first message published at or after this time; 1h means one hour ago.
    #[arg(long, value_name = "TIME|1h", value_parser = parse_past_time)]
    pub(crate) since: Option<SystemTime>,
    /// Stop after this position, or after the last message published by this time [default: the
    /// last message].
    #[arg(long, value_name = "POSITION|TIME|1h", value_parser = parse_range_end)]
    pub(crate) to: Option<Last>,
    /// Only messages with this key. Filtering is done in the client, so on a long queue also limit
    /// the range.
    #[arg(long)]
    pub(crate) key: Option<String>,
}

impl Excerpt {
    pub(crate) fn ends_at_position(&self) -> bool {
        matches!(self.to, Some(Last::Position(_)))
    }

    /// Whether this message is past the end of the range. If so, all later messages are too, since
    /// positions and times only increase.
    pub(crate) fn is_past_end(&self, stored: &StoredMessage) -> bool {
        match self.to {
            None => false,
            Some(Last::Position(last)) => stored.position > last,
            Some(Last::Time(last)) => {
                UNIX_EPOCH + Duration::from_millis(stored.published_at_ms) > last
            }
        }
    }

    /// Whether the range ends at or before this message's position.
    pub(crate) fn ends_with(&self, stored: &StoredMessage) -> bool {
        matches!(self.to, Some(Last::Position(last)) if stored.position >= last)
    }

    /// Whether the message matches `--key`, if that was given.
    pub(crate) fn matches_key(&self, stored: &StoredMessage) -> bool {
        self.key
            .as_ref()
            .is_none_or(|key| stored.meta.key == key.as_bytes())
    }

    /// Clips a range of missing positions to `--to`. If `--to` is a time, the range is kept whole,
    /// because the times of missing messages are unknown.
    pub(crate) fn clip(&self, range: &Range<u64>) -> Option<Range<u64>> {
        let end = match self.to {
            Some(Last::Position(last)) => range.end.min(last.saturating_add(1)),
            _ => range.end,
        };
        (range.start < end).then_some(range.start..end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_client::Meta;

    #[test]
    fn excerpt_is_truncated_at_the_requested_length() {
        let stored = |position: u64| StoredMessage {
            position,
            published_at_ms: position * 1000,
            missing: Vec::new(),
            meta: Meta {
                key: Bytes::from_static(b"k"),
                ..Meta::default()
            },
            content_type: String::new(),
            body: Bytes::new(),
        };
        let to = |to| Excerpt {
            since: None,
            to: Some(to),
            key: None,
        };
        let third = to(Last::Position(3));
        assert!(!third.is_past_end(&stored(3)) && third.is_past_end(&stored(4)));
        assert!(!third.ends_with(&stored(2)) && third.ends_with(&stored(3)));
        assert_eq!(
            (third.clip(&(2..9)), third.clip(&(4..9))),
            (Some(2..4), None)
        );
        let timed = to(Last::Time(UNIX_EPOCH + Duration::from_millis(3000)));
        assert!(
            !timed.is_past_end(&stored(3))
                && timed.is_past_end(&stored(4))
                && !timed.ends_with(&stored(3))
        );
        let of = |key: &str| Excerpt {
            since: None,
            to: None,
            key: Some(key.into()),
        };
        assert!(
            of("k").matches_key(&stored(1))
                && !of("").matches_key(&stored(1))
                && !of("kk").matches_key(&stored(1))
        );
        assert_eq!(of("k").clip(&(2..9)), Some(2..9));
    }
}
