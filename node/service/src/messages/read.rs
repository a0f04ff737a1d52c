//! Streams a queue's stored messages page by page, like a log, without consuming them.

use std::time::Duration;

use quorate_machine::command::{Permission, Start, StartKind};
use quorate_machine::read::{self, Page};

use crate::access::{Need, Subject};
use crate::budgets::send_budget::{Outgoing, Permit, Ready, SendBudget};
use crate::error::{Overload, QueryError, Unavailable};
use crate::shards::Shard;
use crate::{Context, Service};

/// How many pages are buffered for the client.
const PARTS_WAITING_MAX: usize = 1;
/// A reader that follows a busy queue polls it at most this often, so that messages arrive in
/// batches.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A read request.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Wanted {
    /// The queue.
    pub queue: String,
    /// Where to start.
    pub start: Start,
    /// The maximum number of messages. 0 means all.
    pub count: u64,
    /// Keeps streaming messages that are published later.
    pub follow: bool,
}

/// The stream of pages. The last item may be the reason why it ended.
pub type Parts = Ready<Result<Page, QueryError>>;

/// A reader's first page. If the send budget had no room for the page, only its start position is
/// kept.
enum First {
    Read(Page, Permit),
    At(u64),
}

/// One reader.
struct Reader {
    shard: Shard,
    namespace: String,
    queue: String,
    /// How many more messages the client asked for.
    left: u64,
    follow: bool,
    send_budget: SendBudget,
    parts: Outgoing<Result<Page, QueryError>>,
}

impl Service {
    /// One page of at most `count` messages.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn read_page(
        &self,
        context: &Context,
        queue: &str,
        start: &Start,
        count: u64,
    ) -> Result<Page, QueryError> {
        let need = Need::To(Permission::Peek, Subject::Queue(queue));
        let lookup = self.query(context, [need], |state| {
            read::messages(state, context.namespace(), queue, start, count)
        });
        Ok(lookup.await?.0)
    }

    /// Reads messages. Ends when all are read, or the leadership is lost, or the node stops.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn read(&self, context: &Context, wanted: Wanted) -> Result<Parts, QueryError> {
        let Wanted {
            queue,
            start,
            count,
            follow,
        } = wanted;
        let left = if count == 0 { u64::MAX } else { count };
        // The first page is a linearizable read, so it sees everything acknowledged before the
        // call.
        let first = self.read_page(context, &queue, &start, left).await?;
        let (parts, ready) = Ready::new(PARTS_WAITING_MAX);
        let shard = self.shard(context)?.clone();
        let namespace = context.namespace().into();
        let send_budget = self.send_budget().clone();
        // Reserve budget before spawning the task: many tasks can be waiting to start, and each
        // would hold a page in memory.
        let first = match send_budget.try_acquire(context.namespace(), page_bytes(&first)) {
            Ok(permit) => First::Read(first, permit),
            Err(_) => First::At(first.from),
        };
        let reader = Reader {
            shard,
            namespace,
            queue,
            left,
            follow,
            send_budget,
            parts,
        };
        let service = self.clone();
        let context = context.clone();
        self.0.streams.spawn(async move {
            let parts = reader.parts.clone();
            let shard = reader.shard.clone();
            let ended = tokio::select! {
                biased;
                ended = reader.run(first) => ended.err(),
                why = shard.lost_namespace(context.namespace()) => Some(why.into()),
                why = service.access_changed(&context) => Some(why.into()),
                () = service.0.stopping.cancelled() => Some(Unavailable::ShuttingDown.into()),
                () = parts.closed() => None,
            };
            if let Some(why) = ended {
                let _ = parts.send((Err(why), None)).await; // the client may be gone
            }
        });
        Ok(ready)
    }
}

impl Reader {
    async fn run(mut self, first: First) -> Result<(), QueryError> {
        let (mut page, mut permit) = match first {
            First::Read(page, permit) => (page, Some(permit)),
            First::At(from) => self.next_page(from).await?,
        };
        loop {
            let Page {
                queue, next, end, ..
            } = page;
            self.left = self.left.saturating_sub(page.messages.len() as u64);
            let empty = page.messages.is_empty() && page.from == next;
            if empty {
                drop(permit); // an idle reader must hold no budget
            } else if self.parts.send((Ok(page), permit)).await.is_err() {
                return Ok(()); // the client is gone
            }
            if self.left == 0 || next >= end && !self.follow {
                return Ok(());
            }
            if next >= end {
                self.await_position(queue, next).await?;
            }
            // Do not read the next page until the client has received the previous one.
            if self.parts.reserve().await.is_err() {
                return Ok(());
            }
            (page, permit) = self.next_page(next).await?;
        }
    }

    /// Returns when the queue has a message at `position`, or has been replaced by another queue of
    /// the same name.
    async fn await_position(&self, queue: u64, position: u64) -> Result<(), QueryError> {
        let watch = self
            .shard
            .hub
            .watch_queue(quorate_terms::partitions::split(&self.namespace).0, queue)
            .ok_or(Overload::Watches)?;
        tokio::time::sleep(POLL_INTERVAL).await;
        loop {
            let changed = watch.changed(); // register before the read, so that no change is missed
            let now = self.read(position, 0)?;
            if now.end > position || now.queue != queue {
                return Ok(());
            }
            futures::join!(changed, tokio::time::sleep(POLL_INTERVAL));
        }
    }

    /// Reads a page from the local state. This needs no read barrier, because everything that this
    /// node has applied is committed.
    fn read(&self, from: u64, count: u64) -> Result<Page, QueryError> {
        let start = Start {
            kind: StartKind::Position.into(),
            at: from,
        };
        Ok(read::messages(
            &self.shard.state().read(),
            &self.namespace,
            &self.queue,
            &start,
            count,
        )?)
    }

    /// The next page, once the send budget has space for it.
    async fn next_page(&self, from: u64) -> Result<(Page, Option<Permit>), QueryError> {
        let page = || {
            let page = self.read(from, self.left)?;
            let bytes = page_bytes(&page);
            Ok((page, bytes))
        };
        self.send_budget
            .build_response(quorate_terms::partitions::split(&self.namespace).0, page)
            .await
    }
}

fn page_bytes(page: &Page) -> usize {
    page.messages
        .iter()
        .map(|stored| stored.message.len())
        .sum()
}
