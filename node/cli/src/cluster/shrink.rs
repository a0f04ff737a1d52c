//! `quorate cluster shrink`: removes the highest-numbered members before their pods are scaled down.

use std::collections::BTreeSet;

use quorate_client::Reason;
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};

/// Removes the members whose number is `to` or more, the highest first. Each leaves before the next one is
/// asked to, so that a majority is there all the time.
pub(super) async fn run(to: u64, options: &Options) -> Result<(), Failure> {
    let cluster = options.client()?.cluster();
    let members = cluster.members().await?.members;
    let surplus = surplus(members.into_iter().map(|member| member.name).collect(), to)?;
    for name in &surplus {
        match cluster.remove(name).await {
            // An attempt whose answer was lost has removed it.
            Err(e) if e.reason() == Some(&Reason::UnknownMember) => {}
            done => done?,
        }
        if options.output == Format::Table {
            print_line(&format!("{name} was removed from the cluster"))?;
        }
    }
    match options.output {
        Format::Json => print_json(&json!({ "removed": surplus })),
        Format::Table if surplus.is_empty() => print_line("no members to remove"),
        Format::Table => Ok(()),
    }
}

/// Those whose number is `to` or more, the highest first. A member that is being replaced has its name twice.
fn surplus(names: BTreeSet<String>, to: u64) -> Result<Vec<String>, Failure> {
    let numbered = names.iter().filter_map(|name| {
        let (set, number) = name.rsplit_once('-')?;
        Some((set, number.parse::<u64>().ok()?, name))
    });
    let numbered: Vec<(&str, u64, &String)> = numbered.collect();
    let sets: BTreeSet<&str> = numbered.iter().map(|(set, ..)| *set).collect();
    if sets.len() > 1 {
        let sets: Vec<&str> = sets.into_iter().collect();
        let what = format!(
            "member names have different prefixes ({}), so it is unclear which members to remove",
            sets.join(", ")
        );
        return Err(Failure::new(what, "remove them by name: `quorate cluster remove NAME`"));
    }
    let mut surplus: Vec<(u64, &String)> = numbered
        .iter()
        .filter(|(_, number, _)| *number >= to)
        .map(|(_, number, name)| (*number, *name))
        .collect();
    surplus.sort_unstable_by(|one, other| other.cmp(one));
    Ok(surplus.into_iter().map(|(_, name)| name.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::surplus;

    #[test]
    fn highest_numbered_members_are_removed_first() {
        let of = |names: &[&str], to| surplus(names.iter().map(|name| (*name).to_owned()).collect(), to);
        let names = ["q-0", "q-1", "q-2", "q-10", "q-9", "q-9", "n1", "q-x"];
        assert_eq!(of(&names, 3).expect("one set"), ["q-10", "q-9"]);
        assert_eq!(of(&["n1", "n2"], 1).expect("no set"), Vec::<String>::new());
        assert!(of(&["a-0", "a-1", "b-0", "b-1"], 1).is_err(), "whose?");
    }
}
