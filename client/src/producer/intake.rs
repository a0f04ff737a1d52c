//! Encodes a message, and queues it once its session's in-flight window has space.
//!
//! Most sends need not wait. They take a fast path without futures. That path is compiled only
//! once, instead of once per message type.

use std::future::{Ready, ready};
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either};
use parking_lot::Mutex;
use quorate_terms::limits::REQUEST_BYTES_MAX;
use tokio::sync::{RwLockReadGuard, oneshot};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

use super::actor::Command;
use super::keyless::Detour;
use super::ledger::{self, Item};
use super::receipt::Pending;
use super::sessions::{Choice, Sessions};
use crate::error::Error;
use crate::message::{Encoder, Meta};

type Submitted<'a> = Either<Ready<Result<Pending, Error>>, BoxFuture<'a, Result<Pending, Error>>>;

pub(super) struct Intake {
    pub(super) sessions: Arc<Sessions>,
    encoder: Mutex<Encoder>,
}

/// The session chosen for a message. The guard keeps the partition count from changing meanwhile.
struct Routed<'a> {
    choice: Choice,
    _routing: RwLockReadGuard<'a, ()>,
}

impl Routed<'_> {
    /// Whether this message has no key and its session is still connecting. Such a message waits,
    /// so that it can go to another partition if the connection fails.
    fn awaits_connection(&self, now: Instant) -> bool {
        self.choice.is_keyless && self.choice.session.is_connecting(now)
    }
}

impl Intake {
    pub(super) fn new(sessions: Arc<Sessions>, content_type: &str) -> Self {
        Self {
            sessions,
            encoder: Mutex::new(Encoder::new(content_type)),
        }
    }

    #[inline(never)]
    pub(super) fn submit(&self, meta: Meta, body: Bytes) -> Submitted<'_> {
        let now = Instant::now();
        let routed = self.sessions.routing.try_read().ok().map(|routing| Routed {
            choice: self.sessions.choose_session(&meta, now),
            _routing: routing,
        });
        match routed {
            Some(routed) if !routed.awaits_connection(now) => self.admit(routed, meta, body, now),
            routed => {
                let waiting = async move {
                    let routed = self.route(routed, &meta).await;
                    self.admit(routed, meta, body, Instant::now()).await
                };
                Either::Right(waiting.boxed())
            }
        }
    }

    /// Chooses a message's session. Waits for any change of the partition count to finish and, for
    /// a keyless message, until a session is usable.
    async fn route<'a>(&'a self, first: Option<Routed<'a>>, meta: &Meta) -> Routed<'a> {
        let mut routed = match first {
            Some(routed) => routed,
            None => Routed {
                _routing: unconstrained(self.sessions.routing.read()).await,
                choice: self.sessions.choose_session(meta, Instant::now()),
            },
        };
        while routed.awaits_connection(Instant::now())
            && !self.sessions.await_connected(&routed.choice.session).await
        {
            self.sessions.open_all();
            routed.choice = self.sessions.choose_session(meta, Instant::now());
        }
        routed
    }

    /// Queues the message once the window has space for it.
    fn admit<'a>(
        &'a self,
        routed: Routed<'a>,
        meta: Meta,
        body: Bytes,
        now: Instant,
    ) -> Submitted<'a> {
        let message = self.encoder.lock().encode(meta, body);
        if message.len() > REQUEST_BYTES_MAX {
            let problem = format!(
                "message too large: {} bytes with metadata; the body limit is 16 MiB",
                message.len()
            );
            return Either::Left(ready(Err(Error::Encode(problem))));
        }
        let (_, window_bytes) = self.sessions.settings.limits.window;
        let share = ledger::message_size(&message).min(window_bytes) as u32;
        if routed.choice.session.shared.try_reserve(share) {
            return Either::Left(ready(self.enqueue(&routed, message, share, now)));
        }
        let waiting = async move {
            routed.choice.session.shared.reserve(share).await?;
            self.enqueue(&routed, message, share, Instant::now())
        };
        Either::Right(waiting.boxed())
    }

    fn enqueue(
        &self,
        routed: &Routed<'_>,
        message: Bytes,
        share: u32,
        now: Instant,
    ) -> Result<Pending, Error> {
        let Choice {
            ref session,
            route,
            is_keyless,
        } = routed.choice;
        let (reply, receipt) = oneshot::channel();
        let detour = route.entry.filter(|_| is_keyless).map(|from| Detour {
            sessions: Arc::downgrade(&self.sessions),
            from,
        });
        let item = Item {
            message,
            share,
            submitted_at: now,
            deadline: now + self.sessions.settings.calls.timeout,
            reply,
            detour,
        };
        let sent = session.commands.send(Command::Send(item));
        sent.map_err(|_| session.shared.failure())?;
        Ok(Pending { receipt, route })
    }
}
