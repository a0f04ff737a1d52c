//! Requests long-running maintenance (compaction or scrub) of a node's files. The work continues
//! whether or not a caller is waiting. Callers poll, so every call is short and idempotent.

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::peer::v1 as wire;

use crate::peers::{self, Me};
use crate::transport::Transport;

/// The kind of maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// Returns the state's free pages to the file system.
    Compact,
    /// Reads and verifies the log and the state.
    Scrub {
        /// The read rate limit; 0 means unlimited.
        bytes_per_second: u64,
    },
}

/// One maintenance job. A replica runs one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Upkeep {
    /// The job's id, chosen by the caller. Repeating the same request polls the job's progress.
    pub id: u64,
    /// The kind of maintenance.
    pub work: Work,
}

/// The progress of a maintenance job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SoFar {
    /// Whether it has finished.
    pub done: bool,
    /// Bytes freed or verified.
    pub bytes: u64,
}

/// The most recently requested job, and its progress or error.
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

/// Builds the response to [`ask_for_upkeep`].
pub(crate) fn to_response(outcome: Result<SoFar, String>) -> wire::UpkeepResponse {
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

/// Starts or polls a maintenance job on another member.
///
/// # Errors
/// Why the job or the call failed, as a sentence without its subject. The caller puts the member's
/// name in front.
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
