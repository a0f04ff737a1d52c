//! `quorate grant add|remove`: what users may do.

use quorate_client::{Grant, Permission, Resource};
use serde_json::{Value, json};

use super::Failure;
use super::options::Options;
use super::user::done;

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Give a user permissions besides those that it has.
    Add(Args),
    /// Take permissions from a user that it has for just this pattern.
    Remove(Args),
}

/// For whom, what, and of what.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  All queues that begin with `order`:
    quorate grant add shop publish,consume 'order*' --token-file ada.token
  Keys of the KV, and subjects:
    quorate grant add shop publish,peek 'order/*' --key --token-file ada.token
    quorate grant add shop publish 'orders.>' --subject --token-file ada.token
  Not any more:
    quorate grant remove shop consume 'order*' --token-file ada.token
")]
pub(super) struct Args {
    /// Name of the user.
    user: String,
    /// publish, consume, peek, redrive, manage or admin; several with commas between them.
    #[arg(value_delimiter = ',', value_name = "PERMISSION,…", required = true)]
    permissions: Vec<Permission>,
    /// A name, or its beginning and a `*`.
    pattern: String,
    #[command(flatten)]
    of: Of,
    #[command(flatten)]
    options: Options,
}

/// What a name is of.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct Of {
    /// It names subjects that messages are published to, instead of queues: `orders.*.created`, `orders.>`.
    #[arg(long)]
    subject: bool,
    /// It names keys of the KV, instead of queues.
    #[arg(long, conflicts_with = "subject")]
    key: bool,
}

impl Of {
    pub(super) fn resource(self) -> Resource {
        match self {
            Self { subject: true, .. } => Resource::Subject,
            Self { key: true, .. } => Resource::Key,
            _ => Resource::Queue,
        }
    }
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    let (Cmd::Add(args) | Cmd::Remove(args)) = &subcommand;
    let (users, permissions) = (args.options.client()?.users(), args.permissions.clone());
    let grant = Grant { resource: args.of.resource(), ..Grant::queue(&args.pattern, permissions) };
    match &subcommand {
        Cmd::Add(_) => users.grant(&args.user, grant).await?,
        Cmd::Remove(_) => users.revoke(&args.user, grant).await?,
    }
    let what = if matches!(subcommand, Cmd::Add(_)) { "may do more" } else { "may do less" };
    done(&args.user, what, args.options.output)
}

/// `publish,consume queue order* in shop`.
pub(super) fn shown(grant: &Grant) -> String {
    let permissions: Vec<String> = grant.permissions.iter().map(ToString::to_string).collect();
    let Grant { namespace, resource, pattern, .. } = grant;
    format!("{} {resource} {pattern} in {namespace}", permissions.join(","))
}

pub(super) fn to_json(grant: &Grant) -> Value {
    json!({
        "namespace": grant.namespace,
        "resource": grant.resource.to_string(),
        "pattern": grant.pattern,
        "permissions": grant.permissions.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}
