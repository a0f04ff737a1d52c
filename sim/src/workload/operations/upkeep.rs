//! Asks a node to compact its database file or to verify its stored data (a scrub). Neither may
//! affect the results that other clients see.

use std::time::Duration;

use crate::history::{Answer, Call};
use crate::workload::context::Cx;

/// How long to wait for a scrub or compaction. Without a timeout, the client would wait for as long
/// as a disk hangs. The operation itself continues after the timeout.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Scrubs the member if `scrubs` is set, and otherwise compacts it.
pub(crate) async fn call(cx: &Cx, name: &str, scrubs: bool) -> Result<(), Answer> {
    let cluster = cx.client.cluster();
    let work = async {
        if scrubs {
            cluster.scrub(name, None).await
        } else {
            cluster.compact(name).await
        }
    };
    let work = async {
        tokio::time::timeout(WAIT_TIMEOUT, work)
            .await
            .ok()
            .transpose()
    };
    let answer = |bytes: &Option<u64>| {
        if bytes.is_some() {
            Answer::Done
        } else {
            Answer::Unknown("still in progress".into())
        }
    };
    cx.call(
        Call::Upkeep {
            name: name.to_owned(),
            scrubs,
        },
        work,
        answer,
    )
    .await
    .map(drop)
}
