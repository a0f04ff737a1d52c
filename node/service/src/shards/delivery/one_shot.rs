//! One-shot consumer sessions, whose leases outlive the request that received them.
//!
//! To the state machine such a session is an ordinary consumer. The leader recognizes it by its
//! name, and keeps it without a stream for as long as it holds leases. See
//! `docs/adr/016-http-api.md`.

use bytes::Bytes;
use quorate_machine::read::ConsumerInfo;

/// The prefix of a one-shot session's name. The rest of the name is random.
const PREFIX: &[u8] = b"\0once\0";

/// Turns 16 random bytes into the name of a one-shot session.
pub fn name(random: [u8; 16]) -> Bytes {
    [PREFIX, &random[PREFIX.len()..]].concat().into()
}

pub(super) fn is_one_shot(session: &ConsumerInfo) -> bool {
    session.session.starts_with(PREFIX)
}

/// Whether this is a one-shot session whose client may be processing its messages. The messages are
/// sent only after the session's credit is set to 0.
pub(super) fn may_be_processing(session: &ConsumerInfo) -> bool {
    is_one_shot(session) && session.credit == 0 && session.outstanding > 0
}

/// Whether this is a one-shot session that has delivered its messages and holds no more leases.
pub fn is_finished(session: &ConsumerInfo) -> bool {
    is_one_shot(session) && session.credit == 0 && session.outstanding == 0
}
