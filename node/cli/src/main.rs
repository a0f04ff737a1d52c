//! The `quorate` command: one file a verb, this one only dispatches.
//!
//! Exit codes: 0 done, 1 refused or failed, 2 wrong usage, 3 ran out of time, 4 no leader or no connection;
//! of a node, 5 its data directory is gone, 6 it was asked to stop and its disk did not answer in time, 7 its
//! program cannot read what the cluster writes, 8 it was removed from the cluster, 9 its state differs.

mod advice;
mod audit;
#[cfg(feature = "node")]
mod backup;
mod bench;
mod clock;
mod cluster;
mod completions;
mod consumers;
mod context;
mod copy;
mod debug;
mod definitions;
mod delayed;
mod differs;
mod excerpt;
mod explain;
mod failure;
mod frame;
mod grant;
mod habits;
mod health;
mod help;
#[cfg(feature = "node")]
mod inspect;
mod json;
mod kv;
mod man;
mod namespace;
mod options;
mod output;
mod parked;
mod peek;
mod producers;
mod publish;
mod queue;
mod read;
mod receive;
mod request;
mod route;
mod schedule;
mod secret;
#[cfg(feature = "node")]
mod server;
mod stat;
mod stop;
#[cfg(feature = "node")]
mod stopped;
mod sub;
mod suggest;
mod table;
mod tls;
mod token;
mod trace;
mod transact;
mod units;
mod user;
mod wait_notice;
mod watch;
mod whoami;

use std::process::ExitCode;

use clap::{FromArgMatches as _, Parser, Subcommand};

use advice::Typed;
use failure::Failure;
use options::Options;
use output::Format;

/// A queue cluster in which every change is a Raft log entry.
#[derive(Parser)]
#[command(
    name = "quorate",
    version,
    propagate_version = true,
    after_help = "\
Examples:
  A cluster to try it with, in another terminal:
    quorate dev --ephemeral
  A queue, a message in, a message out:
    quorate queue create invoices --order total
    quorate publish invoices '{\"id\":1}'
    quorate receive invoices --count 1

Durations read 500ms, 5s, 7d; sizes 64KiB, 10GiB; times 2026-12-24T18:00:00Z. Every verb has help with examples: `quorate publish --help`.
Exit codes: 0 done, 1 refused or failed, 2 wrong usage, 3 ran out of time, 4 no leader or no connection.
"
)]
struct Cli {
    #[command(subcommand)]
    subcommand: Cmd,
}

#[derive(Subcommand)]
enum Cmd {
    /// A whole cluster in one process, for trying it.
    #[cfg(feature = "node")]
    Dev(server::dev::Args),
    /// One node.
    #[cfg(feature = "node")]
    Serve(Box<server::serve::Args>),
    /// Create, list, show, update, purge and delete queues.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Make one, and see what it holds:
    quorate queue create orders
    quorate queue show orders
"
    )]
    Queue(queue::Cmd),
    /// Create, list, show, update, pause, move and delete subscriptions of a queue.
    #[command(
        subcommand,
        after_help = "\
Examples:
  A second view of a queue, with progress of its own:
    quorate sub create orders audit
    quorate sub list orders
"
    )]
    Sub(sub::Cmd),
    /// Publish a message, or those of a file.
    Publish(publish::Args),
    /// Publish a message to a subject: every queue with a route that matches gets it.
    Route(route::Args),
    /// Receive messages and acknowledge each after it has been written out.
    Receive(receive::Args),
    /// Ask a question, and wait for the one answer as long as --timeout says.
    Request(request::Args),
    /// Look at messages without leasing them.
    Peek(peek::Args),
    /// Read a queue like a log, without leasing anything.
    Read(read::Args),
    /// Copy what a queue keeps into another one, each message once.
    Copy(copy::Args),
    /// What became of a message: who published it, who had it, how it was settled.
    Trace(trace::Args),
    /// Why nothing, or not more, is being handed out.
    Explain(explain::Args),
    /// Who takes messages from a subscription, and how many each has in hand.
    Consumers(consumers::Args),
    /// The producer sessions that are remembered.
    Producers(producers::Args),
    /// Messages that were set aside: list, redrive or discard them.
    #[command(
        subcommand,
        after_help = "\
Examples:
  What failed for good, and another try:
    quorate parked list orders
    quorate parked redrive orders
"
    )]
    Parked(parked::Cmd),
    /// Messages that are not due yet: cancel them, or move their time.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Not at all, or later:
    quorate delayed cancel orders 7
    quorate delayed reschedule orders --id remind-8 --delay 1h
"
    )]
    Delayed(delayed::Cmd),
    /// Messages that are published again and again, by a timetable.
    #[command(
        subcommand,
        after_help = "\
Examples:
  A report every night, and what else is planned:
    quorate schedule create nightly orders report --cron @daily --tz Asia/Tokyo
    quorate schedule list
"
    )]
    Schedule(schedule::Cmd),
    /// Settle, publish and write keys in one step, all or nothing.
    Transact(transact::Args),
    /// The KV of the namespace: read, write, delete, wait.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Small values with versions, by keys:
    quorate kv put order/1 paid
    quorate kv get order/1
"
    )]
    Kv(kv::Cmd),
    /// Exact figures of one subscription of a queue: `default`, unless --sub names another.
    Stat(stat::Args),
    /// The cluster's members and their state.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Who leads, who lags, whose disk is full:
    quorate cluster status
    quorate cluster status --watch
"
    )]
    Cluster(cluster::Cmd),
    /// Check a backup that `cluster backup` has made.
    #[cfg(feature = "node")]
    #[command(subcommand, after_help = backup::EXAMPLES)]
    Backup(backup::Cmd),
    /// Read the data directory of a stopped node.
    #[cfg(feature = "node")]
    Inspect(inspect::Args),
    /// Print the definitions of namespaces, queues, subscriptions and users.
    Export(definitions::export::Args),
    /// Create and update what a file of definitions has.
    Import(definitions::import::Args),
    /// Whether the cluster is well, by the exit code: for scripts and probes.
    Health(health::Args),
    /// Collect what is needed to investigate a problem.
    #[command(
        subcommand,
        after_help = "\
Examples:
  An archive to attach to a report, also under a name of your own:
    quorate debug bundle
    quorate debug bundle monday.tar
"
    )]
    Debug(debug::Cmd),
    /// Measure this cluster, and check what it promises while measuring.
    #[command(
        subcommand,
        after_help = "\
Examples:
  What this cluster does here:
    quorate bench pipeline --seconds 2
    quorate bench publish --size 16KiB --seconds 2
"
    )]
    Bench(bench::Cmd),
    /// Namespaces: queues, sessions and keys of their own, and quotas.
    #[command(
        subcommand,
        after_help = "\
Examples:
  One for a team, with a queue in it:
    quorate namespace create shop --max-queues 100
    quorate queue create invoices --namespace shop
"
    )]
    Namespace(namespace::Cmd),
    /// Users: create, list and delete them. As long as there are none, everybody may do everything.
    #[command(
        subcommand,
        after_help = "\
Examples:
  An administrator; from now on every command says who asks:
    quorate user create ada --admin --token laptop --to ada.token
    quorate user list --token-file ada.token
"
    )]
    User(user::Cmd),
    /// Tokens, by which programs show who they are.
    #[command(
        subcommand,
        after_help = "\
Examples:
  One for a server, and its end:
    quorate token create shop server-7 --to shop.token --token-file ada.token
    quorate token revoke shop server-7 --token-file ada.token
"
    )]
    Token(token::Cmd),
    /// What users may do.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Publish to a queue and receive from it:
    quorate grant add shop publish,consume orders --token-file ada.token
  No longer:
    quorate grant remove shop consume orders --token-file ada.token
"
    )]
    Grant(grant::Cmd),
    /// Who administered what: the last 100,000 acts.
    Audit(audit::Args),
    /// Exchange a password for a token that ends by itself, and use it from now on.
    Login(context::Login),
    /// How to reach clusters, under names.
    #[command(
        subcommand,
        after_help = "\
Examples:
  Keep what was said of a connection, and look at it:
    quorate context add here --endpoint http://127.0.0.1:7400
    quorate context list
"
    )]
    Context(context::Cmd),
    /// As whom the cluster knows this command.
    Whoami(whoami::Args),
    /// Whether a user may do something.
    Can(whoami::Can),
    /// Certificates for encrypted connections: make an authority, and let it sign.
    #[command(
        subcommand,
        after_help = "\
Examples:
  An authority, and a certificate for a node on this machine:
    quorate tls init --dir tls-here
    quorate tls issue n1 --dir tls-here
"
    )]
    Tls(tls::Cmd),
    /// Print what a shell needs to complete this command.
    Completions(completions::Args),
    /// Print a manual page, or write all of them.
    Man(man::Args),
}

/// Reads the command line, runs the verb, and says what went wrong if it did.
fn main() -> ExitCode {
    let matches = match help::command().try_get_matches() {
        Ok(matches) => matches,
        // clap exits with 2 for wrong usage.
        Err(error) => return habits::explain(&error).unwrap_or_else(|| error.exit()).report(Format::Table),
    };
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let typed = Typed::new(&matches);
    let options = Options::of(typed.given);
    let format = typed.given.try_get_one("output").ok().flatten().copied().unwrap_or(Format::Table);
    if options.as_ref().is_some_and(|options| options.wide) {
        table::keep_columns();
    }
    let runtime = match runtime_for(&mut cli.subcommand) {
        Ok(runtime) => runtime,
        Err(error) => return Failure::new(format!("the runtime cannot start: {error}"), "").report(format),
    };
    let outcome = runtime.block_on(async {
        let failure = match (run(cli.subcommand).await, &options) {
            (Err(failure), Some(options)) => suggest::meant(failure, options, typed.queue()).await,
            (outcome, _) => return outcome,
        };
        Err(advice::adapted(failure, &typed))
    });
    // A read of standard input cannot be interrupted; the process does not wait for it.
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
        Cmd::Queue(subcommand) => queue::run(subcommand).await,
        Cmd::Sub(subcommand) => sub::run(subcommand).await,
        Cmd::Read(args) => Box::pin(read::run(args)).await,
        Cmd::Explain(args) => explain::run(args).await,
        Cmd::Consumers(args) => consumers::run(args).await,
        Cmd::Producers(args) => producers::run(args).await,
        Cmd::Parked(subcommand) => parked::run(subcommand).await,
        Cmd::Delayed(subcommand) => delayed::run(subcommand).await,
        Cmd::Publish(args) => Box::pin(publish::run(args)).await,
        Cmd::Route(args) => route::run(args).await,
        Cmd::Schedule(subcommand) => Box::pin(schedule::run(subcommand)).await,
        Cmd::Receive(args) => Box::pin(receive::run(args)).await,
        Cmd::Request(args) => request::run(args).await,
        Cmd::Peek(args) => peek::run(args).await,
        Cmd::Copy(args) => Box::pin(copy::run(args)).await,
        Cmd::Trace(args) => trace::run(args).await,
        Cmd::Transact(args) => transact::run(args).await,
        Cmd::Kv(subcommand) => kv::run(subcommand).await,
        Cmd::Stat(args) => stat::run(args).await,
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
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn wrong_usage_is_told_from_right() {
        for right in [
            "quorate queue create q --order total --lease 30s --backoff 1s..60s",
            "quorate publish q hello --key k --header a=b",
            "quorate publish q --file - --key-field /customer/id",
            "quorate publish q --file photo.jpg --format whole --id photo-7",
            "quorate read q --since 1h --to 2026-12-24T18:00:00Z --key k",
            "quorate copy a b --since 1h --to 9 --key k --rate 100",
            "quorate request q hello --timeout 10s",
            "quorate receive q --count 5 --wait 1s --body",
            "quorate queue create q --order key --max-attempts 3 --on-exhausted park-key --per-key-inflight 2",
            "quorate queue update q --lease 10s --ttl 0",
            "quorate sub create q audit --filter orders.> --filter-header a=b --from latest",
            "quorate sub seek q audit --to 2026-12-24T18:00:00Z",
            "quorate publish q hello --delay 5s --ttl 1h --priority 3",
            "quorate queue create q --route orders.> --route bills.*",
            "quorate queue update q --no-routes",
            "quorate route orders.eu.created hello --key k",
            "quorate parked redrive q --where key=k --where position=1..9 --rate 100 --dry-run",
            "quorate delayed reschedule q 7 --delay 1h",
            "quorate transact --ack q/audit:7:12 --publish next=hello --put order/7=reserved --require-version order/7=0",
            "quorate kv put order/7 reserved --if-version 0 --ttl 1h",
            "quorate kv wait order/7 --since 3 --for 1s",
            "quorate -o json stat q",
            "quorate stat q -o json --endpoint http://a:1,http://b:2",
            "quorate tls issue n1 --host a,10.0.0.1",
            "quorate bench pipeline --producers 8 --consumers 8 --size 1KiB --seconds 5",
        ] {
            // Options of a verb follow it; those before it are wrong usage.
            let parsed = Cli::try_parse_from(right.split(' '));
            assert_eq!(parsed.is_ok(), !right.starts_with("quorate -o"), "{right}");
        }
        for wrong in [
            "quorate publish q",
            "quorate publish q a --file b",
            "quorate tls issue app --client --host a",
            "quorate publish q a --delay 5s --at 2026-12-24T18:00:00Z",
            "quorate publish q a --priority 10",
            "quorate publish q a --format whole",
            "quorate read q --follow --to 9",
            "quorate receive q --retry --snooze 5s",
            "quorate copy a",
            "quorate queue create q --delay 5s",
            "quorate delayed reschedule q 7",
            "quorate parked redrive q --where body=x",
        ] {
            assert!(Cli::try_parse_from(wrong.split(' ')).is_err(), "{wrong}");
        }
    }
}
