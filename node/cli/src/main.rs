//! The `quorate` command. This file parses the arguments and dispatches to one module per
//! subcommand.
//!
//! Exit codes: 0 success, 1 rejected or failed, 2 usage error, 3 timeout, 4 no leader or no
//! connection. A node can also exit with 5 (data directory is gone), 6 (shutdown timed out on an
//! unresponsive disk), 7 (unsupported data format version), 8 (removed from the cluster) or 9
//! (state diverged from the other replicas).

mod access;
mod allocator;
mod amqp;
#[cfg(feature = "node")]
mod backup;
mod bench;
mod build_info;
#[cfg(feature = "node")]
mod chaos;
mod choices;
mod clock;
mod cluster;
mod definitions;
mod exchange;
mod failure;
mod help;
#[cfg(feature = "node")]
mod inspect;
mod messages;
mod monitor;
mod namespace;
mod options;
mod output;
mod partition;
mod queue;
mod relay;
#[cfg(all(test, feature = "node"))]
mod released_test;
mod schema;
#[cfg(feature = "node")]
mod server;
mod shard;
mod stop;
#[cfg(feature = "node")]
mod stopped;
mod sub;
mod units;
mod workflow;

use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{FromArgMatches as _, Parser, Subcommand};

use access::audit;
use access::context;
use access::grant;
use access::tls;
use access::token;
use access::user;
use access::whoami;
use failure::Failure;
use failure::advice;
use failure::advice::Invocation;
use failure::habits;
use failure::outage;
use failure::suggest;
use help::completions;
use help::man;
use messages::copy;
use messages::delayed;
use messages::kv;
use messages::message;
use messages::parked;
use messages::peek;
use messages::publish;
use messages::read;
use messages::receive;
use messages::request;
use messages::route;
use messages::schedule;
use messages::signal;
use messages::transact;
use monitor::consumers;
use monitor::debug;
use monitor::explain;
use monitor::groups;
use monitor::health;
use monitor::producers;
use monitor::stat;
use monitor::trace;
use monitor::transactions;
use options::Options;
use output::Format;
use output::table;

/// A message broker replicated with Raft.
#[derive(Parser)]
#[command(
    name = "quorate",
    version = build_info::VERSION.as_str(),
    propagate_version = true,
    after_help = "\
Examples:
  Start a local cluster, in another terminal:
    quorate dev --ephemeral
  Create a queue, publish a message and receive it:
    quorate queue create invoices --order total
    quorate publish invoices '{\"id\":1}'
    quorate receive invoices --count 1

Write durations as 500ms, 5s or 7d, sizes as 64KiB or 10GiB, and times as 2026-12-24T18:00:00Z.
Options go after the subcommand. Every subcommand has help with examples: `quorate publish --help`.
Exit codes: 0 success, 1 rejected or failed, 2 usage error, 3 timeout, 4 no leader or no connection.
"
)]
struct Cli {
    #[command(subcommand)]
    subcommand: Cmd,
}

#[derive(Subcommand)]
enum Cmd {
    /// Run a local development cluster in one process.
    #[cfg(feature = "node")]
    Dev(server::dev::Args),
    /// Run one node of a cluster.
    #[cfg(feature = "node")]
    Serve(Box<server::serve::Args>),
    /// Run your workers and a test against a temporary cluster, with faults.
    #[cfg(feature = "node")]
    Chaos(Box<chaos::Args>),
    /// Run a temporary cluster that a test fixture controls.
    #[cfg(feature = "node")]
    TestCluster(chaos::fixture::Args),
    /// Create, list, show, update, purge and delete queues.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Create a queue and show it:
    quorate queue create orders
    quorate queue show orders
"
    )]
    Queue(Box<queue::Cmd>),
    /// Manage the subscriptions (consumer groups) of a queue.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Add a second subscription, which tracks its own progress:
    quorate sub create orders audit
    quorate sub list orders
"
    )]
    Sub(sub::Cmd),
    /// Start, signal, inspect, resume and cancel the runs of workflows.
    #[command(subcommand, after_help = workflow::EXAMPLES)]
    Workflow(Box<workflow::Cmd>),
    /// Publish the rows of a PostgreSQL table, which applications insert in their transactions.
    #[command(subcommand, after_help = relay::outbox::EXAMPLES)]
    Outbox(Box<relay::outbox::Cmd>),
    /// Post a queue's messages to an HTTP endpoint.
    Push(Box<relay::push::Args>),
    /// Publish a message, or messages from a file, to a queue.
    Publish(publish::Args),
    /// Publish a message by subject to every queue with a matching route.
    Route(route::Args),
    /// Receive messages, print them and acknowledge them.
    Receive(receive::Args),
    /// Send a request and wait for its reply, up to --timeout.
    Request(request::Args),
    /// Signal an event that a transaction waits for.
    Signal(signal::Args),
    /// Show messages and their delivery state without consuming them.
    Peek(peek::Args),
    /// Read a queue's stored messages like a log, without consuming them.
    Read(read::Args),
    /// Copy a queue's stored messages to another queue, exactly once.
    Copy(copy::Args),
    /// Show a message's history: publish, deliveries and outcome.
    Trace(trace::Args),
    /// Explain why messages are not being delivered.
    Explain(explain::Args),
    /// List a subscription's consumers and their in-flight messages.
    Consumers(consumers::Args),
    /// List producer sessions, which deduplicate retried publishes.
    Producers(producers::Args),
    /// List the offsets and lag of Kafka consumer groups.
    Groups(groups::Args),
    /// List or abort the open transactions of Kafka producers.
    Transactions(transactions::Args),
    /// List, redrive, discard or move parked (dead-lettered) messages.
    #[command(
        subcommand,
        after_help = "\
Examples:
  List the parked messages, then retry them:
    quorate parked list orders
    quorate parked redrive orders
"
    )]
    Parked(parked::Cmd),
    /// Show the status of a message by its id, or cancel it.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Show what happened to a message, and cancel it:
    quorate message status orders remind-8
    quorate message cancel orders remind-8
"
    )]
    Message(message::Cmd),
    /// Cancel or reschedule delayed messages.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Cancel one delayed message and postpone another:
    quorate delayed cancel orders 7
    quorate delayed reschedule orders --id remind-8 --delay 1h
"
    )]
    Delayed(delayed::Cmd),
    /// Publish messages on a cron schedule.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Publish a message every night, and list the schedules:
    quorate schedule create nightly orders report --cron @daily --tz Asia/Tokyo
    quorate schedule list
"
    )]
    Schedule(schedule::Cmd),
    /// Manage the schemas of message bodies.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Register a schema, and list the subjects:
    echo '\"string\"' | quorate schema register orders-key - --format avro
    quorate schema list
"
    )]
    Schema(schema::Cmd),
    /// Manage exchanges and bindings, which route messages to queues.
    #[command(subcommand)]
    Exchange(exchange::Cmd),
    /// Migrate from RabbitMQ.
    #[command(subcommand)]
    Amqp(amqp::Cmd),
    /// Acknowledge, publish and write keys in one atomic transaction.
    Transact(transact::Args),
    /// Read, write and watch keys in the namespace's key-value store.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Write a key and read it back:
    quorate kv put order/1 paid
    quorate kv get order/1
"
    )]
    #[command(alias = "state")]
    Kv(kv::Cmd),
    /// Show exact message counts for a subscription of a queue.
    Stat(stat::Args),
    /// Show cluster status; manage members, backups and upgrades.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Show the leader, replication lag and disk space:
    quorate cluster status
    quorate cluster status --watch
"
    )]
    Cluster(cluster::Cmd),
    /// List shards, and move their replicas.
    #[command(subcommand, after_help = shard::EXAMPLES)]
    Shard(shard::Cmd),
    /// Verify a backup made by `cluster backup`.
    #[cfg(feature = "node")]
    #[command(subcommand, after_help = backup::EXAMPLES)]
    Backup(backup::Cmd),
    /// Read the data directory of a stopped node.
    #[cfg(feature = "node")]
    Inspect(inspect::Args),
    /// Export the definitions of namespaces, queues, subscriptions and users.
    Export(definitions::export::Args),
    /// Create or update definitions from an exported file.
    Import(definitions::import::Args),
    /// Run a health check, for scripts and probes.
    Health(health::Args),
    /// Collect diagnostics for troubleshooting.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Create an archive for a bug report, with the default or a given name:
    quorate debug bundle
    quorate debug bundle monday.tar
"
    )]
    Debug(debug::Cmd),
    /// Benchmark the cluster and verify its delivery guarantees.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Measure throughput and latency:
    quorate bench pipeline --seconds 2
    quorate bench publish --size 16KiB --seconds 2
"
    )]
    Bench(bench::Cmd),
    /// Manage namespaces, which isolate queues, sessions and keys, and their quotas.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Create a namespace for a team, and a queue in it:
    quorate namespace create shop --max-queues 100
    quorate queue create invoices --namespace shop
"
    )]
    Namespace(namespace::Cmd),
    /// Manage users. Authentication is disabled until the first user is created.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Create an administrator; every later command must authenticate:
    quorate user create ada --admin --token laptop --to ada.token
    quorate user list --token-file ada.token
"
    )]
    User(user::Cmd),
    /// Create and revoke authentication tokens.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Create a token for a server, then revoke it:
    quorate token create shop server-7 --to shop.token --token-file ada.token
    quorate token revoke shop server-7 --token-file ada.token
"
    )]
    Token(token::Cmd),
    /// Grant and revoke user permissions.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Allow a user to publish to a queue and consume from it:
    quorate grant add shop publish,consume orders --token-file ada.token
  Revoke one of the permissions:
    quorate grant remove shop consume orders --token-file ada.token
"
    )]
    Grant(grant::Cmd),
    /// Show the audit log: the last 100,000 administrative operations.
    Audit(audit::Args),
    /// Log in with a password, and save an expiring token for later commands.
    Login(context::Login),
    /// Manage named connection settings.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Save connection settings as a context, and list the contexts:
    quorate context add here --endpoint http://127.0.0.1:7400
    quorate context list
"
    )]
    Context(context::Cmd),
    /// Show the authenticated user and its permissions.
    Whoami(whoami::Args),
    /// Check whether a user has a permission.
    Can(whoami::Can),
    /// Create a certificate authority (CA) and issue TLS certificates.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Create a CA, and a certificate for a node on this machine:
    quorate tls init --dir tls-here
    quorate tls issue n1 --dir tls-here
"
    )]
    Tls(tls::Cmd),
    /// Print a shell completion script.
    Completions(completions::Args),
    /// Print a man page, or write all man pages to a directory.
    Man(man::Args),
}

/// Parses the command line, runs the subcommand, and reports any failure.
fn main() -> ExitCode {
    let matches = match help::command().try_get_matches() {
        Ok(matches) => matches,
        // clap exits with 2 on a usage error.
        Err(error) => {
            return habits::explain(&error)
                .unwrap_or_else(|| error.exit())
                .report(Format::Table);
        }
    };
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let typed = Invocation::new(&matches);
    let options = Options::of(typed.given);
    let format = typed
        .given
        .try_get_one("output")
        .ok()
        .flatten()
        .copied()
        .unwrap_or(Format::Table);
    if options.as_ref().is_some_and(|options| options.wide) {
        table::keep_all_columns();
    }
    if options.is_some() && typed.given.value_source("timeout") == Some(ValueSource::CommandLine) {
        options::disable_fail_fast();
    }
    let runtime = match runtime_for(&mut cli.subcommand) {
        Ok(runtime) => runtime,
        Err(error) => {
            return Failure::new(format!("failed to start the async runtime: {error}"), "")
                .report(format);
        }
    };
    let outcome = runtime.block_on(async {
        let (failure, options) = match (run(cli.subcommand).await, &options) {
            (Err(failure), Some(options)) => (
                suggest::add_suggestions(failure, options, typed.queue()).await,
                options,
            ),
            (outcome, _) => return outcome,
        };
        Err(outage::explain_failure(advice::adapt_hint(failure, &typed), options).await)
    });
    // Do not wait for the runtime's threads, because a read of standard input cannot be
    // interrupted.
    runtime.shutdown_background();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(format),
    }
}

fn runtime_for(subcommand: &mut Cmd) -> std::io::Result<tokio::runtime::Runtime> {
    match subcommand {
        #[cfg(feature = "node")]
        Cmd::Serve(args) => args.runtime(),
        _ => tokio::runtime::Runtime::new(),
    }
}

async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        #[cfg(feature = "node")]
        Cmd::Dev(args) => Box::pin(server::dev::run(args)).await,
        #[cfg(feature = "node")]
        Cmd::Serve(args) => Box::pin(server::serve::run(*args)).await,
        #[cfg(feature = "node")]
        Cmd::Chaos(args) => Box::pin(chaos::run(*args)).await,
        #[cfg(feature = "node")]
        Cmd::TestCluster(args) => Box::pin(chaos::fixture::run(args)).await,
        Cmd::Queue(subcommand) => queue::run(*subcommand).await,
        Cmd::Sub(subcommand) => sub::run(subcommand).await,
        Cmd::Workflow(subcommand) => Box::pin(workflow::run(*subcommand)).await,
        Cmd::Outbox(subcommand) => Box::pin(relay::outbox::run(*subcommand)).await,
        Cmd::Push(args) => Box::pin(relay::push::run(*args)).await,
        Cmd::Read(args) => Box::pin(read::run(args)).await,
        Cmd::Explain(args) => explain::run(args).await,
        Cmd::Consumers(args) => consumers::run(args).await,
        Cmd::Producers(args) => producers::run(args).await,
        Cmd::Transactions(args) => transactions::run(args).await,
        Cmd::Groups(args) => groups::run(args).await,
        Cmd::Parked(subcommand) => parked::run(subcommand).await,
        Cmd::Message(subcommand) => message::run(subcommand).await,
        Cmd::Delayed(subcommand) => delayed::run(subcommand).await,
        Cmd::Publish(args) => Box::pin(publish::run(args)).await,
        Cmd::Exchange(subcommand) => Box::pin(exchange::run(subcommand)).await,
        Cmd::Amqp(subcommand) => Box::pin(amqp::run(subcommand)).await,
        Cmd::Route(args) => route::run(args).await,
        Cmd::Schedule(subcommand) => Box::pin(schedule::run(subcommand)).await,
        Cmd::Schema(subcommand) => Box::pin(schema::run(subcommand)).await,
        Cmd::Receive(args) => Box::pin(receive::run(args)).await,
        Cmd::Request(args) => request::run(args).await,
        Cmd::Signal(args) => signal::run(args).await,
        Cmd::Peek(args) => peek::run(args).await,
        Cmd::Copy(args) => Box::pin(copy::run(args)).await,
        Cmd::Trace(args) => trace::run(args).await,
        Cmd::Transact(args) => transact::run(args).await,
        Cmd::Kv(subcommand) => kv::run(subcommand).await,
        Cmd::Stat(args) => stat::run(args).await,
        Cmd::Shard(subcommand) => shard::run(subcommand).await,
        Cmd::Cluster(subcommand) => cluster::run(subcommand).await,
        #[cfg(feature = "node")]
        Cmd::Backup(subcommand) => backup::run(subcommand).await,
        #[cfg(feature = "node")]
        Cmd::Inspect(args) => Box::pin(inspect::run(args)).await,
        Cmd::Export(args) => definitions::export::run(args).await,
        Cmd::Import(args) => Box::pin(definitions::import::run(args)).await,
        Cmd::Health(args) => health::run(args).await,
        Cmd::Debug(subcommand) => Box::pin(debug::run(subcommand)).await,
        Cmd::Bench(subcommand) => Box::pin(bench::run(subcommand)).await,
        Cmd::Tls(subcommand) => tls::run(&subcommand),
        Cmd::Namespace(subcommand) => namespace::run(subcommand).await,
        Cmd::User(subcommand) => user::run(subcommand).await,
        Cmd::Token(subcommand) => token::run(subcommand).await,
        Cmd::Grant(subcommand) => grant::run(subcommand).await,
        Cmd::Audit(args) => audit::run(args).await,
        Cmd::Login(args) => context::login(args).await,
        Cmd::Context(subcommand) => context::run(subcommand),
        Cmd::Whoami(args) => whoami::run(args).await,
        Cmd::Can(args) => whoami::can(args).await,
        Cmd::Completions(args) => completions::run(&args),
        Cmd::Man(args) => man::run(&args),
    }
}

#[cfg(test)]
#[path = "main_test.rs"]
mod tests;
