//! The requests that a channel's task processes.

use std::sync::Arc;

use amq_protocol::protocol::{AMQPClass, basic, channel};
use futures::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;

use super::Arrival;
use crate::exception::{Exception, method_ids};
use crate::message::Published;
use crate::shared::{Barrier, Ticket};

pub(crate) struct Command {
    pub(crate) request: Request,
    /// The request's permit from the connection's memory budget for unprocessed requests.
    pub(crate) share: OwnedSemaphorePermit,
    /// Set only for a [`Request::Call`].
    pub(crate) arrival: Option<Arrival>,
}

pub(crate) enum Request {
    Publish(Published, Arc<Ticket>),
    Settle {
        tag: u64,
        multiple: bool,
        settlement: Settlement,
        method: (u16, u16),
    },
    /// Any other method. The future completes once the connection's earlier publishes are stored.
    Call(AMQPClass, BoxFuture<'static, ()>),
    /// Opens a single transaction on a channel in confirm mode. Only gateways for other protocols,
    /// such as STOMP, send this, since AMQP forbids transactions in confirm mode.
    Begin,
    Refuse(Exception),
    Close,
    CloseOk,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Settlement {
    Ack,
    Requeue,
    Reject,
}

impl Request {
    pub(crate) fn of(method: AMQPClass, barrier: &mut Barrier) -> Self {
        let negative = |requeue| {
            if requeue {
                Settlement::Requeue
            } else {
                Settlement::Reject
            }
        };
        let (tag, multiple, settlement) = match &method {
            AMQPClass::Basic(basic::AMQPMethod::Ack(ack)) => {
                (ack.delivery_tag, ack.multiple, Settlement::Ack)
            }
            AMQPClass::Basic(basic::AMQPMethod::Nack(nack)) => {
                (nack.delivery_tag, nack.multiple, negative(nack.requeue))
            }
            AMQPClass::Basic(basic::AMQPMethod::Reject(reject)) => {
                (reject.delivery_tag, false, negative(reject.requeue))
            }
            AMQPClass::Channel(channel::AMQPMethod::Close(_)) => return Self::Close,
            AMQPClass::Channel(channel::AMQPMethod::CloseOk(_)) => return Self::CloseOk,
            _ => return Self::Call(method, barrier.wait()),
        };
        Self::Settle {
            tag,
            multiple,
            settlement,
            method: method_ids(&method),
        }
    }
}
