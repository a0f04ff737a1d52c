//! `quorate user create|list|password|delete`: manages users.

use std::path::PathBuf;

use quorate_client::{Grant, NewUser, User};
use serde_json::{Value, json};

use super::grant;
use super::secret::{self, To};
use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::table::table;
use crate::output::{Format, print_done, print_json, print_table};
use crate::units::rfc3339;

/// From this format version on, a deleted user's bindings pass to the user who deleted it.
const HEIRS_VERSION: u32 = 6;

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Create a user. The first user must be an administrator, and creating it enables
    /// authentication.
    Create(Create),
    /// List all users with their tokens and permissions.
    List(List),
    /// Set or remove a user's password.
    Password(Password),
    /// Delete a user. Its open streams are closed within 2 seconds.
    Delete(Delete),
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Create the first user, and write its token to a file:
    quorate user create ada --admin --token laptop --to ada.token
  Create a user for an application, with no permissions yet:
    quorate user create shop --token-file ada.token
")]
pub(crate) struct Create {
    /// Name of the user.
    name: String,
    /// Grant all permissions.
    #[arg(long)]
    admin: bool,
    /// Also create a token with this name.
    #[arg(long, value_name = "NAME")]
    token: Option<String>,
    /// Read the password, 8 to 256 bytes, from the first line of this file [default: no password].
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
  List the users and their permissions:
    quorate user list --token-file ada.token
  Print JSON:
    quorate user list --token-file ada.token -o json
")]
pub(crate) struct List {
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Set the password from the first line of a file:
    quorate user password shop --new-password pw --token-file ada.token
  Remove the password:
    quorate user password shop --token-file ada.token
")]
pub(crate) struct Password {
    /// Name of the user.
    name: String,
    /// Read the new password, 8 to 256 bytes, from the first line of this file [default: remove the
    /// password].
    #[arg(long, value_name = "FILE")]
    new_password: Option<PathBuf>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Delete a user and all its tokens:
    quorate user delete shop --token-file ada.token
  List the remaining users:
    quorate user list --token-file ada.token
")]
pub(crate) struct Delete {
    /// Name of the user.
    name: String,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Create(args) => create(args).await,
        Cmd::List(args) => list(&args.options).await,
        Cmd::Password(args) => {
            let password = args
                .new_password
                .as_deref()
                .map(secret::read_secret_file)
                .transpose()?;
            let users = args.options.connect_to(Needs::Shard(0)).await?.users();
            users.set_password(&args.name, password.as_deref()).await?;
            let what = if password.is_some() {
                "has a new password"
            } else {
                "has no password"
            };
            print_done(&args.name, what, args.options.output)
        }
        Cmd::Delete(args) => {
            let client = args.options.connect_to(Needs::Shard(0)).await?;
            let has_heirs = client.cluster().version().await?.active >= HEIRS_VERSION;
            let is_own = client
                .users()
                .who_am_i()
                .await?
                .is_none_or(|(me, _)| me.name == args.name);
            client.users().delete(&args.name).await?;
            let topology = match has_heirs {
                true if is_own => {
                    "Its bindings, dead-letter and alternate exchanges keep working with its last grants"
                }
                true => {
                    "You now own that user's bindings, dead-letter and alternate exchanges. Those that \
                     worked keep working; stopped ones must be declared again"
                }
                false => {
                    "So do bindings, dead-letter and alternate exchanges that no other user has declared"
                }
            };
            let done = format!(
                "was deleted; any forward rules, routes and schedules of that user stop. {topology}"
            );
            print_done(&args.name, &done, args.options.output)
        }
    }
}

async fn create(args: Create) -> Result<(), Failure> {
    let password = args
        .new_password
        .as_deref()
        .map(secret::read_secret_file)
        .transpose()?;
    let grants = if args.admin {
        vec![Grant::admin()]
    } else {
        Vec::new()
    };
    let users = args.options.connect_to(Needs::Shard(0)).await?.users();
    let format = args.options.output;
    let Some(name) = args.token else {
        users
            .create(
                &args.name,
                NewUser {
                    password,
                    token: None,
                    grants,
                },
            )
            .await?;
        return print_done(&args.name, "was created", format);
    };
    let token = users.new_token(&args.name);
    let user = NewUser {
        password,
        token: Some((name, token.clone())),
        grants,
    };
    args.to
        .save_and_register(&token, users.create(&args.name, user), format)
        .await
}

async fn list(options: &Options) -> Result<(), Failure> {
    let users = options
        .connect_to(Needs::Shard(0))
        .await?
        .users()
        .list()
        .await?;
    if options.output == Format::Json {
        return users.iter().try_for_each(|user| print_json(&to_json(user)));
    }
    let mut out = table(&["NAME", "PASSWORD", "TOKENS", "MAY"]);
    for user in &users {
        let tokens = user
            .tokens
            .iter()
            .map(|(name, expires_ms)| match expires_ms {
                0 => name.clone(),
                ms => format!("{name} until {}", rfc3339(*ms)),
            });
        let may = user.grants.iter().map(grant::format_grant);
        out.add_row([
            user.name.as_str().into(),
            if user.has_password { "yes" } else { "no" }.into(),
            crate::output::table::multiline_cell(tokens),
            crate::output::table::multiline_cell(may),
        ]);
    }
    print_table(&out)
}

/// A user as JSON.
pub(crate) fn to_json(user: &User) -> Value {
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
