//! A simulated producer that publishes bursts of messages in a session, which the server uses to
//! deduplicate them.
//!
//! The producer reopens the session after errors, after crashes and at random. The server then
//! reports the last sequence number that it stored. The producer uses that number to decide which
//! unconfirmed messages to resend.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use crate::history::What;
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::open_producer::Open;
use crate::workload::operations::{create_queue, open_producer, publish, simple};
use crate::workload::outbox::{Outbox, Reopened, SentMessage};
use crate::workload::plan::{ProducerPlan, QueuePlan, TTL_LONG_MS};

/// Once the workload stops, the producer reopens its session up to this many times to learn the
/// outcome of its unconfirmed messages.
const FINAL_ATTEMPTS: u32 = 10;

/// Why the producer left a session.
enum SessionEnd {
    /// The producer failed.
    Failed,
    /// The producer chose at random to reopen its session.
    Reopen,
    /// The workload is stopping.
    Over,
}

struct Producer {
    cx: Cx,
    plan: ProducerPlan,
    queue: QueuePlan,
    outbox: Rc<RefCell<Outbox>>,
    rng: Rng,
    /// Whether this process has created the queue.
    created: bool,
    /// Whether the last sequence number that the server reports for the session reveals which of
    /// this producer's messages were stored.
    resolves: bool,
}

pub(super) async fn run(cx: Cx, plan: ProducerPlan, outbox: Rc<RefCell<Outbox>>, rng: Rng) {
    let queue = cx.shared.plan.queues[plan.queue].clone();
    let resolves = plan.session.is_some() && !plan.shared_session && plan.ttl_ms == TTL_LONG_MS;
    let mut producer = Producer {
        cx,
        plan,
        queue,
        outbox,
        rng,
        created: false,
        resolves,
    };
    let mut last_tries = 0;
    loop {
        if producer.cx.is_stopping() {
            if !producer.has_resolvable_messages() || last_tries == FINAL_ATTEMPTS {
                return;
            }
            last_tries += 1;
        }
        match producer.open().await {
            Some((open, again)) => {
                let left = producer.publish_bursts(&open, again).await;
                producer.end_session(open, left).await;
            }
            None => tokio::time::sleep(Duration::from_millis(producer.rng.between(50, 1000))).await,
        }
    }
}

impl Producer {
    /// Whether the producer has unconfirmed messages whose outcome it can still learn.
    fn has_resolvable_messages(&self) -> bool {
        self.resolves && self.outbox.borrow().has_unconfirmed()
    }

    /// Opens the session, and also returns the messages to resend.
    async fn open(&mut self) -> Option<(Open, Vec<SentMessage>)> {
        if !self.created {
            create_queue::call(&self.cx, &self.queue).await.ok()?;
            self.created = true;
        }
        if !self.resolves {
            self.outbox.borrow_mut().on_closed();
        }
        let open = open_producer::call(&self.cx, &self.queue.name, &self.plan)
            .await
            .ok()?;
        let told = self.outbox.borrow_mut().on_opened(open.producer.last_seq());
        let again = match told {
            Reopened::Resolved { stored, again } => {
                if !stored.is_empty() || !again.is_empty() {
                    let bodies = |messages: &[SentMessage]| {
                        messages.iter().map(|l| l.body).collect::<Vec<_>>()
                    };
                    let stored = bodies(&stored);
                    let again = bodies(&again);
                    self.note(format!(
                        "according to last_seq: stored {stored:?}, to resend {again:?}"
                    ));
                }
                again
            }
            Reopened::Foreign => {
                self.note("last_seq does not match the previous producer session".into());
                Vec::new()
            }
        };
        Some((open, again))
    }

    fn note(&self, note: String) {
        self.cx.record_event(What::Note(note));
    }

    /// Publishes until an error, a planned reopen or the end of the workload.
    async fn publish_bursts(&mut self, open: &Open, again: Vec<SentMessage>) -> SessionEnd {
        for sent_message in again {
            if publish::call(&self.cx, open, sent_message, &self.outbox)
                .await
                .is_err()
            {
                return SessionEnd::Failed;
            }
        }
        loop {
            let burst = self.rng.between(self.plan.burst.0, self.plan.burst.1);
            for _ in 0..burst {
                if self.cx.is_stopping() {
                    return SessionEnd::Over;
                }
                let sent_message = publish::sample(&self.cx, &mut self.rng, self.plan.bytes);
                if publish::call(&self.cx, open, sent_message, &self.outbox)
                    .await
                    .is_err()
                {
                    return SessionEnd::Failed;
                }
            }
            if self.rng.percent(self.plan.flush_percent)
                && self
                    .cx
                    .with_hang_timeout(open.producer.flush())
                    .await
                    .is_err()
            {
                return SessionEnd::Failed;
            }
            if self.rng.percent(self.plan.reopen_percent) {
                return SessionEnd::Reopen;
            }
            self.cx.think(&mut self.rng, self.plan.every_ms).await;
        }
    }

    async fn end_session(&mut self, open: Open, left: SessionEnd) {
        match left {
            SessionEnd::Failed => drop(open),
            // Dropping the producer without closing it abandons the sends in flight.
            SessionEnd::Reopen if self.rng.percent(50) => drop(open),
            SessionEnd::Reopen => self.close(open).await,
            SessionEnd::Over => {
                let flushed = self
                    .cx
                    .with_hang_timeout(open.producer.flush())
                    .await
                    .is_ok();
                if flushed && self.rng.percent(50) {
                    self.close(open).await;
                }
            }
        }
        let most = if self.plan.shared_session { 4000 } else { 500 };
        let pause = Duration::from_millis(self.rng.between(10, most));
        // Dropping the producer fails the pending receipts. Wait so that those results get
        // recorded.
        if self.cx.is_stopping() {
            tokio::time::sleep(pause).await
        } else {
            self.cx.pause(pause).await
        }
    }

    async fn close(&mut self, open: Open) {
        if simple::close_producer(&self.cx, open).await.is_ok() {
            self.outbox.borrow_mut().on_closed();
        }
    }
}
