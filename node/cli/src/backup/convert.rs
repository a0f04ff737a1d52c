//! `quorate cluster convert`: creates a new cluster's first node from data whose log is in LMDB.

use std::path::PathBuf;

use quorate_node::{Config, offline};

use super::restore::{print, restore_failure};
use crate::output::Format;
use crate::{Failure, stopped};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Convert the data of three stopped nodes:
    quorate cluster convert old/n1 old/n2 old/n3 --data-dir ./converted
  Convert the only directory that is left of the three:
    quorate cluster convert old/n2 --allow-minority --data-dir ./rescued

The old directories are only read. Start the node with `quorate serve`. The
other nodes join it with new data directories.
")]
pub(crate) struct Args {
    /// Data directories of the stopped nodes, at least of a majority. The most recent one is
    /// converted.
    #[arg(value_name = "OLD_DIR", required = true)]
    from: Vec<PathBuf>,
    /// Data directory to create. It must not contain a node's data.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Name of the node that will use the directory.
    #[arg(long, default_value = "n1")]
    name: String,
    /// Accept fewer directories than a majority, which may lack the last confirmed writes.
    #[arg(long)]
    allow_minority: bool,
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
    output: Format,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let config = Config::new(&args.name, &args.data_dir);
    let converted = offline::convert(
        &config,
        &stopped::offline_components(),
        &args.from,
        args.allow_minority,
    )
    .await;
    print(
        &converted.map_err(|error| restore_failure(&error))?,
        &config,
        args.output,
    )
}
