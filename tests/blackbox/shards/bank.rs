//! Tests a bank that runs on one partitioned queue. Transfers between accounts in different
//! partitions must preserve the sum of all balances and the order of each account's postings. The
//! test crashes leaders, adds a node and restores a backup.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_client::{
    Client, DeliveryOrder, Error, Job, Message, QueueSettings, SubscriptionSettings, Transaction,
    partition_of,
};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use super::{add_node, assigned_nodes, run, shards, start};
use crate::harness::{Cluster, poll_until, runtime, s};

const QUEUE: &str = "postings";
const PARTITIONS: u32 = 4;
const OPENING_BALANCE: i64 = 1_000;

#[derive(Clone, Serialize, Deserialize)]
struct Transfer {
    from: String,
    to: String,
    amount: i64,
    /// The transfer's sequence number among those sent by `from`, starting at 1.
    number: u64,
}

/// One half of a transfer. The message's key is the account that it changes.
#[derive(Serialize, Deserialize)]
enum Posting {
    Debit(Transfer),
    Credit(Transfer),
}

/// An account. It is stored under its name, in the KV store of the partition that receives the
/// account's debits and credits.
#[derive(Default, Serialize, Deserialize)]
struct Account {
    /// The balance, relative to the opening balance. Accounts may be overdrawn.
    change: i64,
    last_debit: u64,
    /// The number of the last transfer credited, by sender.
    last_credit: BTreeMap<String, u64>,
    /// The number of postings that arrived twice or out of order.
    misplaced: u64,
}

/// The worker's handler. The acknowledgement, the new balance and the credit are one log entry. The
/// cluster then relays the credit to the other account's partition exactly once.
async fn apply_posting(job: Job<Posting>) -> Result<Transaction, Error> {
    let local = job.local();
    let (Posting::Debit(Transfer { from: name, .. }) | Posting::Credit(Transfer { to: name, .. })) =
        &job.value;
    let stored = local.kv().get(name).await?;
    let mut account: Account = stored
        .as_ref()
        .map(|entry| entry.json())
        .transpose()?
        .unwrap_or_default();
    let mut step = local.transaction().require_unchanged(name, stored.as_ref());
    match &job.value {
        Posting::Debit(transfer) => {
            account.change -= transfer.amount;
            account.misplaced += u64::from(transfer.number != account.last_debit + 1);
            account.last_debit = transfer.number;
            let credit = Message::new(Posting::Credit(transfer.clone())).key(transfer.to.clone());
            step = step.publish(&local.queue::<Posting>(QUEUE), credit);
        }
        Posting::Credit(transfer) => {
            account.change += transfer.amount;
            let previous = account
                .last_credit
                .insert(transfer.from.clone(), transfer.number);
            account.misplaced += u64::from(previous >= Some(transfer.number));
        }
    }
    Ok(step.put_json(name, &account))
}

/// A fixed sequence of transfers, so that the expected balances can be computed.
#[derive(Clone, Copy)]
struct Plan {
    accounts: u64,
    transfers: u64,
}

impl Plan {
    fn account_name(self, index: u64) -> String {
        format!("account-{}", index % self.accounts)
    }

    fn nth_transfer(self, nth: u64) -> Transfer {
        let from = self.account_name(nth);
        let number = nth / self.accounts + 1;
        let mut others = (nth..)
            .map(|index| self.account_name(index))
            .filter(|to| partition_of_account(to) != partition_of_account(&from));
        let to = others.nth(number as usize % 3).expect("an endless range");
        Transfer {
            from,
            to,
            amount: (nth % 97 + 1).cast_signed(),
            number,
        }
    }
}

fn partition_of_account(account: &str) -> u32 {
    partition_of(account.as_bytes(), PARTITIONS)
}

async fn submit_transfers(client: Client, plan: Plan, range: Range<u64>) -> Result<(), Error> {
    let producer = client.queue::<Posting>(QUEUE).producer().open().await?;
    let mut receipts = Vec::new();
    for transfer in range.map(|nth| plan.nth_transfer(nth)) {
        let key = transfer.from.clone();
        receipts.push(
            producer
                .send(Message::new(Posting::Debit(transfer)).key(key))
                .await?,
        );
    }
    for receipt in receipts {
        receipt.await?;
    }
    producer.close().await
}

/// The numbers of postings that are done and that are left.
fn count_done_and_left(rt: &Runtime, client: &Client) -> (u64, u64) {
    let (stat, in_transit) = rt
        .block_on(client.queues().stat_with_transit(QUEUE, "default"))
        .expect("counts");
    assert_eq!(stat.parked, 0);
    (stat.acknowledged, stat.length + in_transit)
}

/// Waits until no debits or credits are left to process. Partitions are counted at different
/// instants, so one count can miss a message that is moving between partitions. This therefore
/// waits for two equal counts in a row.
fn wait_until_drained(rt: &Runtime, client: &Client) {
    let mut before = count_done_and_left(rt, client);
    loop {
        let now = poll_until("progress", s(120), || {
            std::thread::sleep(s(1) / 4);
            Some(count_done_and_left(rt, client)).filter(|now| *now != before || now.1 == 0)
        });
        if std::mem::replace(&mut before, now) == now {
            return;
        }
    }
}

/// Checks the order of postings, the sum of all balances, and each balance. Returns the number of
/// transfers applied.
async fn audit_accounts(client: &Client, plan: Plan) -> u64 {
    let mut books = BTreeMap::new();
    for partition in 0..PARTITIONS {
        let kv = client.partition(partition).kv();
        let mut after = String::new();
        let mut has_more = true;
        while has_more {
            let (entries, more) = kv.list("account-", &after).await.expect("a page");
            has_more = more;
            for entry in entries {
                let account: Account = entry.json().expect("an account");
                assert_eq!(
                    (partition_of_account(&entry.key), account.misplaced),
                    (partition, 0),
                    "{}",
                    entry.key
                );
                after.clone_from(&entry.key);
                books.insert(entry.key, account);
            }
        }
    }
    let sum: i64 = books
        .values()
        .map(|account| OPENING_BALANCE + account.change)
        .sum();
    assert_eq!(
        sum,
        OPENING_BALANCE * plan.accounts.cast_signed(),
        "the sum of all balances"
    );
    let mut expected = BTreeMap::<String, i64>::new();
    let all = (0..plan.transfers).map(|nth| plan.nth_transfer(nth));
    for Transfer {
        from, to, amount, ..
    } in all.filter(|it| it.number <= books[&it.from].last_debit)
    {
        *expected.entry(from).or_default() -= amount;
        *expected.entry(to).or_default() += amount;
    }
    for (name, account) in &books {
        assert_eq!(account.change, expected[name], "the balance of {name}");
    }
    books.values().map(|account| account.last_debit).sum()
}

#[derive(Debug)]
enum Event {
    /// Kills and restarts the leader of this shard.
    Crash(usize),
    NewNode,
    Rebalance,
    Backup,
}

const EVENTS: [Event; 5] = [
    Event::Crash(1),
    Event::NewNode,
    Event::Rebalance,
    Event::Backup,
    Event::Crash(0),
];

fn leader_of(cluster: &Cluster, shard: usize) -> usize {
    poll_until("a leader", s(60), || {
        let leader = shards(cluster)[shard]["leader"].clone();
        cluster.nodes().iter().position(|node| leader == node.name)
    })
}

fn run_bank_scenario(plan: Plan) {
    let began = std::time::Instant::now();
    let log = |what: &str| println!("{:?}: {what}", began.elapsed());
    let mut cluster = start(0, &[]);
    let rt = runtime();
    let client = cluster.client(s(120));
    let backup = cluster.path("bank.backup");
    let by_key = SubscriptionSettings {
        order: DeliveryOrder::Key,
        ..SubscriptionSettings::default()
    };
    rt.block_on(client.queues().create_partitioned(
        QUEUE,
        PARTITIONS,
        0,
        by_key,
        QueueSettings::default(),
    ))
    .expect("a queue");
    log("the queue is created");
    let work = |client: &Client| {
        let _in_runtime = rt.enter();
        client
            .queue::<Posting>(QUEUE)
            .worker()
            .concurrency(plan.accounts as usize)
            .start(apply_posting)
    };

    let worker = work(&client);
    let share = plan.transfers / EVENTS.len() as u64;
    let mut saved = 0;
    for (event, first) in EVENTS.iter().zip((0..).step_by(share as usize)) {
        let victim = if let Event::Crash(shard) = event {
            Some(leader_of(&cluster, *shard))
        } else {
            None
        };
        let (done, _) = count_done_and_left(&rt, &client);
        let submitting = rt.spawn(submit_transfers(client.clone(), plan, first..first + share));
        poll_until("the worker is busy", s(120), || {
            (count_done_and_left(&rt, &client).0 > done).then_some(())
        });
        log(&format!("{event:?} after {done} postings"));
        victim.inspect(|index| cluster.kill(*index));
        match event {
            Event::Crash(_) => {}
            Event::NewNode => drop(add_node(&mut cluster, &[])),
            Event::Rebalance => {
                let has_moved = |shard| assigned_nodes(&cluster, shard).contains(&3).then_some(());
                poll_until("a shard on the new node", s(120), || {
                    (1..PARTITIONS.into()).find_map(has_moved)
                });
            }
            Event::Backup => {
                // An election interrupts the backup, so retry it.
                let line = format!("cluster backup {backup} --timeout 100s");
                poll_until("a backup", s(120), || {
                    (run(&cluster, &line).code == 0).then_some(())
                });
                saved = first;
            }
        }
        rt.block_on(submitting)
            .expect("no panic")
            .expect("every transfer is confirmed");
        victim.inspect(|index| cluster.restart(*index));
    }
    log("all are submitted");
    wait_until_drained(&rt, &client);
    rt.block_on(worker.stop()).expect("an orderly end");
    assert_eq!(rt.block_on(audit_accounts(&client, plan)), plan.transfers);

    log("the books are right");
    cluster.destroy();
    cluster.forget(3);
    cluster.set_flags(&["--restore-from", &backup]);
    (0..3).for_each(|index| cluster.node(index).start());
    (0..3).for_each(|index| cluster.node(index).wait_ready());
    let client = cluster.client(s(120));
    log(&format!(
        "restored, with (done, left) = {:?}",
        count_done_and_left(&rt, &client)
    ));
    let worker = work(&client);
    wait_until_drained(&rt, &client);
    rt.block_on(worker.stop()).expect("an orderly end");
    let restored = rt.block_on(audit_accounts(&client, plan));
    assert!(
        (saved..=saved + share).contains(&restored),
        "{restored} of at least {saved} transfers"
    );
}

#[test]
fn cross_partition_bank_transfers_preserve_the_total_balance_and_their_order() {
    run_bank_scenario(Plan {
        accounts: 200,
        transfers: 1_000,
    });
}

#[test]
#[ignore = "full tier: 100,000 transfers"]
fn many_cross_partition_bank_transfers_preserve_the_total_balance_and_their_order() {
    run_bank_scenario(Plan {
        accounts: 1_000,
        transfers: 100_000,
    });
}
