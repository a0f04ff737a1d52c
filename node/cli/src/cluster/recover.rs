//! `quorate cluster recover`: restores service after a majority of the members is permanently lost.

use quorate_client::Survivor;
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line, print_table};
use crate::table::{table, verdict};

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Show which members are reachable, which has the longest log, and what recovery would lose.
    #[command(after_help = "\
Examples:
  Run this first; it changes nothing:
    quorate cluster recover plan
  Print one JSON object per member:
    quorate cluster recover plan -o json
")]
    Plan {
        /// The shard to recover.
        #[arg(long, value_name = "ID", default_value_t = 0)]
        shard: u32,
        #[command(flatten)]
        options: Options,
    },
    /// Make one surviving member the only member of the cluster, with its current log.
    #[command(after_help = "\
Examples:
  Recover with the member that the plan recommends:
    quorate cluster recover plan
    quorate cluster recover apply n2

Recovery is rejected while a majority is reachable, or if another member has a
longer log. Data that only the lost members had is gone, even if it was
acknowledged. Never restart the lost members with their old data.
")]
    Apply {
        /// Member name, as shown by `cluster recover plan`.
        name: String,
        /// The shard to recover.
        #[arg(long, value_name = "ID", default_value_t = 0)]
        shard: u32,
        #[command(flatten)]
        options: Options,
    },
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Plan { shard, options } => {
            let survivors = options.client()?.cluster().shard(shard).survivors().await?;
            plan(&survivors, shard, options.output)
        }
        Cmd::Apply { name, shard, options } => {
            options.client()?.cluster().shard(shard).recover(&name).await?;
            match options.output {
                Format::Json => print_json(&json!({ "recovers": name })),
                Format::Table => {
                    print_line(&format!("{name} will continue as the only member in a few seconds"))
                }
            }
        }
    }
}

fn plan(survivors: &[Survivor], shard: u32, output: Format) -> Result<(), Failure> {
    let of_shard = if shard == 0 { String::new() } else { format!(" --shard {shard}") };
    let longest = survivors.iter().filter_map(|one| one.last).max();
    let chosen = survivors.iter().find(|one| one.last.is_some() && one.last == longest);
    if output == Format::Json {
        return survivors.iter().try_for_each(|one| {
            print_json(&json!({
                "name": one.name,
                "id": one.id,
                "voter": one.voter,
                "answers": one.last.is_some(),
                "last_term": one.last.map(|last| last.0),
                "last": one.last.map(|last| last.1),
                "longest": chosen.is_some_and(|chosen| chosen.id == one.id),
            }))
        });
    }
    let voters = survivors.iter().filter(|one| one.voter);
    let (count, answering) = (voters.clone().count(), voters.filter(|one| one.last.is_some()).count());
    let line = match chosen {
        _ if answering > count / 2 => {
            format!(
                "{answering} of {count} voters reachable: a majority is available, so there is nothing to \
                 recover"
            )
        }
        Some(Survivor { name, last: Some((_, index)), .. }) => format!(
            "{answering} of {count} voters reachable. If the others are permanently lost, run \
             `quorate cluster recover apply {name}{of_shard}`. That member has the log up to entry {index}; later \
             entries that only the others have would be lost"
        ),
        _ => "no member is reachable".into(),
    };
    print_line(&line)?;
    let mut out = table(&["NAME", "ID", "VOTER", "ANSWERS", "TERM", "LAST"]);
    for one in survivors {
        let figure = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
        let there = one.last.is_some();
        out.add_row(vec![
            one.name.clone().into(),
            one.id.to_string().into(),
            (if one.voter { "yes" } else { "no" }).into(),
            verdict(if there { "yes" } else { "no" }, there),
            figure(one.last.map(|last| last.0)).into(),
            figure(one.last.map(|last| last.1)).into(),
        ]);
    }
    print_table(&out)
}
