//! `quorate whoami`, `quorate can`: what the cluster makes of a user.

use quorate_client::{Permission, Proof};
use serde_json::json;

use super::Failure;
use super::grant::{self, Of};
use super::options::Options;
use super::output::{Format, print_json, print_line};
use super::user;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Whose token this is:
    quorate whoami --token-file shop.token
  For a program:
    quorate whoami --token-file shop.token -o json
")]
pub(super) struct Args {
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Yes or no, and exit code 0 or 1:
    quorate can shop publish orders --token-file ada.token
  The same of a key of the KV:
    quorate can shop peek order/7 --key --token-file ada.token
")]
pub(super) struct Can {
    /// Name of the user.
    user: String,
    /// publish, consume, peek, redrive, manage or admin.
    permission: Permission,
    /// Name of the queue.
    name: String,
    #[command(flatten)]
    of: Of,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let found = args.options.client()?.users().who_am_i().await?;
    match (found, args.options.output) {
        (Some((me, by)), Format::Json) => {
            let mut object = user::to_json(&me);
            object["token"] = if let Proof::Token(name) = by { name.into() } else { json!(null) };
            print_json(&object)
        }
        (Some((me, by)), Format::Table) => {
            let by = match by {
                Proof::Token(name) => format!("the token {name}"),
                Proof::Certificate => "its certificate".into(),
                _ => "the password".into(),
            };
            print_line(&format!("{}, by {by}", me.name))?;
            me.grants.iter().try_for_each(|grant| print_line(&format!("  {}", grant::shown(grant))))
        }
        (None, Format::Json) => print_json(&json!({ "name": null })),
        (None, Format::Table) => print_line("there are no users: everybody may do everything"),
    }
}

pub(super) async fn can(args: Can) -> Result<(), Failure> {
    let Can { user, permission, name, of, options } = args;
    let can = options.client()?.users().can(&user, permission, of.resource(), &name).await?;
    match (options.output, can) {
        (Format::Json, _) => print_json(&json!({ "can": can }))?,
        (Format::Table, true) => print_line("yes")?,
        (Format::Table, false) => {}
    }
    match can {
        true => Ok(()),
        false => {
            let what = format!("{user} may not {permission} {name}");
            Err(Failure::new(what, "`quorate grant add` gives a permission"))
        }
    }
}
