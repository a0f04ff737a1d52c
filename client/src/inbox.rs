//! Closes and drains an actor's command channel without losing commands.

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::coop::unconstrained;

/// Closes the channel, and takes every command that it has accepted.
///
/// A sender on another thread may have found the channel still open, but not yet stored its
/// command. `try_recv` would miss that command, and its sender would wait forever for a reply.
pub(crate) async fn close_and_take<T>(inbox: &mut UnboundedReceiver<T>, taken: &mut Vec<T>) {
    inbox.close();
    while let Some(command) = unconstrained(inbox.recv()).await {
        taken.push(command);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn closing_the_channel_loses_no_command_that_was_sent_successfully() {
        for _ in 0..3000 {
            #[expect(clippy::disallowed_methods, reason = "it is closed at once")]
            let (commands, mut inbox) = tokio::sync::mpsc::unbounded_channel();
            let sent =
                tokio::spawn(
                    async move { (0..).take_while(|n| commands.send(*n).is_ok()).count() },
                );
            let mut taken: Vec<u64> = Vec::from_iter(inbox.recv().await);
            close_and_take(&mut inbox, &mut taken).await;
            assert_eq!(taken.len(), sent.await.expect("no panic"));
        }
    }
}
