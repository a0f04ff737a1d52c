//! `quorate cluster backup`.

use std::io::IsTerminal as _;

use futures::{StreamExt as _, stream};

use super::place::Place;
use super::report;
use crate::Failure;
use crate::options::Options;
use crate::output::print_line;
use crate::stop::Stop;
use crate::units::rate;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Into a file, which is checked on its way:
    quorate cluster backup monday.backup
  Through another program, as fast as the leader can:
    quorate cluster backup - --rate 0 | gzip > monday.backup.gz

A backup has all messages, and the hashes of passwords and tokens. It is not
encrypted.
")]
pub(crate) struct Args {
    /// A file, s3://BUCKET/KEY, or - for standard output.
    path: Place,
    /// Most bytes a second, 64KiB or more; 0: no limit.
    #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = rate)]
    rate: u64,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(Args { path, rate, options }: Args) -> Result<(), Failure> {
    if path == Place::Pipe && std::io::stdout().is_terminal() {
        return Err(Failure::usage("a backup is not written to a terminal", "name a file, or use a pipe"));
    }
    let backup = options.client()?.cluster().backup(Some(rate)).await?;
    let bytes = stream::try_unfold(backup, |mut backup| async {
        Ok(backup.next().await?.map(|bytes| (bytes, backup)))
    });
    let mut stop = Stop::listen()?;
    let summary = tokio::select! {
        biased;
        () = stop.asked() => return Err(Failure::new("the backup was interrupted", "back up again")),
        summary = path.write(bytes.boxed()) => summary?,
    };
    let line = report::line(&summary, options.output);
    if path == Place::Pipe {
        eprintln!("{line}");
        return Ok(());
    }
    print_line(&line)
}
