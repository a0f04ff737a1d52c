//! `quorate cluster recover`: going on after most of the members were lost for good.

use quorate_client::Survivor;
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line, print_table};
use crate::table::{table, verdict};

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Who answers, whose log is the longest, and what would be lost.
    #[command(after_help = "\
Examples:
  Before anything else; it changes nothing:
    quorate cluster recover plan
  For a program, a line a member:
    quorate cluster recover plan -o json
")]
    Plan {
        #[command(flatten)]
        options: Options,
    },
    /// Have a member go on alone, with the log that it has.
    #[command(after_help = "\
Examples:
  The member that the plan names:
    quorate cluster recover plan
    quorate cluster recover apply n2

Refused while a majority answers, and if another member has a longer log. What
only the lost members had is gone, even if it was acknowledged. Never start them
again with their data.
")]
    Apply {
        /// Its name, as the plan shows it.
        name: String,
        #[command(flatten)]
        options: Options,
    },
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Plan { options } => {
            let survivors = options.client()?.cluster().survivors().await?;
            plan(&survivors, options.output)
        }
        Cmd::Apply { name, options } => {
            options.client()?.cluster().recover(&name).await?;
            match options.output {
                Format::Json => print_json(&json!({ "recovers": name })),
                Format::Table => print_line(&format!("{name} goes on alone in some seconds")),
            }
        }
    }
}

fn plan(survivors: &[Survivor], output: Format) -> Result<(), Failure> {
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
            format!("{answering} of {count} voters answer: there is a majority, and nothing to recover")
        }
        Some(Survivor { name, last: Some((_, index)), .. }) => format!(
            "{answering} of {count} voters answer. If the others are lost for good: `quorate cluster recover apply {name}`, \
             which has the log up to entry {index}. What only the others have after that would be lost"
        ),
        _ => "no member answers".into(),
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
