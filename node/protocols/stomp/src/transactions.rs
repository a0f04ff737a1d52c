//! Keeps the frames of open transactions, and commits each in one log entry.

use std::collections::{BTreeMap, BTreeSet};

use quorate_amqp::direct::{Message, Session};
use quorate_amqp::limits::BUFFERED_BYTES_MAX;
use quorate_amqp::wire::protocol::{AMQPClass, queue};
use quorate_terms::limits::{SETTLE_RANGES_MAX, TRANSACTION_MESSAGES_MAX};

use crate::Error;
use crate::commands::{Commands, Settlement};
use crate::frame::Head;
use crate::limits::TRANSACTIONS_MAX;

#[derive(Default)]
pub(crate) struct Transactions(BTreeMap<String, Transaction>);

#[derive(Default)]
pub(crate) struct Transaction {
    messages: Vec<Message>,
    settlements: Vec<Settlement>,
    bytes: usize,
}

impl Transactions {
    pub(crate) fn begin(&mut self, head: &Head) -> Result<(), Error> {
        let name = head.id("transaction")?;
        let name = name.ok_or_else(|| Error::missing("transaction"))?;
        if self.0.len() == TRANSACTIONS_MAX {
            return Err(refused(format!(
                "a connection may have {TRANSACTIONS_MAX} transactions"
            )));
        }
        match self.0.insert(name.into(), Transaction::default()) {
            Some(_) => Err(refused(format!(
                "the transaction {name:?} has already begun"
            ))),
            None => Ok(()),
        }
    }

    pub(crate) fn end(&mut self, head: &Head) -> Result<Transaction, Error> {
        let name = head.require("transaction")?;
        self.0.remove(name).ok_or_else(|| not_begun(name))
    }

    pub(crate) fn add_message(
        &mut self,
        name: &str,
        mut message: Message,
        session: &Session,
    ) -> Result<(), Error> {
        let bytes = message.properties.len() + message.body.len();
        if self.0.values().map(|it| it.bytes).sum::<usize>() + bytes > BUFFERED_BYTES_MAX {
            return Err(refused(format!(
                "the open transactions of a connection may have {BUFFERED_BYTES_MAX} bytes"
            )));
        }
        let open = self.0.get_mut(name).ok_or_else(|| not_begun(name))?;
        if open.messages.len() == TRANSACTION_MESSAGES_MAX {
            return Err(refused(format!(
                "a transaction may send {TRANSACTION_MESSAGES_MAX} messages"
            )));
        }
        message.memory = session.reserve_for_transaction(bytes)?;
        open.bytes += bytes;
        open.messages.push(message);
        Ok(())
    }

    pub(crate) fn add_settlement(
        &mut self,
        name: &str,
        settlement: Settlement,
    ) -> Result<(), Error> {
        let open = self.0.get_mut(name).ok_or_else(|| not_begun(name))?;
        if open.settlements.len() == SETTLE_RANGES_MAX {
            return Err(refused(format!(
                "a transaction may settle {SETTLE_RANGES_MAX} messages"
            )));
        }
        open.settlements.push(settlement);
        Ok(())
    }
}

impl Commands {
    pub(crate) async fn commit(&mut self, head: &Head) -> Result<(), Error> {
        let transaction = self.transactions.end(head)?;
        // Check first that the target queues exist. Otherwise the channel would commit the other
        // messages, and only then report the missing queue.
        let methods = transaction.messages.iter().map(|it| &it.method);
        let queues = methods
            .filter(|it| it.mandatory)
            .map(|it| it.routing_key.clone());
        for queue in BTreeSet::from_iter(queues) {
            let check = queue::Declare {
                queue,
                passive: true,
                nowait: true,
                ..Default::default()
            };
            let check = AMQPClass::Queue(queue::AMQPMethod::Declare(check));
            self.session.call(check, 0).await;
        }
        self.session.begin().await;
        for message in transaction.messages {
            self.session.publish(message).await;
        }
        for settlement in transaction.settlements {
            self.settle(settlement).await;
        }
        self.session.commit().await;
        Ok(())
    }
}

fn refused(detail: String) -> Error {
    Error::new("Bad transaction", detail)
}

fn not_begun(name: &str) -> Error {
    refused(format!("the transaction {name:.64} has not begun"))
}
