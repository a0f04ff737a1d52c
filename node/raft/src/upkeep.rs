//! Requests long-running maintenance (compaction or scrub) of a node's files. The work continues whether or
//! not a caller is waiting. Callers poll, so every call is short and idempotent.

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::peer::v1 as wire;

use crate::peers::{self, Me};
use crate::transport::Transport;

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// Free pages of the state go back to the file system.
    Compact,
    /// The log and the state are read and checked.
    Scrub {
        /// 0: no limit.
        bytes_per_second: u64,
    },
}

/// One piece of work. A replica does one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Upkeep {
    /// Chosen by whoever asks. The same again asks how far it is.
    pub id: u64,
    /// What is to be done.
    pub work: Work,
}

/// How far it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SoFar {
    /// It is over.
    pub done: bool,
    /// Bytes that were given back, or checked.
    pub bytes: u64,
}

/// The work that was asked for last, and what has come of it.
pub(crate) type Last = Option<(Upkeep, Result<SoFar, String>)>;

impl From<&wire::UpkeepRequest> for Upkeep {
    fn from(request: &wire::UpkeepRequest) -> Self {
        let scrub = Work::Scrub {
            bytes_per_second: request.bytes_per_second,
        };
        Self {
            id: request.id,
            work: if request.scrubs { scrub } else { Work::Compact },
        }
    }
}

/// What [`ask_for_upkeep`] is answered.
pub(crate) fn answer(outcome: Result<SoFar, String>) -> wire::UpkeepResponse {
    match outcome {
        Ok(SoFar { done, bytes }) => wire::UpkeepResponse {
            done,
            bytes,
            problem: String::new(),
        },
        Err(problem) => wire::UpkeepResponse {
            problem,
            ..wire::UpkeepResponse::default()
        },
    }
}

/// Asks another member for it.
///
/// # Errors
/// Why it is not done, as the rest of a sentence that begins with the member's name.
pub async fn ask_for_upkeep(
    transport: &Arc<dyn Transport>,
    me: &Me,
    (member, peer_addr): (u64, &str),
    Upkeep { id, work }: Upkeep,
    deadline: Duration,
) -> Result<SoFar, String> {
    let (scrubs, bytes_per_second) = match work {
        Work::Compact => (false, 0),
        Work::Scrub { bytes_per_second } => (true, bytes_per_second),
    };
    let request = wire::UpkeepRequest {
        route: Some(me.route(member)),
        id,
        scrubs,
        bytes_per_second,
    };
    let mut client = peers::client(transport, peer_addr);
    let silent = |why: &str| {
        format!("is unreachable ({why}); if it found corruption, its log has the location")
    };
    let answer = tokio::time::timeout(deadline, client.upkeep(request)).await;
    let answer = answer
        .map_err(|_| silent("request timed out"))?
        .map_err(|s| silent(s.message()))?;
    let wire::UpkeepResponse {
        done,
        bytes,
        problem,
    } = answer.into_inner();
    if problem.is_empty() {
        Ok(SoFar { done, bytes })
    } else {
        Err(problem)
    }
}
