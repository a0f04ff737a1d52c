//! `quorate completions`: generates shell completion scripts.

use clap_complete::Shell;

use crate::Failure;
use crate::help;
use crate::output::print_line;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Install for bash; takes effect in the next shell:
    quorate completions bash \\
      >~/.local/share/bash-completion/completions/quorate
  Install for zsh, with ~/.zfunc in fpath:
    quorate completions zsh >~/.zfunc/_quorate
  Install for fish:
    quorate completions fish >~/.config/fish/completions/quorate.fish
")]
pub(crate) struct Args {
    /// Shell to generate the script for.
    #[arg(value_enum)]
    shell: Shell,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut help::command(), "quorate", &mut script);
    print_line(String::from_utf8_lossy(&script).trim_end())
}
