//! Wakes rate-limited producers when a message is due. It uses a sleeping thread instead of the
//! runtime's timer. That timer rounds up to a millisecond, and the rounding would count as broker
//! latency.

use std::sync::{Arc, Weak};

use tokio::sync::Notify;
use tokio::time::Instant;

/// One wake-up signal per producer.
#[derive(Clone)]
pub(crate) struct Alarms(Arc<Vec<Notify>>);

impl Alarms {
    /// Starts a thread that wakes each producer when its next message is due. The thread runs until
    /// all clones are dropped. Producers must wait for the same times that `due` returns. A
    /// producer that is woken too early waits for its next wake-up, a whole interval later.
    pub(crate) fn start(
        producers: u32,
        due: impl Fn(u32, u64) -> Instant + Send + 'static,
    ) -> Self {
        let bells = Arc::new((0..producers).map(|_| Notify::new()).collect::<Vec<_>>());
        let held = Arc::downgrade(&bells);
        #[expect(
            clippy::disallowed_methods,
            reason = "it measures real servers, which no simulation does"
        )]
        std::thread::spawn(move || wake_loop(&held, producers, due));
        Self(bells)
    }

    /// Waits until `due`.
    pub(crate) async fn wait(&self, producer: u32, due: Instant) {
        while Instant::now() < due {
            self.0[producer as usize].notified().await;
        }
    }
}

fn wake_loop(bells: &Weak<Vec<Notify>>, producers: u32, due: impl Fn(u32, u64) -> Instant) {
    for (seq, producer) in (0..).flat_map(|seq| (0..producers).map(move |producer| (seq, producer)))
    {
        #[expect(
            clippy::disallowed_methods,
            reason = "a timer of the runtime would be late by up to a millisecond"
        )]
        std::thread::sleep(due(producer, seq).saturating_duration_since(Instant::now()));
        let Some(bells) = bells.upgrade() else { return };
        bells[producer as usize].notify_one();
    }
}
