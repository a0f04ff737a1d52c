//! Simulates bank transfers between accounts in different partitions, to test cross-partition transactions.
//! Each transaction debits one account in the key-value store and publishes a numbered message that credits
//! the other account.

use std::collections::BTreeMap;

use quorate_client::{Client, Delivery, Error, KvEntry, Message, Transaction};
use serde::{Deserialize, Serialize};

use super::history::{Logs, Sender};
use super::{Workload, attach};

pub(super) const DEBITS: &str = "debits";
pub(super) const CREDITS: &str = "credits";

#[derive(Debug, Default, Serialize, Deserialize)]
struct Account {
    balance: i64,
    /// How many credits went to each account, and came from it.
    sent: BTreeMap<usize, usize>,
    received: BTreeMap<usize, usize>,
    /// The first credit that was not the next from its account. It is stored here because only a committed
    /// step counts, and its client may never learn the outcome.
    out_of_turn: Option<Credit>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Credit {
    from: usize,
    to: usize,
    amount: i64,
    turn: usize,
}

pub(super) async fn work(own: &Workload, client: &Client) {
    let mut teller = Sender::new(DEBITS, None);
    let ordering = own.write(async || teller.send(own, client, &[own.any_key()]).await);
    let debiting = async {
        loop {
            let mut consumer = attach(client, DEBITS, 8).await;
            while let Some(Ok(delivery)) = consumer.next().await {
                drop(debit(own, client, &delivery).await);
            }
        }
    };
    let crediting = async {
        loop {
            let mut consumer = attach(client, CREDITS, 8).await;
            while let Some(Ok(delivery)) = consumer.next().await {
                drop(credit(own, client, &delivery).await);
            }
        }
    };
    futures::future::join3(Box::pin(ordering), Box::pin(debiting), Box::pin(crediting)).await;
}

async fn debit(own: &Workload, client: &Client, delivery: &Delivery<usize>) -> Result<(), Error> {
    let (from, to, amount) =
        (own.history.key_of(delivery.value), own.any_key(), 1 + i64::from(own.below(99)));
    let (mut account, transaction) = load(own, client, from).await?;
    let turn = account.sent.entry(to).or_default();
    *turn += 1;
    let credit = Message::new(Credit { from, to, amount, turn: *turn }).key(own.keys[to].clone());
    account.balance -= amount;
    let transaction = transaction.put_json(&own.keys[from], &account).ack(delivery);
    transaction.publish(&client.queue::<Credit>(CREDITS), credit).commit().await.map(drop)
}

async fn credit(own: &Workload, client: &Client, delivery: &Delivery<Credit>) -> Result<(), Error> {
    let credit = delivery.value;
    let (mut account, transaction) = load(own, client, credit.to).await?;
    let turn = account.received.entry(credit.from).or_default();
    *turn += 1;
    if *turn != credit.turn {
        account.out_of_turn.get_or_insert(credit);
    }
    account.balance += credit.amount;
    transaction.put_json(&own.keys[credit.to], &account).ack(delivery).commit().await.map(drop)
}

/// An account, and a transaction in its partition that requires it to be unchanged.
async fn load(own: &Workload, client: &Client, key: usize) -> Result<(Account, Transaction), Error> {
    let (local, name) = (client.partition(own.partition_of(key)), &own.keys[key]);
    let seen = local.kv().get(name).await?;
    let account = seen.as_ref().map(KvEntry::json).transpose()?.unwrap_or_default();
    Ok((account, local.transaction().require_unchanged(name, seen.as_ref())))
}

/// Each debit was made once, each credit arrived once and in order, and the balances add up to zero.
pub(super) async fn check(own: &Workload, client: &Client, logs: &Logs) -> Result<(), Error> {
    let mut accounts = Vec::new();
    for key in 0..own.keys.len() {
        accounts.push(load(own, client, key).await?.0);
    }
    let sum: i64 = accounts.iter().map(|account| account.balance).sum();
    own.demand(sum == 0, || format!("the bank's sum is {sum}: {accounts:?}"));
    for (key, account) in accounts.iter().enumerate() {
        let ordered =
            logs[DEBITS].iter().flatten().filter(|number| own.history.key_of(**number) == key).count();
        let has_arrived = |(to, other): (usize, &Account)| other.received.get(&key) == account.sent.get(&to);
        let is_right = account.out_of_turn.is_none()
            && account.sent.values().sum::<usize>() == ordered
            && accounts.iter().enumerate().all(has_arrived);
        own.demand(is_right, || format!("account {key} is wrong after {ordered} debits: {accounts:?}"));
    }
    Ok(())
}
