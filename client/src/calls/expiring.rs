//! Gives each attempt of a removal an expiry time, which the leader enforces.
//!
//! An attempt that the network has delayed could otherwise remove messages that were published
//! after its retry succeeded. Each attempt first learns the leader's time, by sending a request
//! that has already expired. An older node ignores the header, and carries that request out.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::{CLOCK_HEADER, EXPIRES_HEADER, parse_clock};
use tokio::time::{Instant, sleep_until};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::Call;
use crate::connect::Channel;
use crate::router::ATTEMPT_MAX;

/// How long a request is valid at first.
const LIFETIME_FIRST: Duration = Duration::from_millis(500);
/// After this time, the link may just be slow, so the lifetime doubles whenever a request arrives
/// too late. The gateways give up earlier, and rely on the first lifetime.
const GROWTH_AFTER: Duration = Duration::from_secs(4);

pub(super) struct ExpiringCall {
    call: Call,
    began: Instant,
    lifetime: Mutex<Duration>,
    /// When the previous attempt will have expired.
    expired_at: Mutex<Option<Instant>>,
}

impl ExpiringCall {
    pub(super) fn new(call: Call) -> Self {
        Self {
            call,
            began: Instant::now(),
            lifetime: Mutex::new(LIFETIME_FIRST),
            expired_at: Mutex::default(),
        }
    }

    /// Makes one attempt, once the previous attempt can no longer take effect.
    pub(super) async fn send(&self, channel: Channel) -> Result<Bytes, Status> {
        let expired_at = *self.expired_at.lock();
        if let Some(at) = expired_at {
            sleep_until(at).await;
        }
        let mut expires = None;
        loop {
            let result = self.call.send_with(channel.clone(), header(expires)).await;
            let Some((term, now_ms)) = result.as_ref().err().and_then(leader_clock) else {
                return result;
            };
            let mut lifetime = self.lifetime.lock();
            if expires.is_some() && self.began.elapsed() > GROWTH_AFTER {
                *lifetime = (*lifetime * 2).min(ATTEMPT_MAX);
            }
            expires = Some((term, now_ms + lifetime.as_millis() as u64));
            *self.expired_at.lock() = Some(Instant::now() + *lifetime);
        }
    }
}

fn header(expires: Option<(u64, u64)>) -> MetadataMap {
    let (term, time_ms) = expires.unwrap_or_default();
    let mut metadata = MetadataMap::new();
    if let Ok(value) = format!("{term}:{time_ms}").parse() {
        metadata.insert(EXPIRES_HEADER, value);
    }
    metadata
}

/// The leader's term and time, if the status says that the request had expired.
fn leader_clock(status: &Status) -> Option<(u64, u64)> {
    parse_clock(status.metadata().get(CLOCK_HEADER)?.as_encoded_bytes())
}
