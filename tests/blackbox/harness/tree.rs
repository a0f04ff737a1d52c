//! Discovers the subcommand tree from `--help` output.

use super::{Command, Output};

/// The help page of a subcommand, or of `quorate` itself.
pub struct Page {
    /// The words after `quorate`.
    pub verb: Vec<String>,
    /// What `--help` prints.
    pub text: String,
}

impl Page {
    /// The full command, such as `quorate queue create`.
    pub fn name(&self) -> String {
        std::iter::once("quorate")
            .chain(self.verb.iter().map(String::as_str))
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// The lines below `Examples:`.
    pub fn example_lines(&self) -> impl Iterator<Item = &str> {
        let (_, below) = self.text.split_once("\nExamples:\n").unwrap_or_default();
        below.lines().take_while(|line| line.starts_with("  "))
    }

    /// The commands below `Examples:`, which are indented by four spaces. A line indented by two is
    /// a description, and one indented by six or more is a continuation.
    pub fn examples(&self) -> Vec<String> {
        let mut commands: Vec<String> = Vec::new();
        for line in self
            .example_lines()
            .filter_map(|line| line.strip_prefix("    "))
        {
            match (commands.last_mut(), line.strip_prefix("  ")) {
                (Some(command), Some(more)) => *command = format!("{command}\n{more}"),
                _ => commands.push(line.to_owned()),
            }
        }
        commands
    }
}

/// Runs a subcommand with `--help`.
pub fn help(verb: &[String]) -> Output {
    let args: Vec<&str> = verb.iter().map(String::as_str).chain(["--help"]).collect();
    Command::new("", &args).run().ok()
}

/// All help pages, parents first.
pub fn pages() -> Vec<Page> {
    let mut found = Vec::new();
    collect_help_pages(&[], &mut found);
    assert!(found.len() > 40, "the verbs are found: {}", found.len());
    found
}

/// The help pages that list this option.
pub fn pages_with(option: &str) -> Vec<Page> {
    let has = |page: &Page| {
        page.text
            .lines()
            .any(|line| line.contains(&format!("--{option} ")))
    };
    pages().into_iter().filter(has).collect()
}

fn collect_help_pages(verb: &[String], found: &mut Vec<Page>) {
    let text = help(verb).stdout;
    let below = subcommands(&text);
    found.push(Page {
        verb: verb.to_vec(),
        text,
    });
    for name in below {
        collect_help_pages(&[verb, &[name]].concat(), found);
    }
}

/// The subcommands that a page lists before `Options:`, if its usage line requires one.
fn subcommands(text: &str) -> Vec<String> {
    if !text
        .lines()
        .any(|line| line.starts_with("Usage: ") && line.ends_with(" <COMMAND>"))
    {
        return Vec::new();
    }
    let listed = text
        .lines()
        .skip_while(|line| !line.starts_with("Usage: "))
        .skip(1);
    let listed = listed
        .take_while(|line| *line != "Options:")
        .filter(|line| line.starts_with("  "));
    let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names
        .filter(|name| !name.is_empty() && *name != "help")
        .map(str::to_owned)
        .collect()
}
