//! `quorate token create|revoke`: how programs show who they are.

use std::time::Duration;

use super::Failure;
use super::options::Options;
use super::secret::To;
use super::units::lifetime;
use super::user::done;

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Make a token, which is shown once.
    Create(Create),
    /// Revoke a token; what was opened with it ends within 2 s.
    Revoke(Revoke),
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Into a file that only its owner may read:
    quorate token create shop server-7 --ttl 90d \\
      --to shop.token --token-file ada.token
  What a program does with it:
    quorate whoami --token-file shop.token
")]
pub(super) struct Create {
    /// Name of the user.
    user: String,
    /// Name of the token.
    name: String,
    /// How long it holds [default: until it is revoked].
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    ttl: Option<Duration>,
    #[command(flatten)]
    to: To,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  That of a machine that is gone:
    quorate token revoke shop server-7 --token-file ada.token
  Which ones there are:
    quorate user list --token-file ada.token
")]
pub(super) struct Revoke {
    /// Name of the user.
    user: String,
    /// Name of the token.
    name: String,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Create(args) => {
            let users = args.options.client()?.users();
            let token = users.new_token(&args.user);
            let hand_in = users.add_token(&args.user, &args.name, &token, args.ttl);
            args.to.keep(&token, hand_in, args.options.output).await
        }
        Cmd::Revoke(args) => {
            args.options.client()?.users().revoke_token(&args.user, &args.name).await?;
            done(&args.user, &format!("has no token {} any more", args.name), args.options.output)
        }
    }
}
