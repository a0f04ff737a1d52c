//! Reads a queue as a log, a page at a time.
//!
//! Usually a position marks where the next page starts. No single position covers all partitions of
//! a queue, so a reader across partitions stays open until the host closes it.

use std::time::Duration;

use futures::FutureExt as _;
use quorate_client::{Client, Error, Reader, StoredMessage};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;

use super::{Answer, State, empty_reply};
use crate::settings::Start;
use crate::wire::{Big, DeliveryInfo, Incoming, Millis, Reply};

/// A page ends once its bodies reach this size.
const PAGE_BYTES: usize = 4 << 20;
const BY_POSITION: u64 = 1;

/// A request for up to `count` messages. Without `follow`, an empty page means the end.
#[derive(Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Page {
    id: u64,
    /// The `number` of the last reply, or 0 in the first request. If the reader stays open between
    /// calls, this counts its pages. Otherwise it is [`BY_POSITION`] once the server has accepted
    /// the start position.
    number: u64,
    /// Where the page starts: the most recent `next` value that a reply contained.
    start: Start,
    count: u64,
    follow: bool,
    /// How long to wait for the first message.
    wait_ms: Option<Millis>,
}

type Found = Vec<(Option<u32>, StoredMessage)>;

pub(super) type Open = Mutex<OpenReader>;

pub(super) struct OpenReader {
    reader: Reader,
    /// The latest page. It is kept because the host language requests the same page again after
    /// cancelling a call.
    latest: Found,
    number: u64,
    /// The error that ended the `latest` page early, if any.
    error: Option<Error>,
}

pub(super) async fn read(state: &State, queue: &str, page: Page) -> Answer {
    let client = &state.client;
    let is_position = matches!(page.start, Start::Position(_));
    let is_resumed = is_position && page.number == BY_POSITION;
    while (page.number == 0 || is_resumed) && state.readers.get(page.id).is_err() {
        let mut reader = client
            .queues()
            .read(queue, page.start.into(), 0, page.follow);
        let is_one_log = client.bound_partition().is_some() || is_position;
        if is_one_log || client.queues().partitions(queue).await? == 0 {
            match read_by_position(client, queue, page).await {
                Ok(Some(reply)) => return Ok(reply),
                Ok(None) => continue,
                Err(error) => {
                    let partitions = error.partitions().filter(|_| is_resumed);
                    reader.resume_in_partitions(partitions.ok_or(error)?);
                }
            }
        }
        state.readers.insert(
            page.id,
            Mutex::new(OpenReader {
                reader,
                latest: Vec::new(),
                number: page.number,
                error: None,
            }),
        );
        break;
    }
    let open = state.readers.get(page.id)?;
    let kept = &mut *open.lock().await;
    if kept.number == page.number {
        kept.error.take().map_or(Ok(()), Err)?;
        let wait = page
            .follow
            .then(|| page.wait_ms.unwrap_or(Millis(Duration::ZERO)));
        (kept.latest, kept.error) = read_page(&mut kept.reader, page.count, wait).await?;
        kept.number += 1;
    }
    Ok(page_reply(&kept.latest, None, kept.number))
}

pub(super) fn close(state: &State, id: u64) -> Reply {
    state.readers.remove(id);
    empty_reply(())
}

/// Returns `None` if the queue was partitioned during the read.
async fn read_by_position(
    client: &Client,
    queue: &str,
    Page {
        start,
        count,
        wait_ms,
        ..
    }: Page,
) -> Result<Option<Reply>, Error> {
    let (start, first) = match start {
        // Resolve `Latest` to a position now, so that a message published between two calls is not
        // skipped.
        Start::Latest => {
            let last = client
                .subscriptions(queue)
                .list()
                .await?
                .iter()
                .map(|sub| sub.stat.last_position)
                .max();
            let first = Big(last.unwrap_or(0) + 1);
            (Start::Position(first), Some(first))
        }
        start => (start, None),
    };
    let mut reader = client
        .queues()
        .read(queue, start.into(), count, wait_ms.is_some());
    // The error can be ignored: if it persists, the next call reports it.
    let (found, _) = read_page(&mut reader, count, wait_ms).await?;
    if reader.partition() != client.bound_partition() {
        return Ok(None);
    }
    let next = found.last().map(|(_, last)| Big(last.position + 1));
    let number = match (next, start) {
        (Some(_), _) | (_, Start::Position(_)) => BY_POSITION,
        _ => 0,
    };
    Ok(Some(page_reply(&found, next.or(first), number)))
}

/// Reads a page. It waits only for the first message, so a cancelled call loses no message. An
/// error after the first message is returned together with the page.
async fn read_page(
    reader: &mut Reader,
    count: u64,
    wait: Option<Millis>,
) -> Result<(Found, Option<Error>), Error> {
    let mut next = match wait {
        Some(wait) => tokio::time::timeout(wait.0, reader.next())
            .await
            .unwrap_or(None),
        None => reader.next().await,
    };
    let mut found = Found::new();
    let mut bytes = 0;
    while let Some(result) = next {
        let stored = match result {
            Ok(stored) => stored,
            Err(error) if found.is_empty() => return Err(error),
            Err(error) => return Ok((found, Some(error))),
        };
        bytes += stored.body.len();
        found.push((reader.partition(), stored));
        if found.len() as u64 >= count || bytes >= PAGE_BYTES {
            break;
        }
        next = reader.next().now_or_never().flatten();
    }
    Ok((found, None))
}

fn page_reply(found: &Found, next: Option<Big>, number: u64) -> Reply {
    let mut messages = Vec::new();
    let mut data = Vec::new();
    for (partition, stored) in found {
        let StoredMessage {
            position,
            published_at_ms,
            missing,
            meta,
            content_type,
            body,
        } = stored;
        let info = DeliveryInfo {
            position: *position,
            published_at_ms: *published_at_ms,
            ..DeliveryInfo::default()
        };
        let message = Incoming::new(info, meta, content_type, body, &mut data);
        let missing = Vec::from_iter(missing.iter().map(|gap| [Big(gap.start), Big(gap.end)]));
        messages.push(json!({ "message": message.in_partition(*partition), "missing": missing }));
    }
    Reply::with(
        &json!({ "messages": messages, "next": next, "number": number }),
        data,
    )
}
