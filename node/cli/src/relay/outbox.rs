//! `quorate outbox`: creates the outbox table in PostgreSQL, and relays its rows.

use std::path::PathBuf;
use std::time::Duration;

use quorate_relay::outbox;
use quorate_relay::postgres::Server;
use serde_json::json;

use super::{Service, parse_interval};
use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};

pub(crate) const EXAMPLES: &str = "\
Examples:
  Create the tables, and relay the rows that your application inserts:
    quorate outbox init --postgres \"$DATABASE_URL\"
    quorate outbox run --postgres \"$DATABASE_URL\"
";

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Create the tables quorate_outbox and quorate_inbox, and those that the relay needs.
    #[command(after_help = "\
Examples:
  Create the tables:
    quorate outbox init --postgres \"$DATABASE_URL\"
  Print the SQL for a migration tool:
    quorate outbox init --print
")]
    Init {
        #[command(flatten)]
        database: Database,
        /// Print the SQL instead of running it.
        #[arg(long)]
        print: bool,
        /// Output format.
        #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
        output: Format,
    },
    /// Publish each committed row once, and delete it. Of several relays, one is active.
    #[command(after_help = "\
Examples:
  Relay the rows:
    quorate outbox run --postgres \"$DATABASE_URL\"
  Relay them through a pooler:
    quorate outbox run --postgres \"$DATABASE_URL\" --no-listen --poll 50ms
")]
    Run {
        #[command(flatten)]
        database: Database,
        /// Longest time between two reads of the table, if no notification arrives.
        #[arg(
            long,
            value_name = "DURATION",
            default_value = "250ms",
            value_parser = parse_interval
        )]
        poll: Duration,
        /// Only poll. Use it behind a pooler in transaction mode, which cannot pass notifications.
        #[arg(long)]
        no_listen: bool,
        #[command(flatten)]
        service: Service,
        #[command(flatten)]
        options: Box<Options>,
    },
}

#[derive(clap::Args)]
pub(crate) struct Database {
    /// The database, as a URL or as name=value pairs. The PG… variables and ~/.pgpass supply the
    /// rest.
    #[arg(
        long,
        value_name = "URL",
        env = "QUORATE_POSTGRES",
        hide_env_values = true
    )]
    postgres: Option<String>,
    /// Read the database password from the first line of this file.
    #[arg(long, value_name = "FILE")]
    postgres_password_file: Option<PathBuf>,
}

impl Database {
    fn server(self) -> Result<Server, Failure> {
        self.postgres_password_file
            .as_deref()
            .map(super::require_file)
            .transpose()?;
        let connection = self.postgres.unwrap_or_default();
        Ok(Server::new(&connection, self.postgres_password_file)?)
    }
}

pub(crate) async fn run(command: Cmd) -> Result<(), Failure> {
    match command {
        Cmd::Init {
            print: true,
            output,
            ..
        } => match output {
            Format::Json => print_json(&json!({ "sql": outbox::SCHEMA })),
            Format::Table => outbox::SCHEMA.lines().try_for_each(print_line),
        },
        Cmd::Init {
            database, output, ..
        } => match (outbox::init(&database.server()?).await?, output) {
            (created, Format::Json) => print_json(&json!({ "created": created })),
            (true, Format::Table) => print_line("created quorate_outbox"),
            (false, Format::Table) => print_line("quorate_outbox already exists"),
        },
        Cmd::Run {
            database,
            poll,
            no_listen,
            service,
            options,
        } => {
            let server = database.server()?;
            let client = options.client()?;
            let settings = outbox::Settings {
                poll,
                listens: !no_listen,
            };
            service
                .run(options.output, async |monitor, stop| {
                    outbox::run(&client, &server, settings, monitor, stop).await
                })
                .await
        }
    }
}
