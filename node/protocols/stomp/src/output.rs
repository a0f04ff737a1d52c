//! Translates the AMQP channel's output to STOMP frames, and tracks the subscriptions and receipts
//! needed for that.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;

use parking_lot::{Mutex, MutexGuard};
use quorate_amqp::direct::Encoder;
use quorate_amqp::wire::protocol::{AMQPClass, basic, channel};

use crate::frame::{Version, Writer};
use crate::{Error, destination, properties};

#[derive(Default)]
pub(crate) struct Output(Mutex<State>);

#[derive(Default)]
pub(crate) struct State {
    pub(crate) version: Version,
    /// The connection's name, which makes its message ids unique.
    pub(crate) session: String,
    /// The subscriptions by number, which is also their AMQP consumer tag.
    pub(crate) subscribers: BTreeMap<u64, Subscriber>,
    /// The subscription and delivery tag of each unacknowledged message in [`AckMode::Cumulative`].
    pub(crate) cumulative: BTreeSet<(u64, u64)>,
    /// The client's frames that await a response from the channel, which answers in the same order.
    pub(crate) pending: VecDeque<Pending>,
}

pub(crate) struct Subscriber {
    /// The subscription's `id` header, which is optional in STOMP 1.0.
    pub(crate) id: Option<String>,
    pub(crate) mode: AckMode,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AckMode {
    Auto,
    Cumulative,
    Individual,
}

/// A client frame that is waiting for a response from the AMQP channel.
pub(crate) enum Pending {
    /// A `SEND` that awaits its publisher confirm. Holds the confirm's sequence number and the
    /// receipt id.
    Publish(u64, String),
    /// A frame that gets no publisher confirm. After the frame's own AMQP requests, the gateway
    /// sends a `channel.flow` as a marker. The channel answers in order, so `flow-ok` means that
    /// the frame is complete.
    Frame {
        receipt: Option<String>,
        /// The subscription that this frame ends. It is removed once its last message has been
        /// sent.
        ends: Option<u64>,
    },
}

impl Output {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn put_receipt(&self, out: &mut Vec<u8>, id: &str) {
        let mut frame = Writer::new(out, self.version, "RECEIPT");
        frame.header("receipt-id", id);
        frame.end();
    }

    /// Writes an `ERROR` frame, and ends the connection. The frame names the oldest outstanding
    /// receipt. That receipt belongs to the frame at fault, or to a later one.
    fn fail(&mut self, out: &mut Vec<u8>, mut error: Error) -> ControlFlow<()> {
        error.receipt = self.pending.drain(..).find_map(|it| match it {
            Pending::Publish(_, receipt) => Some(receipt),
            Pending::Frame { receipt, .. } => receipt,
        });
        tracing::info!(reason = ?error.to_string(), "closing a STOMP connection");
        error.put(out, self.version);
        ControlFlow::Break(())
    }

    fn put_delivery(
        &mut self,
        out: &mut Vec<u8>,
        of: &basic::Deliver,
        properties: &[u8],
        body: &[u8],
    ) {
        let number = of.consumer_tag.as_str().parse().unwrap_or_default();
        let id = format!("T_{number}@@{}@@{}", self.session, of.delivery_tag);
        let mut frame = Writer::new(out, self.version, "MESSAGE");
        if let Some(Subscriber { id: name, mode }) = self.subscribers.get(&number) {
            name.iter().for_each(|it| frame.header("subscription", it));
            if *mode != AckMode::Auto && self.version == Version::V12 {
                frame.header("ack", &id);
            }
            if *mode == AckMode::Cumulative {
                self.cumulative.insert((number, of.delivery_tag));
            }
        }
        let destination = destination::format(of.exchange.as_str(), of.routing_key.as_str());
        frame.header("destination", destination);
        frame.header("message-id", id);
        frame.header("redelivered", of.redelivered.to_string());
        properties::put(&mut frame, properties);
        frame.body(body);
    }

    /// Parses a `message-id` that this connection issued into its subscription number and delivery
    /// tag.
    pub(crate) fn parse_message_id(&self, id: &str) -> Option<(u64, u64)> {
        let (number, rest) = id.strip_prefix("T_")?.split_once("@@")?;
        let tag = rest.strip_prefix(&self.session)?.strip_prefix("@@")?;
        number.parse().ok().zip(tag.parse().ok())
    }
}

impl Encoder for Output {
    fn put_method(&self, out: &mut Vec<u8>, method: &AMQPClass) -> ControlFlow<()> {
        let mut state = self.lock();
        match method {
            AMQPClass::Basic(basic::AMQPMethod::Ack(ack)) => {
                let is_stored = |it: &mut Pending| matches!(it, Pending::Publish(number, _) if *number <= ack.delivery_tag);
                while let Some(Pending::Publish(_, id)) = state.pending.pop_front_if(is_stored) {
                    state.put_receipt(out, &id);
                }
            }
            AMQPClass::Channel(channel::AMQPMethod::FlowOk(_)) => {
                if let Some(Pending::Frame { receipt, ends }) = state.pending.pop_front() {
                    ends.and_then(|number| state.subscribers.remove(&number));
                    receipt.inspect(|id| state.put_receipt(out, id));
                }
            }
            AMQPClass::Basic(basic::AMQPMethod::Nack(_)) => {
                let detail = "a queue or a quota is full, or the body does not match its schema";
                return state.fail(out, Error::new("Message rejected", detail));
            }
            AMQPClass::Basic(basic::AMQPMethod::Cancel(_)) => {
                let detail = "the queue of a subscription was deleted";
                return state.fail(out, Error::new("Server cancelled subscription", detail));
            }
            AMQPClass::Channel(channel::AMQPMethod::Close(close)) => {
                return state.fail(out, Error::of_reply(close.reply_text.as_str()));
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn put_message(
        &self,
        out: &mut Vec<u8>,
        method: &AMQPClass,
        properties: &[u8],
        body: &[u8],
    ) -> ControlFlow<()> {
        let mut state = self.lock();
        match method {
            AMQPClass::Basic(basic::AMQPMethod::Deliver(of)) => {
                state.put_delivery(out, of, properties, body);
            }
            AMQPClass::Basic(basic::AMQPMethod::Return(of)) => {
                let text = format!("NOT_FOUND - no queue '{}'", of.routing_key);
                return state.fail(out, Error::of_reply(&text));
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn heartbeat(&self) -> &'static [u8] {
        b"\n"
    }
}
