//! Tracks the messages that a simulated producer has sent and whether each was stored. This record survives
//! the producer's crashes. After a reconnect, the last sequence number that the server stored shows which
//! unconfirmed messages arrived.

/// A message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Letter {
    /// The number in its body.
    pub(crate) body: u64,
    pub(crate) bytes: usize,
}

/// What is known about a sent message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It has no response, or its outcome is unknown.
    Open,
    /// It has a receipt.
    Stored,
    /// It was rejected or never sent, so it used no sequence number.
    Out,
}

/// The messages sent in one producer session, in order.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// `last_seq` when the session was last opened, or `None` if that is unknown.
    base: Option<u64>,
    /// The messages sent since then.
    letters: Vec<(Letter, Fate)>,
}

/// What reopening the session revealed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Told {
    /// The unconfirmed messages that were stored, and those that were not and may be resent.
    Resolved {
        stored: Vec<Letter>,
        again: Vec<Letter>,
    },
    /// The session's state does not match this outbox: it expired, or another producer used it.
    Foreign,
}

impl Outbox {
    /// Records that the session was opened, and uses `last_seq` to resolve the unconfirmed messages.
    pub(crate) fn opened(&mut self, last_seq: u64) -> Told {
        let letters = std::mem::take(&mut self.letters);
        let Some(base) = self.base.replace(last_seq) else {
            return Told::Resolved {
                stored: Vec::new(),
                again: Vec::new(),
            };
        };
        let numbered: Vec<(Letter, Fate)> = letters
            .into_iter()
            .filter(|(_, fate)| *fate != Fate::Out)
            .collect();
        let count = last_seq
            .checked_sub(base)
            .and_then(|count| usize::try_from(count).ok());
        let Some((stored, again)) = count.and_then(|count| numbered.split_at_checked(count)) else {
            return Told::Foreign;
        };
        if again.iter().any(|(_, fate)| *fate == Fate::Stored) {
            return Told::Foreign;
        }
        let open = |letters: &[(Letter, Fate)]| {
            letters
                .iter()
                .filter(|(_, fate)| *fate == Fate::Open)
                .map(|(letter, _)| *letter)
                .collect()
        };
        Told::Resolved {
            stored: open(stored),
            again: open(again),
        }
    }

    /// Records a clean close, after which a session with the same name starts afresh.
    pub(crate) fn closed(&mut self) {
        *self = Outbox::default();
    }

    /// Records a sent message and returns its index.
    pub(crate) fn push(&mut self, letter: Letter) -> usize {
        self.letters.push((letter, Fate::Open));
        self.letters.len() - 1
    }

    /// Records the response for the message at `place`. Ignores responses that arrive after the session was reopened, since the message is then resolved or its index reused.
    pub(crate) fn answered(&mut self, place: usize, body: u64, fate: Fate) {
        if let Some((_, known)) = self
            .letters
            .get_mut(place)
            .filter(|(letter, _)| letter.body == body)
        {
            *known = fate;
        }
    }

    /// Whether any message is unconfirmed.
    pub(crate) fn has_open(&self) -> bool {
        self.letters.iter().any(|(_, fate)| *fate == Fate::Open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(body: u64) -> Letter {
        Letter { body, bytes: 16 }
    }

    fn outbox(fates: &[Fate]) -> Outbox {
        let mut outbox = Outbox::default();
        outbox.opened(10);
        for (place, fate) in fates.iter().enumerate() {
            assert_eq!(outbox.push(letter(place as u64)), place);
            outbox.answered(place, place as u64, *fate);
        }
        outbox
    }

    #[test]
    fn last_stored_sequence_number_shows_which_unconfirmed_messages_to_resend() {
        let mut outbox = outbox(&[Fate::Stored, Fate::Out, Fate::Open, Fate::Open]);
        assert!(outbox.has_open());
        let told = outbox.opened(12);
        assert_eq!(
            told,
            Told::Resolved {
                stored: vec![letter(2)],
                again: vec![letter(3)]
            }
        );
        assert!(!outbox.has_open());
        outbox.push(letter(3));
        assert_eq!(
            outbox.opened(13),
            Told::Resolved {
                stored: vec![letter(3)],
                again: vec![]
            }
        );
    }

    #[test]
    fn inconsistent_last_sequence_number_shows_that_the_producer_session_was_lost() {
        assert_eq!(
            outbox(&[Fate::Stored, Fate::Open]).opened(10),
            Told::Foreign,
            "a receipt and no message"
        );
        assert_eq!(
            outbox(&[Fate::Open]).opened(12),
            Told::Foreign,
            "more than was sent"
        );
        assert_eq!(outbox(&[Fate::Open]).opened(0), Told::Foreign, "begun anew");
    }

    #[test]
    fn closing_a_producer_session_forgets_its_sent_messages() {
        let mut outbox = outbox(&[Fate::Stored]);
        outbox.closed();
        assert_eq!(
            outbox.opened(0),
            Told::Resolved {
                stored: vec![],
                again: vec![]
            }
        );
    }

    #[test]
    fn response_from_an_earlier_producer_session_is_ignored() {
        let mut outbox = outbox(&[Fate::Open]);
        outbox.opened(10);
        outbox.push(letter(7));
        outbox.answered(0, 0, Fate::Stored);
        assert!(outbox.has_open());
    }
}
