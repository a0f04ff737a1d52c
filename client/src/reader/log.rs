//! One stream of stored messages, which resumes after a leader change.

use std::collections::VecDeque;
use std::ops::Range;
use std::task::Poll;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quorate_proto::v1;
use quorate_proto::v1::queues_client::QueuesClient;
use serde::de::DeserializeOwned;
use tonic::Streaming;

use crate::backoff::Backoff;
use crate::calls::Caller;
use crate::connect::MESSAGE_BYTES_MAX;
use crate::error::Error;
use crate::message::{Meta, decode};
use crate::router::Leader;
use crate::select::Start;
use crate::silence::SILENCE;
use crate::status::{Verdict, classify};

/// A wait for messages returns after this long, so that the reader can look for new partitions.
const IDLE: Duration = Duration::from_secs(5);

/// A stored message, returned by a [`Reader`](super::Reader).
///
/// ```no_run
/// # use quorate_client::{Client, Error, Start};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let mut reader = client.queues().read("orders", Start::Earliest, 1, false);
/// if let Some(first) = reader.next().await.transpose()? {
///     println!("{} at {}", first.json::<u64>()?, first.position);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredMessage {
    /// Position in the queue.
    pub position: u64,
    /// Publish time, in Unix milliseconds (cluster clock).
    pub published_at_ms: u64,
    /// Positions between the previous message and this one that are no longer stored. With
    /// latest-per-key retention, superseded messages are left out of this list. They may still
    /// appear if the server cannot tell why they were deleted.
    pub missing: Vec<Range<u64>>,
    /// Id, key, subject, headers and other metadata. A rescheduled message has its current time in
    /// `deliver_at`.
    pub meta: Meta,
    /// MIME type of the body; empty means unspecified.
    pub content_type: String,
    /// The body.
    pub body: Bytes,
}

impl StoredMessage {
    /// Decodes the body as JSON.
    ///
    /// # Errors
    /// [`Error::WrongType`].
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| Error::WrongType {
            what: format!("the body of message {}", self.position),
            problem: error.to_string(),
        })
    }
}

/// Reads an unpartitioned queue, or one partition.
pub(crate) struct Log {
    calls: Caller,
    request: v1::ReadRequest,
    stream: Option<Streaming<v1::ReadResponse>>,
    leader: Option<Leader>,
    ready: VecDeque<v1::StoredMessage>,
    /// Gaps not yet reported, in position order.
    missing: VecDeque<Range<u64>>,
    /// The position to resume from; 0 before the first response.
    next: u64,
    backoff: Backoff,
    has_begun: bool,
    ended: bool,
}

impl Log {
    pub(crate) fn new(calls: Caller, queue: &str, start: Start, count: u64, follow: bool) -> Self {
        let request = v1::ReadRequest {
            namespace: calls.namespace(),
            queue: queue.to_owned(),
            start: Some(start.to_wire()),
            count,
            follow,
        };
        Self {
            calls,
            request,
            stream: None,
            leader: None,
            ready: VecDeque::new(),
            missing: VecDeque::new(),
            next: 0,
            backoff: Backoff::new(),
            has_begun: false,
            ended: false,
        }
    }

    /// Waits for the next stored message. After an error, the next call retries from the same
    /// position.
    pub(crate) async fn next(&mut self) -> Option<Result<StoredMessage, Error>> {
        loop {
            if let Poll::Ready(next) = self.try_next() {
                return next;
            }
            if let Err(error) = self.fill_buffer().await {
                return Some(Err(error));
            }
        }
    }

    /// Returns the next buffered message without waiting. `Poll::Pending` means that
    /// [`Log::fill_buffer`] must be called first.
    pub(super) fn try_next(&mut self) -> Poll<Option<Result<StoredMessage, Error>>> {
        match self.ready.pop_front() {
            Some(stored) => Poll::Ready(Some(self.decode_stored(stored))),
            None if self.ended => Poll::Ready(None),
            None => Poll::Pending,
        }
    }

    /// The positions after the last message read that are known to be no longer stored.
    pub(crate) fn missing(&self) -> impl Iterator<Item = Range<u64>> {
        let before = self
            .ready
            .front()
            .map_or(u64::MAX, |stored| stored.position);
        self.missing
            .iter()
            .filter(move |range| range.start < before)
            .cloned()
    }

    /// Whether the server has accepted the start position.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Continues in partition 0, after learning that the queue is partitioned.
    pub(super) fn bind_to_first(&mut self) {
        self.calls = self.calls.partition(0);
        self.request.namespace = self.calls.namespace();
        // Drop the old stream. It is not bound to a partition, so the server would end it anyway.
        self.stream = None;
    }

    fn decode_stored(&mut self, stored: v1::StoredMessage) -> Result<StoredMessage, Error> {
        let v1::StoredMessage {
            position,
            published_at_ms,
            message,
            due_at_ms,
        } = stored;
        let mut missing = Vec::new();
        while let Some(range) = self.missing.pop_front_if(|range| range.start < position) {
            missing.push(range);
        }
        if self.request.count > 0 {
            self.request.count -= 1;
            self.ended = self.request.count == 0;
        }
        let (mut meta, body, content_type) = decode(message)
            .map_err(|e| Error::Protocol(format!("message {position} is malformed: {e}")))?;
        let at = |ms| UNIX_EPOCH + Duration::from_millis(ms);
        let as_published = meta
            .delay
            .map(|delay| at(published_at_ms) + delay)
            .or(meta.deliver_at);
        // Detect a rescheduled message. A delivery time that was already past when the message was
        // published counts as the publish time.
        if due_at_ms != 0
            && as_published.is_some_and(|time| time.max(at(published_at_ms)) != at(due_at_ms))
        {
            meta.delay = None;
            meta.deliver_at = Some(at(due_at_ms));
        }
        Ok(StoredMessage {
            position,
            published_at_ms,
            missing,
            meta,
            content_type,
            body,
        })
    }

    /// Waits for the next response and buffers its messages.
    pub(super) async fn fill_buffer(&mut self) -> Result<(), Error> {
        if self.stream.is_none() {
            self.open().await?;
        }
        let Some(stream) = &mut self.stream else {
            return Ok(());
        };
        let gone = async {
            tokio::time::sleep(SILENCE).await;
            match &self.leader {
                Some(leader) => Box::pin(self.calls.router.await_leader_change(leader)).await,
                None => std::future::pending().await,
            }
        };
        let part = tokio::select! {
            biased;
            part = stream.message() => Some(part),
            () = gone => None,
            () = tokio::time::sleep(IDLE) => return Ok(()),
        };
        let Some(part) = part else {
            self.stream = None;
            return Ok(());
        };
        match part {
            Ok(Some(part)) => {
                self.backoff.reset();
                self.next = part.next;
                self.has_begun = true;
                for gap in part.missing {
                    match self.missing.back_mut() {
                        Some(last) if last.end == gap.from => last.end = gap.to,
                        _ => self.missing.push_back(gap.from..gap.to),
                    }
                }
                self.ready.extend(part.messages);
                Ok(())
            }
            Ok(None) => {
                // The read is complete, unless it follows the queue.
                self.ended = !self.request.follow;
                self.stream = None;
                Ok(())
            }
            Err(status) => {
                self.stream = None;
                let router = &self.calls.router;
                match (classify(&status), &self.leader) {
                    (Verdict::Final(error), _) => return Err(error),
                    (Verdict::Redirect { leader, answer }, Some(known)) => {
                        router.record_stream_end(known, leader, answer)
                    }
                    (Verdict::Retry { answer, .. }, Some(known)) => {
                        router.record_stream_end(known, None, answer)
                    }
                    _ => {}
                }
                tokio::time::sleep(
                    self.backoff
                        .wait(router.random())
                        .min(Duration::from_secs(1)),
                )
                .await;
                Ok(())
            }
        }
    }

    async fn open(&mut self) -> Result<(), Error> {
        if self.next > 0 {
            self.request.start = Some(Start::Position(self.next).to_wire());
        }
        let request = self.request.clone();
        let ask = |channel| {
            let request = request.clone();
            async move {
                let mut client =
                    QueuesClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
                Ok(client.read(request).await?.into_inner())
            }
        };
        let opened = self.calls.router.call(self.calls.deadline(), ask).await;
        let opened = opened.map_err(|failed| *failed.error)?;
        self.leader = Some(opened.leader);
        self.stream = Some(opened.value);
        Ok(())
    }
}
