//! `quorate backup verify`: checks that a backup is complete and not corrupt.

use futures::TryStreamExt as _;
use quorate_storage::backup::Reader;

use super::place::Place;
use super::report;
use crate::Failure;
use crate::output::{Format, print_line};

pub(crate) const EXAMPLES: &str = "\
Examples:
  Verify a backup; exit code 1 means that it is corrupt or truncated:
    quorate cluster backup monday.backup
    quorate backup verify monday.backup
";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    /// The backup: a file, s3://BUCKET/KEY, or - for standard input.
    path: Place,
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
    output: Format,
}

pub(super) async fn run(Args { path, output }: Args) -> Result<(), Failure> {
    let bad = |e: quorate_storage::Error| match e {
        quorate_storage::Error::PackedBackup { .. } => Failure::new(e.to_string(), ""),
        _ => Failure::new(e.to_string(), "use another backup"),
    };
    let mut backup = path.read();
    let mut reader = Reader::default();
    while let Some(bytes) = backup
        .try_next()
        .await
        .map_err(|why| Failure::new(why, path.access_hint()))?
    {
        reader.push(&bytes).map_err(bad)?;
    }
    print_line(&report::summary_line(
        &reader.finish().map_err(bad)?,
        output,
    ))
}
