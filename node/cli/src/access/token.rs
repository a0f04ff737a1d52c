//! `quorate token create|revoke`: manages authentication tokens.

use std::time::Duration;

use super::secret::To;
use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::print_done;
use crate::units::parse_lifetime;

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Create a token. It is shown only once.
    Create(Create),
    /// Revoke a token. Streams opened with it are closed within 2 seconds.
    Revoke(Revoke),
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Write a new token to a file that only its owner can read:
    quorate token create shop server-7 --ttl 90d \\
      --to shop.token --token-file ada.token
  Authenticate with the token:
    quorate whoami --token-file shop.token
")]
pub(crate) struct Create {
    /// Name of the user.
    user: String,
    /// Name of the token.
    name: String,
    /// Lifetime of the token [default: until it is revoked].
    #[arg(long, value_name = "DURATION", value_parser = parse_lifetime)]
    ttl: Option<Duration>,
    #[command(flatten)]
    to: To,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Revoke the token of a retired machine:
    quorate token revoke shop server-7 --token-file ada.token
  List the users and their tokens:
    quorate user list --token-file ada.token
")]
pub(crate) struct Revoke {
    /// Name of the user.
    user: String,
    /// Name of the token.
    name: String,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Create(args) => {
            let users = args.options.connect_to(Needs::Shard(0)).await?.users();
            let token = users.new_token(&args.user);
            let register = users.add_token(&args.user, &args.name, &token, args.ttl);
            args.to
                .save_and_register(&token, register, args.options.output)
                .await
        }
        Cmd::Revoke(args) => {
            args.options
                .connect_to(Needs::Shard(0))
                .await?
                .users()
                .revoke_token(&args.user, &args.name)
                .await?;
            print_done(
                &args.user,
                &format!("no longer has the token {}", args.name),
                args.options.output,
            )
        }
    }
}
