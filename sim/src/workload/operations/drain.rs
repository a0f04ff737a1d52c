//! Drains a member so that it avoids leadership, or undoes that. If all members are drained, one still leads.

use crate::history::{Answer, Call};
use crate::workload::context::Cx;

/// Tells it.
pub(crate) async fn call(cx: &Cx, name: &str, drained: bool) -> Result<(), Answer> {
    let cluster = cx.client.cluster();
    let work = async {
        match drained {
            true => cluster.drain(name).await,
            false => cluster.undrain(name).await,
        }
    };
    cx.call(Call::Drain { name: name.to_owned(), drained }, work, |()| Answer::Done).await
}
