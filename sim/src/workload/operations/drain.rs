//! Marks a node as drained, so that it avoids being leader, or clears that mark. If all nodes are
//! drained, one of them still leads.

use crate::history::{Answer, Call};
use crate::workload::context::Cx;

/// Drains or undrains the member.
pub(crate) async fn call(cx: &Cx, name: &str, drained: bool) -> Result<(), Answer> {
    let cluster = cx.client.cluster();
    let work = async {
        match drained {
            true => cluster.drain(name).await,
            false => cluster.undrain(name).await,
        }
    };
    cx.call(
        Call::Drain {
            name: name.to_owned(),
            drained,
        },
        work,
        |()| Answer::Done,
    )
    .await
}
