//! `quorate cluster backup`: streams a backup from the leader to a file, S3 or standard output.

use std::io::IsTerminal as _;

use futures::{StreamExt as _, stream};
use quorate_client::Error;

use super::place::Place;
use super::report;
use crate::Failure;
use crate::failure::outage::{self, Needs};
use crate::options::Options;
use crate::output::print_line;
use crate::stop::Stop;
use crate::units::parse_byte_rate;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Back up to a file; the data is verified as it is written:
    quorate cluster backup monday.backup
  Pipe the backup to another program, with no rate limit:
    quorate cluster backup - --rate 0 | gzip > monday.backup.gz

A backup contains all messages and the hashes of passwords and tokens. It is
not encrypted.
")]
pub(crate) struct Args {
    /// Destination: a file, s3://BUCKET/KEY, or - for standard output.
    path: Place,
    /// Rate limit in bytes per second, at least 64KiB. 0 means no limit.
    #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = parse_byte_rate)]
    rate: u64,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(
    Args {
        path,
        rate,
        options,
    }: Args,
) -> Result<(), Failure> {
    if path == Place::Pipe && std::io::stdout().is_terminal() {
        return Err(Failure::usage(
            "refusing to write a backup to a terminal",
            "specify a file, or use a pipe",
        ));
    }
    let client = options.connect_to(Needs::All).await?;
    let backup = client.cluster().backup(Some(rate)).await?;
    let bytes = stream::try_unfold(backup, |mut backup| async {
        let failed =
            |error: Error| outage::any_shard_failure(&client).unwrap_or_else(|| error.into());
        Ok(backup
            .next()
            .await
            .map_err(failed)?
            .map(|bytes| (bytes, backup)))
    });
    let mut stop = Stop::listen()?;
    let summary = tokio::select! {
        biased;
        () = stop.requested() => return Err(Failure::new("the backup was interrupted", "run the backup again")),
        summary = path.write(bytes.boxed()) => summary?,
    };
    let line = report::summary_line(&summary, options.output);
    if path == Place::Pipe {
        eprintln!("{line}");
        return Ok(());
    }
    print_line(&line)
}
