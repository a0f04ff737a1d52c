//! `quorate man`: generates one man page per subcommand.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use clap::Command;
use clap_mangen::Man;

use super::EXAMPLES;
use crate::Failure;
use crate::help;
use crate::output::{print_bytes_line, print_line};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Read the page of a subcommand:
    quorate man queue create | man -l -
  Install all pages, so that `man quorate-publish` works:
    quorate man --dir ~/.local/share/man/man1
")]
pub(crate) struct Args {
    /// Subcommand whose page to print [default: the page of quorate itself].
    #[arg(conflicts_with = "dir")]
    subcommand: Vec<String>,
    /// Write all pages to this directory, creating it if needed.
    #[arg(long)]
    dir: Option<PathBuf>,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let mut command = help::command()
        .disable_help_subcommand(true)
        .help_template("{about}");
    command.build();
    if let Some(dir) = &args.dir {
        let unwritable = |error| {
            let what = format!(
                "failed to write the man pages to {}: {error}",
                dir.display()
            );
            Failure::new(what, "set --dir to a writable directory")
        };
        let written = std::fs::create_dir_all(dir)
            .and_then(|()| write_all(&command, dir))
            .map_err(unwritable)?;
        return print_line(&format!("{written} pages written to {}", dir.display()));
    }
    let mut of = &command;
    for word in &args.subcommand {
        of = of.find_subcommand(word).ok_or_else(|| {
            let what = format!(
                "unknown subcommand {word:?} in `{}`",
                of.get_bin_name().unwrap_or("quorate")
            );
            Failure::usage(what, "`quorate help` lists the subcommands")
        })?;
    }
    let page = render_page(of)
        .map_err(|error| Failure::new(format!("failed to render the man page: {error}"), ""))?;
    print_bytes_line(page.trim_ascii_end())
}

/// Writes the pages of a command and all its subcommands. Returns the number of pages.
fn write_all(command: &Command, dir: &Path) -> io::Result<usize> {
    std::fs::write(
        dir.join(Man::new(command.clone()).get_filename()),
        render_page(command)?,
    )?;
    command
        .get_subcommands()
        .try_fold(1, |written, subcommand| {
            Ok(written + write_all(subcommand, dir)?)
        })
}

fn render_page(command: &Command) -> io::Result<Vec<u8>> {
    let man = Man::new(command.clone()).manual("Quorate");
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    let after = command
        .get_after_help()
        .map(ToString::to_string)
        .unwrap_or_default();
    page.extend_from_slice(examples_to_roff(&after).as_bytes());
    man.render_version_section(&mut page)?;
    Ok(page)
}

/// Converts a help text's examples to roff: descriptions as paragraphs, commands verbatim. Text
/// after an empty line becomes the notes section.
fn examples_to_roff(after_help: &str) -> String {
    let (examples, rest) = after_help.split_once("\n\n").unwrap_or((after_help, ""));
    let mut text = ".SH EXAMPLES\n".to_owned();
    let mut typed = false;
    for line in examples
        .lines()
        .skip_while(|line| line.starts_with(EXAMPLES.trim_end()))
    {
        let command = line.strip_prefix("    ");
        // Writing to a string cannot fail.
        let _ = match (typed, command) {
            (false, Some(_)) => writeln!(text, ".RS 4\n.nf"),
            (true, None) => writeln!(text, ".fi\n.RE"),
            _ => Ok(()),
        };
        typed = command.is_some();
        let _ = match command {
            Some(command) => writeln!(text, "{}", escape_roff(command)),
            None => writeln!(text, ".PP\n{}", escape_roff(line.trim_start())),
        };
    }
    if typed {
        text.push_str(".fi\n.RE\n");
    }
    if !rest.is_empty() {
        text.push_str(".SH NOTES\n");
    }
    rest.lines()
        .for_each(|line| text.push_str(&format!(".PP\n{}\n", escape_roff(line))));
    text
}

/// Escapes a line so that roff prints it literally.
fn escape_roff(line: &str) -> String {
    format!(
        "\\&{}",
        line.replace('\\', "\\e")
            .replace('-', "\\-")
            .replace('\'', "\\(aq")
            .replace('`', "\\(ga")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn example_commands_are_escaped_for_roff() {
        let text = examples_to_roff(
            "Examples:\n  A queue:\n    quorate publish q 'a' \\\n      --key .k\n\nNote.\n",
        );
        let expected = ".SH EXAMPLES\n.PP\n\\&A queue:\n.RS 4\n.nf\n\\&quorate publish q \\(aqa\\(aq \\e\n\\&  \\-\\-key .k\n\
                        .fi\n.RE\n.SH NOTES\n.PP\n\\&Note.\n";
        assert_eq!(text, expected);
    }
}
