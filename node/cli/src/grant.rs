//! `quorate grant add|remove`: manages user permissions.

use quorate_client::{Grant, Permission, Resource};
use serde_json::{Value, json};

use super::Failure;
use super::options::Options;
use super::output::print_done;

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Grant additional permissions to a user.
    Add(Args),
    /// Revoke permissions that a user was granted for exactly this pattern.
    Remove(Args),
}

/// For whom, what, and of what.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Grant access to all queues whose name starts with `order`:
    quorate grant add shop publish,consume 'order*' --token-file ada.token
  Grant access to keys in the key-value store, and to subjects:
    quorate grant add shop publish,peek 'order/*' --key --token-file ada.token
    quorate grant add shop publish 'orders.>' --subject --token-file ada.token
  Revoke a permission:
    quorate grant remove shop consume 'order*' --token-file ada.token
")]
pub(super) struct Args {
    /// Name of the user.
    user: String,
    /// Comma-separated permissions: publish, consume, peek, redrive, manage or admin.
    #[arg(value_delimiter = ',', value_name = "PERMISSION,…", required = true)]
    permissions: Vec<Permission>,
    /// An exact name, or a prefix followed by `*`.
    pattern: String,
    #[command(flatten)]
    of: Of,
    #[command(flatten)]
    options: Options,
}

/// What a name is of.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct Of {
    /// Match subjects instead of queues, such as `orders.*.created` or `orders.>`.
    #[arg(long)]
    subject: bool,
    /// Match keys in the key-value store instead of queues.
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
    let what = if matches!(subcommand, Cmd::Add(_)) {
        "was granted the permissions"
    } else {
        "had the permissions revoked"
    };
    print_done(&args.user, what, args.options.output)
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
