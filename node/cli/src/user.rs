//! `quorate user create|list|password|delete`: who there is.

use std::path::PathBuf;

use quorate_client::{Grant, NewUser, User};
use serde_json::{Value, json};

use super::Failure;
use super::grant;
use super::options::Options;
use super::output::{Format, print_json, print_line, print_table};
use super::secret::{self, To};
use super::table::table;
use super::units::rfc3339;

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Create a user. The first one is an administrator; from then on everybody says who asks.
    Create(Create),
    /// All users, with their tokens and what they may do.
    List(List),
    /// Replace the password of a user, or remove it.
    Password(Password),
    /// Delete a user; its streams end within 2 s.
    Delete(Delete),
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  The first one, with a token that is written to a file:
    quorate user create ada --admin --token laptop --to ada.token
  One for a program, which may do nothing yet:
    quorate user create shop --token-file ada.token
")]
pub(super) struct Create {
    /// Name of the user.
    name: String,
    /// It may do everything.
    #[arg(long)]
    admin: bool,
    /// Make a first token of this name, too.
    #[arg(long, value_name = "NAME")]
    token: Option<String>,
    /// The file's first line is its password, 8 to 256 bytes [default: none].
    #[arg(long, value_name = "FILE")]
    new_password: Option<PathBuf>,
    #[command(flatten)]
    to: To,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Who may do what:
    quorate user list --token-file ada.token
  For a program:
    quorate user list --token-file ada.token -o json
")]
pub(super) struct List {
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  From the first line of a file:
    quorate user password shop --new-password pw --token-file ada.token
  None any more:
    quorate user password shop --token-file ada.token
")]
pub(super) struct Password {
    /// Name of the user.
    name: String,
    /// The file's first line is the new one, 8 to 256 bytes [default: there is none any more].
    #[arg(long, value_name = "FILE")]
    new_password: Option<PathBuf>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  With all of its tokens:
    quorate user delete shop --token-file ada.token
  Who is left:
    quorate user list --token-file ada.token
")]
pub(super) struct Delete {
    /// Name of the user.
    name: String,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Create(args) => create(args).await,
        Cmd::List(args) => list(&args.options).await,
        Cmd::Password(args) => {
            let password = args.new_password.as_deref().map(secret::read).transpose()?;
            let users = args.options.client()?.users();
            users.set_password(&args.name, password.as_deref()).await?;
            let what = if password.is_some() { "has a new password" } else { "has no password" };
            done(&args.name, what, args.options.output)
        }
        Cmd::Delete(args) => {
            args.options.client()?.users().delete(&args.name).await?;
            done(&args.name, "is deleted", args.options.output)
        }
    }
}

async fn create(args: Create) -> Result<(), Failure> {
    let password = args.new_password.as_deref().map(secret::read).transpose()?;
    let grants = if args.admin { vec![Grant::admin()] } else { Vec::new() };
    let (users, format) = (args.options.client()?.users(), args.options.output);
    let Some(name) = args.token else {
        users.create(&args.name, NewUser { password, token: None, grants }).await?;
        return done(&args.name, "is created", format);
    };
    let token = users.new_token(&args.name);
    let user = NewUser { password, token: Some((name, token.clone())), grants };
    args.to.keep(&token, users.create(&args.name, user), format).await
}

async fn list(options: &Options) -> Result<(), Failure> {
    let users = options.client()?.users().list().await?;
    if options.output == Format::Json {
        return users.iter().try_for_each(|user| print_json(&to_json(user)));
    }
    let mut out = table(&["NAME", "PASSWORD", "TOKENS", "MAY"]);
    for user in &users {
        let tokens = user.tokens.iter().map(|(name, expires_ms)| match expires_ms {
            0 => name.clone(),
            ms => format!("{name} until {}", rfc3339(*ms)),
        });
        let may = user.grants.iter().map(grant::shown);
        out.add_row([
            user.name.clone(),
            if user.has_password { "yes" } else { "no" }.to_owned(),
            tokens.collect::<Vec<_>>().join("\n"),
            may.collect::<Vec<_>>().join("\n"),
        ]);
    }
    print_table(&out)
}

/// A user as programs see it.
pub(super) fn to_json(user: &User) -> Value {
    let token = |(name, expires_ms): &(String, u64)| match expires_ms {
        0 => json!({ "name": name }),
        ms => json!({ "name": name, "expires_at": rfc3339(*ms) }),
    };
    json!({
        "name": user.name,
        "has_password": user.has_password,
        "tokens": user.tokens.iter().map(token).collect::<Vec<_>>(),
        "grants": user.grants.iter().map(grant::to_json).collect::<Vec<_>>(),
    })
}

/// Says what became of a user.
pub(super) fn done(name: &str, what: &str, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json => print_json(&json!({ "name": name })),
        Format::Table => print_line(&format!("{name} {what}")),
    }
}
