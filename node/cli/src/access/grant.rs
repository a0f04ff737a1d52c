//! `quorate grant add|remove`: manages user permissions.

use quorate_client::{Client, Grant, Permission, Resource};
use serde_json::{Value, json};

use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::{print_done, warn};

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Grant additional permissions to a user.
    Add(Args),
    /// Revoke permissions that a user was granted for exactly this pattern.
    Remove(Args),
}

/// The user, permissions and pattern of a grant.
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
pub(crate) struct Args {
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

/// The kind of resource that a name or pattern refers to.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct Of {
    /// Match subjects instead of queues, such as `orders.*.created` or `orders.>`.
    #[arg(long)]
    subject: bool,
    /// Match keys in the key-value store instead of queues.
    #[arg(long, conflicts_with = "subject")]
    key: bool,
}

impl Of {
    pub(crate) fn resource(self) -> Resource {
        match self {
            Self { subject: true, .. } => Resource::Subject,
            Self { key: true, .. } => Resource::Key,
            _ => Resource::Queue,
        }
    }
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    let (Cmd::Add(args) | Cmd::Remove(args)) = &subcommand;
    let client = args.options.connect_to(Needs::Shard(0)).await?;
    let grant = Grant {
        resource: args.of.resource(),
        ..Grant::queue(&args.pattern, args.permissions.clone())
    };
    let what = match &subcommand {
        Cmd::Add(_) => client
            .users()
            .grant(&args.user, grant)
            .await
            .map(|()| "was granted the permissions")?,
        Cmd::Remove(_) => revoke_grant(&client, &args.user, grant).await?,
    };
    print_done(&args.user, what, args.options.output)
}

/// Revokes a grant. A missing grant is only a warning, so that scripts can be rerun.
async fn revoke_grant(client: &Client, user: &str, grant: Grant) -> Result<&'static str, Failure> {
    let users = client.users().list().await?;
    let before = users
        .into_iter()
        .find(|one| one.name == user)
        .map_or_else(Vec::new, |one| one.grants);
    client.users().revoke(user, grant.clone()).await?;
    let grant = Grant {
        namespace: client.namespace(),
        ..grant
    };
    let is_same = |one: &Grant| {
        (&one.namespace, one.resource, &one.pattern)
            == (&grant.namespace, grant.resource, &grant.pattern)
    };
    let mut removed = false;
    for permission in &grant.permissions {
        let had = before
            .iter()
            .any(|one| is_same(one) && one.permissions.contains(permission));
        removed |= had;
        if !had {
            warn(&format!(
                "{user} had no grant {}",
                format_grant(&Grant {
                    permissions: vec![*permission],
                    ..grant.clone()
                })
            ));
        }
        let gives = |one: &&Grant| match is_same(one) {
            true => {
                one.permissions.contains(&Permission::Admin)
                    && !grant.permissions.contains(&Permission::Admin)
            }
            false => overlaps(one, &grant, *permission),
        };
        for other in before.iter().filter(gives) {
            warn(&format!(
                "{user} still has {permission} on {} through the grant {}",
                grant.pattern,
                format_grant(other)
            ));
        }
    }
    Ok(if removed {
        "had the permissions revoked"
    } else {
        "is unchanged: there was no such grant"
    })
}

/// Whether `one` gives `permission` on any resource that `other` matches.
fn overlaps(one: &Grant, other: &Grant, permission: Permission) -> bool {
    let covers = |wide: &str, narrow: &str| match one.resource {
        Resource::Subject => quorate_terms::pattern::covers(wide, narrow),
        _ => {
            wide == narrow
                || wide
                    .strip_suffix('*')
                    .is_some_and(|prefix| narrow.starts_with(prefix))
        }
    };
    let names = one.resource == other.resource
        && (covers(&one.pattern, &other.pattern) || covers(&other.pattern, &one.pattern));
    let is_there =
        one.namespace == other.namespace || one.namespace == "*" || other.namespace == "*";
    is_there
        && (one.permissions.contains(&Permission::Admin)
            || one.permissions.contains(&permission) && names)
}

/// Formats a grant, such as `publish,consume queue order* in shop`.
pub(crate) fn format_grant(grant: &Grant) -> String {
    let permissions: Vec<String> = grant.permissions.iter().map(ToString::to_string).collect();
    let Grant {
        namespace,
        resource,
        pattern,
        ..
    } = grant;
    format!(
        "{} {resource} {pattern} in {namespace}",
        permissions.join(",")
    )
}

pub(crate) fn to_json(grant: &Grant) -> Value {
    json!({
        "namespace": grant.namespace,
        "resource": grant.resource.to_string(),
        "pattern": grant.pattern,
        "permissions": grant.permissions.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}
