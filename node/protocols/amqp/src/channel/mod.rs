//! A channel's task, which processes requests in order, sends deliveries and closes the channel.

mod consumers;
mod deletion;
mod publisher;
mod request;
mod topology;
mod transaction;

use std::future::poll_fn;
use std::sync::Arc;

use amq_protocol::protocol::{AMQPClass, access, basic, channel, confirm, tx};
use futures::future::{BoxFuture, OptionFuture};
use tokio::sync::mpsc::UnboundedReceiver;

use consumers::Consumers;
pub(crate) use deletion::Arrival;
use deletion::Delays;
use publisher::{Outgoing, Publisher};
pub(crate) use request::{Command, Request};
use tokio::time::Instant;
use topology::Topology;
use transaction::Transaction;

use crate::declare::Arguments;
use crate::exception::{
    COMMAND_INVALID, Exception, NOT_IMPLEMENTED, PRECONDITION_FAILED, Result, method_ids,
};
use crate::limits::{ABANDONED_PUBLISH_WAIT, ABANDONED_WAIT, OUTBOX_BYTES_MAX};
use crate::message::REPLY_TO;
use crate::method;
use crate::shared::ConnectionState;

/// The response to a method, or `None` if the client asked for none.
type Answer = Result<Option<AMQPClass>>;

pub(crate) struct Channel {
    id: u16,
    shared: Arc<ConnectionState>,
    topology: Topology,
    publisher: Publisher,
    consumers: Consumers,
    transaction: Option<Transaction>,
    /// A method that is waiting for earlier publishes to be stored. It blocks later requests.
    next: Option<BoxFuture<'static, AMQPClass>>,
    delays: Delays,
    is_close_requested: bool,
}

impl Channel {
    pub(crate) fn new(id: u16, shared: Arc<ConnectionState>) -> Self {
        let publisher = Publisher::new(id, Arc::clone(&shared));
        let consumers = Consumers::new(id, Arc::clone(&shared));
        let topology = Topology::new(Arc::clone(&shared));
        Self {
            id,
            shared,
            topology,
            publisher,
            consumers,
            transaction: None,
            next: None,
            delays: Delays::new(),
            is_close_requested: false,
        }
    }

    /// The channel's task: processes requests until the sender of `inbox` is dropped.
    pub(crate) async fn run(mut self, mut inbox: UnboundedReceiver<Command>) {
        let shared = Arc::clone(&self.shared);
        let serve = async {
            let served = self.serve(&mut inbox).await;
            self.publisher.flush().await.and(served)
        };
        let served = shared
            .unless_abandoned(ABANDONED_PUBLISH_WAIT, Box::pin(serve))
            .await;
        self.transaction = None;
        let _ = Box::pin(
            self.shared
                .unless_abandoned(ABANDONED_WAIT, self.consumers.close()),
        )
        .await;
        if let Err(why) = served.flatten() {
            self.fail(why);
        }
        while let Some(command) = inbox.recv().await {
            self.is_close_requested |= matches!(command.request, Request::Close);
        }
        if self.is_close_requested {
            self.shared
                .outbox
                .send(self.id, &method!(Channel, channel::CloseOk {}));
        }
    }

    fn fail(&self, why: Exception) {
        if why.closes_connection() {
            let _ = self.shared.failure.set(why);
            self.shared.closing.cancel();
        } else {
            tracing::debug!(reason = ?why.to_string(), "closing an AMQP channel");
            self.shared.outbox.send(self.id, &why.close_method(self.id));
        }
    }

    async fn serve(&mut self, inbox: &mut UnboundedReceiver<Command>) -> Result {
        let shared = Arc::clone(&self.shared);
        let mut progress = shared.outbox.progress();
        let mut tick = Box::pin(tokio::time::sleep(self.consumers.tick_interval()));
        loop {
            progress.mark_unchanged();
            self.consumers
                .acknowledge_written(shared.outbox.written_bytes());
            let is_full =
                shared.outbox.backlog() > OUTBOX_BYTES_MAX && !shared.closing.is_cancelled();
            let can_deliver = self.consumers.can_deliver();
            let awaits_writer = is_full || self.consumers.awaits_writer(can_deliver);
            self.delays
                .observe(is_full, self.next.is_none() && inbox.is_empty());
            let needs_tick = self.consumers.needs_tick(can_deliver);
            tokio::select! {
                biased;
                () = &mut tick, if needs_tick => {
                    self.consumers.tick()?;
                    tick.set(tokio::time::sleep(self.consumers.tick_interval()));
                }
                stored = self.publisher.complete_batch() => stored?,
                Some(method) = OptionFuture::from(self.next.as_mut()) => {
                    self.next = None;
                    let cause = method_ids(&method);
                    let answer = Box::pin(self.handle_unless_late(method))
                        .await
                        .map_err(|why| why.caused_by(cause))?;
                    answer.inspect(|answer| shared.outbox.send(self.id, answer));
                    let soonest = tick.deadline().min(Instant::now() + self.consumers.tick_interval());
                    tick.as_mut().reset(soonest);
                }
                delivered = poll_fn(|cx| self.consumers.poll_deliver(cx)), if can_deliver => delivered?,
                command = inbox.recv(), if self.next.is_none() && !is_full => {
                    let Some(command) = command else { return Ok(()) };
                    self.handle_command(command)?;
                    for _ in 0..inbox.len() {
                        let Some(command) = self.next.is_none().then(|| inbox.try_recv().ok()).flatten() else { break };
                        self.handle_command(command)?;
                    }
                    self.consumers.end_finished_sessions(false);
                }
                _ = progress.changed(), if awaits_writer => {}
                () = shared.closing.cancelled(), if is_full => {}
            }
        }
    }

    fn handle_command(&mut self, command: Command) -> Result {
        let Command {
            request,
            share,
            arrival,
        } = command;
        if let Some(arrival) = arrival {
            self.delays.begin_method(arrival);
        }
        match request {
            Request::Publish(message, ticket) => {
                let message = Outgoing {
                    message,
                    replies: self.consumers.reply_queue(),
                    share,
                    ticket: Some(ticket),
                };
                match &mut self.transaction {
                    Some(transaction) => transaction.publish(&self.shared, message)?,
                    None => self.publisher.push(message),
                }
            }
            Request::Settle {
                tag,
                multiple,
                settlement,
                method,
            } => {
                let is_deferred = self.transaction.is_some();
                self.consumers
                    .settle(tag, multiple, settlement, is_deferred)
                    .map_err(|why| why.caused_by(method))?;
            }
            Request::Call(method, turn) => {
                let hurry = self.shared.interrupt_publish_waits();
                self.next = Some(Box::pin(async move {
                    let _held = (share, hurry);
                    turn.await;
                    method
                }));
            }
            Request::Begin => self.transaction = Some(Transaction::default()),
            Request::Refuse(why) => return Err(why),
            Request::Close => self.is_close_requested = true,
            Request::CloseOk => {}
        }
        Ok(())
    }

    async fn handle_unless_late(&mut self, method: AMQPClass) -> Answer {
        let deadline = deletion::is_deletion(&method).then(|| self.delays.deadline(&self.shared));
        let shared = Arc::clone(&self.shared);
        let handle = Box::pin(self.handle_method(method));
        let answer = match deadline {
            Some(deadline) => deadline.run(handle).await,
            None => shared
                .unless_abandoned(ABANDONED_WAIT, handle)
                .await
                .flatten(),
        };
        self.delays.end_method();
        answer
    }

    async fn handle_method(&mut self, method: AMQPClass) -> Answer {
        self.consumers.await_settles().await;
        // STOMP's receipts cover earlier settles, and come from `channel.flow`. A commit fails
        // first, since its receipt would otherwise fail after it has taken effect.
        if self.shared.outbox.has_encoder()
            && matches!(method, AMQPClass::Channel(_) | AMQPClass::Tx(_))
        {
            self.consumers.check_settles()?;
        }
        match method {
            AMQPClass::Exchange(method) => self.topology.handle_exchange(method).await,
            AMQPClass::Queue(method) => self.topology.handle_queue(method).await,
            AMQPClass::Basic(method) => self.handle_basic(method).await,
            AMQPClass::Tx(method) => self.handle_tx(method).await.map(Some),
            AMQPClass::Confirm(confirm::AMQPMethod::Select(_)) if self.transaction.is_some() => {
                Err(PRECONDITION_FAILED.with("cannot switch from tx to confirm mode"))
            }
            AMQPClass::Confirm(confirm::AMQPMethod::Select(select)) => {
                self.publisher.confirmed.get_or_insert(0);
                Ok((!select.nowait).then_some(method!(Confirm, confirm::SelectOk {})))
            }
            // Like RabbitMQ, reject a request to pause the flow.
            AMQPClass::Channel(channel::AMQPMethod::Flow(flow)) if !flow.active => {
                Err(NOT_IMPLEMENTED.with("active=false"))
            }
            AMQPClass::Channel(channel::AMQPMethod::Flow(_)) => {
                Ok(Some(method!(Channel, channel::FlowOk { active: true })))
            }
            AMQPClass::Access(access::AMQPMethod::Request(_)) => {
                Ok(Some(method!(Access, access::RequestOk {})))
            }
            _ => Err(unexpected_method()),
        }
    }

    async fn handle_basic(&mut self, method: basic::AMQPMethod) -> Answer {
        use basic::AMQPMethod::{Cancel, CancelOk, Consume, Get, Qos, Recover, RecoverAsync};
        match method {
            Qos(qos) => {
                self.consumers.set_prefetch(qos.prefetch_count, qos.global);
                Ok(Some(method!(Basic, basic::QosOk {})))
            }
            Consume(consume) => {
                let queue = match consume.queue.as_str() {
                    REPLY_TO if !consume.no_ack => {
                        return Err(PRECONDITION_FAILED.with("reply consumer cannot acknowledge"));
                    }
                    REPLY_TO if self.consumers.reply_queue().is_some() => {
                        return Err(PRECONDITION_FAILED.with("reply consumer already set"));
                    }
                    REPLY_TO => self.topology.declare_reply_queue().await?,
                    name => self.topology.resolve_queue_name(name)?.into(),
                };
                let consumer_tag = self
                    .consumers
                    .consume(&queue, &consume, &Arguments::from(&consume.arguments))
                    .await?;
                Ok((!consume.nowait).then_some(method!(Basic, basic::ConsumeOk { consumer_tag })))
            }
            Cancel(basic::Cancel {
                consumer_tag,
                nowait,
            }) => {
                self.consumers.cancel(&consumer_tag).await;
                Ok((!nowait).then_some(method!(Basic, basic::CancelOk { consumer_tag })))
            }
            CancelOk(_) => Ok(None),
            Get(get) => {
                let is_sent = self
                    .consumers
                    .get(
                        self.topology.resolve_queue_name(get.queue.as_str())?,
                        get.no_ack,
                    )
                    .await?;
                Ok((!is_sent).then_some(method!(Basic, basic::GetEmpty {})))
            }
            Recover(basic::Recover { requeue: true })
            | RecoverAsync(basic::RecoverAsync { requeue: true }) => {
                self.consumers
                    .settle(0, true, request::Settlement::Requeue, false)?;
                self.consumers.await_settles().await;
                Ok(matches!(method, Recover(_)).then_some(method!(Basic, basic::RecoverOk {})))
            }
            Recover(_) | RecoverAsync(_) => Err(NOT_IMPLEMENTED.with("requeue=false")),
            _ => Err(unexpected_method()),
        }
    }

    async fn handle_tx(&mut self, method: tx::AMQPMethod) -> Result<AMQPClass> {
        use tx::AMQPMethod::{Commit, Rollback, Select};
        match (method, &mut self.transaction) {
            (Select(_), _) if self.publisher.confirmed.is_some() => {
                Err(PRECONDITION_FAILED.with("cannot switch from confirm to tx mode"))
            }
            (Select(_), transaction) => {
                transaction.get_or_insert_default();
                Ok(method!(Tx, tx::SelectOk {}))
            }
            (Commit(_), Some(transaction)) => {
                std::mem::take(transaction)
                    .commit(self.id, &self.shared, &mut self.consumers)
                    .await?;
                self.transaction
                    .take_if(|_| self.publisher.confirmed.is_some());
                Ok(method!(Tx, tx::CommitOk {}))
            }
            (Rollback(_), Some(transaction)) => {
                *transaction = Transaction::default();
                self.consumers.roll_back();
                Ok(method!(Tx, tx::RollbackOk {}))
            }
            (Commit(_) | Rollback(_), None) => {
                Err(PRECONDITION_FAILED.with("channel is not transactional"))
            }
            _ => Err(unexpected_method()),
        }
    }
}

fn unexpected_method() -> Exception {
    COMMAND_INVALID.with("a client cannot send this method on a channel")
}
