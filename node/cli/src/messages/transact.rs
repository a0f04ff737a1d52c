//! `quorate transact`: acknowledges, publishes and writes keys in one atomic transaction.

use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Client, Committed, Message};
use quorate_terms::partitions::split;
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::partition::{self, OfNamespace, count_partitions, partition_suffix, with_partition};
use crate::units::duration;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Acknowledge a message, record the result and publish the next step:
    quorate transact --ack orders/audit:1:1 --put order/1=paid \\
      --publish shipping='order 1'
  Write a key only if it does not exist:
    quorate transact --put order/9=received --require-version order/9=0
  Publish only if the last position is 8 and the backlog is below 1000:
    quorate transact --publish orders=hello --require-tail orders=8 \\
      --require-below orders=1000
")]
pub(crate) struct Args {
    /// Acknowledge a message: QUEUE[/SUBSCRIPTION]:POSITION:TOKEN. `receive --no-ack -o json`
    /// prints the position and token. If a queue's name has a slash, add the subscription, such as
    /// /default. A subscription followed by @K, as in the HTTP API's lease handles, implies
    /// --partition K.
    #[arg(long, value_name = "LEASE")]
    ack: Vec<Lease>,
    /// Cancel a delayed message that is not due yet: QUEUE=ID.
    #[arg(long, value_name = "QUEUE=ID", value_parser = parse_pair::<String>)]
    cancel: Vec<(String, String)>,
    /// Remove a parked message from its subscription, unblocking the messages behind it:
    /// QUEUE[/SUBSCRIPTION]=POSITION.
    #[arg(long, value_name = "QUEUE=POSITION", value_parser = parse_pair::<u64>)]
    take_parked: Vec<(String, u64)>,
    /// Publish a message: QUEUE=BODY.
    #[arg(long, value_name = "QUEUE=BODY", value_parser = parse_pair::<String>)]
    publish: Vec<(String, String)>,
    /// Delay delivery of the published messages by this long [default: no delay].
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "publish")]
    delay: Option<Duration>,
    /// Write a key: KEY=VALUE.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair::<String>)]
    put: Vec<(String, String)>,
    /// Delete a key.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
    /// Commit only if the key has this version. 0 means it must not exist.
    #[arg(long, value_name = "KEY=VERSION", value_parser = parse_pair::<u64>)]
    require_version: Vec<(String, u64)>,
    /// Commit only if the last message published to the queue has this position. 0 means that none
    /// was ever published.
    #[arg(long, value_name = "QUEUE=POSITION", value_parser = parse_pair::<u64>)]
    require_tail: Vec<(String, u64)>,
    /// Commit only if the subscription has fewer messages than this: QUEUE[/SUBSCRIPTION]=LENGTH.
    #[arg(long, value_name = "QUEUE=LENGTH", value_parser = parse_pair::<u64>)]
    require_below: Vec<(String, u64)>,
    /// Run in this partition, which leases, positions, requirements and keys refer to. Published
    /// messages stay there too, if their queue has it [default: 0, without access to a partitioned
    /// queue's messages].
    #[arg(long, value_name = "K", value_parser = partition::number_parser())]
    partition: Option<u32>,
    #[command(flatten)]
    options: Options,
}

/// A lease, as `--ack` identifies it.
#[derive(Clone, Debug)]
struct Lease {
    queue: String,
    subscription: String,
    partition: Option<u32>,
    position: u64,
    token: u64,
}

impl FromStr for Lease {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong =
            || "expected QUEUE[/SUBSCRIPTION]:POSITION:TOKEN, such as orders:7:12".to_owned();
        let mut parts = text.rsplitn(3, ':');
        let mut number = || {
            parts
                .next()
                .and_then(|part| part.parse().ok())
                .ok_or_else(wrong)
        };
        let token = number()?;
        let position = number()?;
        let (queue, subscription) = queue_and_subscription(parts.next().ok_or_else(wrong)?);
        let (subscription, partition) = split(&subscription);
        Ok(Self {
            queue,
            subscription: subscription.to_owned(),
            partition,
            position,
            token,
        })
    }
}

/// Splits `QUEUE[/SUBSCRIPTION]`. An empty subscription means `default`.
fn queue_and_subscription(text: &str) -> (String, String) {
    let (queue, subscription) = text.rsplit_once('/').unwrap_or((text, ""));
    (queue.to_owned(), subscription.to_owned())
}

/// Parses `NAME=VALUE`.
fn parse_pair<T: FromStr>(text: &str) -> Result<(String, T), String> {
    let split = text
        .split_once('=')
        .ok_or_else(|| format!("{text:?} has no =; expected NAME=VALUE"))?;
    let value = split
        .1
        .parse()
        .map_err(|_| format!("{:?} is not a number", split.1))?;
    Ok((split.0.to_owned(), value))
}

impl Args {
    /// A client for the partition given by `--partition` or by the leases in `--ack`.
    async fn client(&self) -> Result<Client, Failure> {
        let mut named = self
            .ack
            .iter()
            .filter_map(|lease| lease.partition)
            .chain(self.partition);
        let partition = named.next();
        if named.any(|other| Some(other) != partition) {
            let action = "acknowledge the messages of each partition in a transaction of their own";
            return Err(Failure::usage(
                "a transaction runs in one partition, but several are named",
                action,
            ));
        }
        let has_keys = self.put.len() + self.delete.len() + self.require_version.len() > 0;
        let client = self.options.connect().await?;
        Ok(if partition.is_some() || has_keys {
            OfNamespace { partition }.bind(client).await
        } else {
            client
        })
    }
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let taken = args.ack.len() + args.cancel.len() + args.take_parked.len();
    if taken + args.publish.len() + args.put.len() + args.delete.len() == 0 {
        let action = "specify --ack, --cancel, --take-parked, --publish, --put or --delete; each may be repeated";
        return Err(Failure::usage("the transaction has no operations", action));
    }
    let client = args.client().await?;
    let mut transaction = client.transaction();
    for (key, version) in &args.require_version {
        transaction = transaction.require_version(key, *version);
    }
    for (queue, position) in &args.require_tail {
        transaction = transaction.require_tail(queue, *position);
    }
    for (at, length) in &args.require_below {
        let (queue, subscription) = queue_and_subscription(at);
        transaction = transaction.require_length_below(&queue, &subscription, *length);
    }
    for Lease {
        queue,
        subscription,
        position,
        token,
        ..
    } in &args.ack
    {
        transaction = transaction.ack_lease(queue, subscription, *position, *token);
    }
    for (queue, id) in &args.cancel {
        transaction = transaction.cancel(queue, id.as_str());
    }
    for (at, position) in &args.take_parked {
        let (queue, subscription) = queue_and_subscription(at);
        transaction = transaction.take_parked(&queue, &subscription, *position);
    }
    for (queue, body) in args.publish {
        let mut message = Message::new(Bytes::from(body));
        message.meta.delay = args.delay;
        transaction = transaction.publish(&client.raw_queue(queue), message);
    }
    for (key, value) in args.put {
        transaction = transaction.put(&key, value);
    }
    for key in &args.delete {
        transaction = transaction.delete(key);
    }
    let committed = transaction.commit().await?;
    report(&client, &committed, args.options.output).await
}

async fn report(client: &Client, committed: &Committed, output: Format) -> Result<(), Failure> {
    let mut partition = client.bound_partition();
    for placed in &committed.published {
        // The transaction is committed, so a failed lookup must not fail the command.
        if partition.is_none()
            && count_partitions(client, &placed.queue)
                .await
                .is_ok_and(|count| count > 0)
        {
            partition = Some(0);
        }
    }
    let positions = committed.receipts().map(|receipt| receipt.position);
    let versions = &committed.versions;
    let mut positions: Vec<u64> = positions.collect();
    if output == Format::Json {
        return print_json(&with_partition(
            partition,
            json!({ "positions": positions, "versions": versions }),
        ));
    }
    let list = |values: &[u64]| {
        values
            .iter()
            .map(u64::to_string)
            .collect::<Vec<_>>()
            .join(", ")
    };
    let mut line = format!("committed{}", partition_suffix(partition));
    let relayed = positions.extract_if(.., |position| *position == 0).count();
    if !positions.is_empty() {
        line.push_str(&format!("; stored at {}", list(&positions)));
    }
    if relayed > 0 {
        line.push_str(&format!("; {relayed} stored in other partitions"));
    }
    if !versions.is_empty() {
        line.push_str(&format!("; versions {}", list(versions)));
    }
    print_line(&line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_argument_is_parsed_into_queue_subscription_position_and_token() {
        let lease: Lease = "orders/audit:7:12".parse().unwrap();
        assert_eq!(
            (lease.queue.as_str(), lease.subscription.as_str()),
            ("orders", "audit")
        );
        assert_eq!((lease.position, lease.token), (7, 12));
        let lease: Lease = "a@1/default@2:7:12".parse().unwrap();
        assert_eq!(
            (&*lease.queue, &*lease.subscription, lease.partition),
            ("a@1", "default", Some(2))
        );
        for wrong in ["orders:7", "orders", "orders:x:1", "7:12"] {
            assert!(wrong.parse::<Lease>().is_err(), "{wrong}");
        }
        assert_eq!(
            parse_pair::<String>("k=a=b"),
            Ok(("k".into(), "a=b".into()))
        );
        assert!(parse_pair::<u64>("k=x").is_err() && parse_pair::<u64>("k").is_err());
    }
}
