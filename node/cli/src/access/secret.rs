//! Reads passwords and tokens from files or the terminal, and outputs new tokens.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use quorate_client::{Error, Token};
use rustix::termios;
use serde_json::json;

use crate::Failure;
use crate::output::{Format, print_json, print_line};

/// Where a new token is written. A file is written before the token is registered with the cluster.
/// Standard output is written after the registration.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct To {
    /// Write the token to this new file, readable only by its owner, instead of printing it.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
}

impl To {
    /// A destination that writes the token to the file `path`.
    pub(crate) fn file(path: &Path) -> Self {
        Self {
            to: Some(path.to_owned()),
        }
    }

    /// Saves a token and registers it with the cluster. The token is kept if the outcome of the
    /// registration is unknown.
    pub(crate) async fn save_and_register(
        &self,
        token: &Token,
        register: impl Future<Output = Result<(), Error>>,
        format: Format,
    ) -> Result<(), Failure> {
        if let Some(path) = &self.to {
            let file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path);
            let written = file.and_then(|mut file| {
                writeln!(file, "{}", token.as_str()).and_then(|()| file.sync_all())
            });
            written.map_err(|e| {
                Failure::new(
                    format!("failed to write {}: {e}", path.display()),
                    "choose another --to",
                )
            })?;
        }
        let done = register.await;
        let is_rejected = matches!(&done, Err(error) if !matches!(error, Error::Unknown { .. }));
        match (&self.to, format) {
            // The token was never valid, so a file that cannot be removed is harmless.
            (Some(path), _) if is_rejected => drop(std::fs::remove_file(path)),
            (None, _) if is_rejected => {}
            (Some(path), Format::Json) => print_json(&json!({ "token_file": path }))?,
            (Some(path), Format::Table) => {
                print_line(&format!("wrote the token to {}", path.display()))?
            }
            (None, Format::Json) => print_json(&json!({ "token": token.as_str() }))?,
            (None, Format::Table) => print_line(token.as_str())?,
        }
        let action = "keep this token: it may be valid. Try it with `quorate whoami --token-file FILE` before \
                      you repeat the command";
        done.map_err(|error| {
            if is_rejected {
                error.into()
            } else {
                Failure {
                    action: action.into(),
                    ..error.into()
                }
            }
        })
    }
}

/// The first line of a file that only its owner and their group may read.
pub(crate) fn read_secret_file(path: &Path) -> Result<String, Failure> {
    let text = quorate_tls::secret(path).map_err(|e| {
        Failure::usage(
            e.to_string(),
            "specify a token or password file that other users cannot read",
        )
    })?;
    let empty = || {
        Failure::usage(
            format!("{} is empty", path.display()),
            "put the secret on its first line",
        )
    };
    quorate_terms::text::first_line(&text)
        .map(str::to_owned)
        .ok_or_else(empty)
}

/// Reads a password from the first line of a file, or from the terminal without echo.
pub(crate) fn read_password(file: Option<&Path>) -> Result<String, Failure> {
    if let Some(file) = file {
        return read_secret_file(file);
    }
    let input = std::io::stdin();
    let Ok(shown) = termios::tcgetattr(&input) else {
        return Err(Failure::usage(
            "cannot prompt for a password: standard input is not a terminal",
            "use --password-file",
        ));
    };
    let mut hidden = shown.clone();
    hidden.local_modes.remove(termios::LocalModes::ECHO);
    let failed = |e: std::io::Error| Failure::new(format!("failed to read the password: {e}"), "");
    eprint!("password: ");
    termios::tcsetattr(&input, termios::OptionalActions::Flush, &hidden)
        .map_err(|e| failed(e.into()))?;
    let mut line = String::new();
    let typed = input.read_line(&mut line);
    let restored = termios::tcsetattr(&input, termios::OptionalActions::Flush, &shown);
    eprintln!();
    typed.map_err(failed)?;
    restored.map_err(|e| failed(e.into()))?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}
