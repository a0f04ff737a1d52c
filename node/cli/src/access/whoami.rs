//! `quorate whoami` and `quorate can`: show the authenticated user and check permissions.

use quorate_client::{Permission, Proof};
use serde_json::json;

use super::grant::{self, Of};
use super::user;
use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Show which user a token belongs to:
    quorate whoami --token-file shop.token
  Print JSON:
    quorate whoami --token-file shop.token -o json
")]
pub(crate) struct Args {
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Check a permission; the exit code is 0 if it is granted, 1 if not:
    quorate can shop publish orders --token-file ada.token
  Check a permission on a key in the key-value store:
    quorate can shop peek order/7 --key --token-file ada.token
")]
pub(crate) struct Can {
    /// Name of the user.
    user: String,
    /// Permission to check: publish, consume, peek, redrive, manage or admin.
    permission: Permission,
    /// Name of the queue, or the subject or key.
    name: String,
    #[command(flatten)]
    of: Of,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let found = args.options.client()?.users().who_am_i().await?;
    match (found, args.options.output) {
        (Some((me, by)), Format::Json) => {
            let mut object = user::to_json(&me);
            object["token"] = if let Proof::Token(name) = by {
                name.into()
            } else {
                json!(null)
            };
            print_json(&object)
        }
        (Some((me, by)), Format::Table) => {
            let by = match by {
                Proof::Token(name) => format!("the token {name}"),
                Proof::Certificate => "a client certificate".into(),
                _ => "a password".into(),
            };
            print_line(&format!("{}, authenticated with {by}", me.name))?;
            me.grants
                .iter()
                .try_for_each(|grant| print_line(&format!("  {}", grant::format_grant(grant))))
        }
        (None, Format::Json) => print_json(&json!({ "name": null })),
        (None, Format::Table) => {
            print_line("authentication is disabled because the cluster has no users")
        }
    }
}

pub(crate) async fn can(args: Can) -> Result<(), Failure> {
    let Can {
        user,
        permission,
        name,
        of,
        options,
    } = args;
    let can = options
        .connect_to(Needs::Shard(0))
        .await?
        .users()
        .can(&user, permission, of.resource(), &name)
        .await?;
    match (options.output, can) {
        (Format::Json, _) => print_json(&json!({ "can": can }))?,
        (Format::Table, true) => print_line("yes")?,
        (Format::Table, false) => {}
    }
    match can {
        true => Ok(()),
        false => {
            let what = format!("{user} does not have the {permission} permission on {name}");
            Err(Failure::new(what, "grant it with `quorate grant add`"))
        }
    }
}
