//! Tracks the messages that a simulated producer has sent and whether each was stored. This record
//! survives the producer's crashes. After a reconnect, the last sequence number that the server
//! stored shows which unconfirmed messages arrived.

/// A message that the producer has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SentMessage {
    /// The number in its body.
    pub(crate) body: u64,
    pub(crate) bytes: usize,
}

/// What is known about a sent message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// There was no response, or the outcome is unknown.
    Open,
    /// The message was confirmed with a receipt.
    Stored,
    /// The message was rejected or never sent, so it used no sequence number.
    Out,
}

/// The messages sent in one producer session, in order.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// The last sequence number that the server had stored when the session was last opened, or
    /// `None` if that is unknown.
    base: Option<u64>,
    /// The messages sent since the session was last opened.
    messages: Vec<(SentMessage, Fate)>,
}

/// What reopening the session revealed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Reopened {
    /// The unconfirmed messages that were stored, and those that were not and may be resent.
    Resolved {
        stored: Vec<SentMessage>,
        again: Vec<SentMessage>,
    },
    /// The session's state does not match this outbox: it expired, or another producer used it.
    Foreign,
}

impl Outbox {
    /// Records that the session was opened, and uses `last_seq` to resolve the unconfirmed
    /// messages.
    pub(crate) fn on_opened(&mut self, last_seq: u64) -> Reopened {
        let messages = std::mem::take(&mut self.messages);
        let Some(base) = self.base.replace(last_seq) else {
            return Reopened::Resolved {
                stored: Vec::new(),
                again: Vec::new(),
            };
        };
        let numbered: Vec<(SentMessage, Fate)> = messages
            .into_iter()
            .filter(|(_, fate)| *fate != Fate::Out)
            .collect();
        let count = last_seq
            .checked_sub(base)
            .and_then(|count| usize::try_from(count).ok());
        let Some((stored, again)) = count.and_then(|count| numbered.split_at_checked(count)) else {
            return Reopened::Foreign;
        };
        if again.iter().any(|(_, fate)| *fate == Fate::Stored) {
            return Reopened::Foreign;
        }
        let open = |messages: &[(SentMessage, Fate)]| {
            messages
                .iter()
                .filter(|(_, fate)| *fate == Fate::Open)
                .map(|(sent_message, _)| *sent_message)
                .collect()
        };
        Reopened::Resolved {
            stored: open(stored),
            again: open(again),
        }
    }

    /// Records a clean close, after which a session with the same name starts afresh.
    pub(crate) fn on_closed(&mut self) {
        *self = Outbox::default();
    }

    /// Records a sent message and returns its index.
    pub(crate) fn push(&mut self, sent_message: SentMessage) -> usize {
        self.messages.push((sent_message, Fate::Open));
        self.messages.len() - 1
    }

    /// Records the response for the message at index `place`. Ignores a response that arrives after
    /// the session was reopened. By then, the message's outcome is known, or the index refers to
    /// another message.
    pub(crate) fn record_response(&mut self, place: usize, body: u64, fate: Fate) {
        if let Some((_, known)) = self
            .messages
            .get_mut(place)
            .filter(|(sent_message, _)| sent_message.body == body)
        {
            *known = fate;
        }
    }

    /// Whether any message is unconfirmed.
    pub(crate) fn has_unconfirmed(&self) -> bool {
        self.messages.iter().any(|(_, fate)| *fate == Fate::Open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent_message(body: u64) -> SentMessage {
        SentMessage { body, bytes: 16 }
    }

    fn outbox(fates: &[Fate]) -> Outbox {
        let mut outbox = Outbox::default();
        outbox.on_opened(10);
        for (place, fate) in fates.iter().enumerate() {
            assert_eq!(outbox.push(sent_message(place as u64)), place);
            outbox.record_response(place, place as u64, *fate);
        }
        outbox
    }

    #[test]
    fn last_stored_sequence_number_shows_which_unconfirmed_messages_to_resend() {
        let mut outbox = outbox(&[Fate::Stored, Fate::Out, Fate::Open, Fate::Open]);
        assert!(outbox.has_unconfirmed());
        let told = outbox.on_opened(12);
        assert_eq!(
            told,
            Reopened::Resolved {
                stored: vec![sent_message(2)],
                again: vec![sent_message(3)]
            }
        );
        assert!(!outbox.has_unconfirmed());
        outbox.push(sent_message(3));
        assert_eq!(
            outbox.on_opened(13),
            Reopened::Resolved {
                stored: vec![sent_message(3)],
                again: vec![]
            }
        );
    }

    #[test]
    fn inconsistent_last_sequence_number_shows_that_the_producer_session_was_lost() {
        assert_eq!(
            outbox(&[Fate::Stored, Fate::Open]).on_opened(10),
            Reopened::Foreign,
            "a confirmed message is missing"
        );
        assert_eq!(
            outbox(&[Fate::Open]).on_opened(12),
            Reopened::Foreign,
            "last_seq is beyond what was sent"
        );
        assert_eq!(
            outbox(&[Fate::Open]).on_opened(0),
            Reopened::Foreign,
            "the session started over"
        );
    }

    #[test]
    fn closing_a_producer_session_forgets_its_sent_messages() {
        let mut outbox = outbox(&[Fate::Stored]);
        outbox.on_closed();
        assert_eq!(
            outbox.on_opened(0),
            Reopened::Resolved {
                stored: vec![],
                again: vec![]
            }
        );
    }

    #[test]
    fn response_from_an_earlier_producer_session_is_ignored() {
        let mut outbox = outbox(&[Fate::Open]);
        outbox.on_opened(10);
        outbox.push(sent_message(7));
        outbox.record_response(0, 0, Fate::Stored);
        assert!(outbox.has_unconfirmed());
    }
}
