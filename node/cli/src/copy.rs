//! `quorate copy`: what a queue keeps, into another one, each message once.

use std::sync::Arc;

use quorate_client::{Copied, Error, Reason};
use quorate_terms::limits::KV_KEY_BYTES_MAX;
use serde_json::json;

use super::Failure;
use super::excerpt::Excerpt;
use super::options::Options;
use super::output::{Format, print_json, print_line};
use super::stop::Stop;
use super::units::many;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  All that is stored, whoever is done with it:
    quorate copy orders payments
  The last hour of one customer, 100 messages a second:
    quorate copy orders shipping --since 1h --key anna --rate 100

A copy has the key, id, headers, subject and priority of its original, and is
due when that was. Its time to live begins anew. A message whose id the other
queue has already is not stored again.

Another run goes on after the last message that was copied, however the run
before it ended. The key copy/FROM/TO of the KV says how far it is; with --key
it is copy/FROM/TO/KEY. Delete it to copy everything again.
")]
pub(super) struct Args {
    /// The queue whose messages are copied; it keeps them.
    #[arg(value_name = "FROM")]
    queue: String,
    /// The queue that gets them.
    #[arg(value_name = "TO")]
    target: String,
    #[command(flatten)]
    excerpt: Excerpt,
    /// At most so many a second [default: as fast as it goes].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Keep how far it is under this key of the KV, 1 to 200 bytes [default: copy/FROM/TO, with --key
    /// copy/FROM/TO/KEY].
    #[arg(long, value_name = "KEY")]
    progress: Option<String>,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    if args.queue == args.target {
        return Err(Failure::usage("a queue cannot be copied into itself", "name another queue"));
    }
    let mut stop = Stop::listen()?;
    let client = args.options.client()?;
    let mut copying = client.copy(&args.queue, &args.target).progress_key(progress_key(&args)?);
    if let Some(since) = args.excerpt.since {
        copying = copying.since(since);
    }
    if let Some(rate) = args.rate {
        copying = copying.rate(rate);
    }
    let excerpt = Arc::new(args.excerpt);
    let ends = Arc::clone(&excerpt);
    copying = copying.filter(move |stored| excerpt.takes(stored));
    copying = copying.take_while(move |stored| !ends.is_over_at(stored));
    let ended = match copying.run_until(stop.asked()).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::new("interrupted", "")),
        Err(error) => Err(failure(error)),
    };
    let copied = copying.copied();
    match ended {
        Err(failure) if copied == Copied::default() => return Err(failure),
        _ => report(copied, args.options.output)?,
    }
    ended.map_err(|failure| {
        let after = match copied.position {
            0 => String::new(),
            position => format!("; it goes on after position {position}"),
        };
        let what = format!("{}; {} copied{after}", failure.what, many(copied.messages, "message"));
        let action = match failure.action.as_str() {
            "" => "run the command again".to_owned(),
            action => format!("{action}; then run the command again"),
        };
        Failure { what, action, ..failure }
    })
}

fn failure(error: Error) -> Failure {
    match error.reason() {
        Some(Reason::PreconditionFailed) => Failure {
            action: "wait until it is done".into(),
            ..Failure::from(error).about("another run of this copy is at work")
        },
        _ => error.into(),
    }
}

fn progress_key(args: &Args) -> Result<String, Failure> {
    let of_key = args.excerpt.key.as_ref().map_or_else(String::new, |key| format!("/{key}"));
    let key = args.progress.clone().unwrap_or_else(|| format!("copy/{}/{}{of_key}", args.queue, args.target));
    if key.len() > KV_KEY_BYTES_MAX {
        let what = format!("the key that says how far a copy is would have {} bytes, and not 200", key.len());
        return Err(Failure::usage(what, "choose a shorter one with --progress"));
    }
    Ok(key)
}

fn report(copied: Copied, output: Format) -> Result<(), Failure> {
    if output == Format::Json {
        return print_json(&json!({
            "copied": copied.messages,
            "duplicates": copied.duplicates,
            "position": copied.position,
        }));
    }
    let mut line = format!("{} copied", many(copied.messages, "message"));
    if copied.duplicates > 0 {
        line.push_str(&format!(", {} had the id of one that is there", copied.duplicates));
    }
    if copied.position_before > 0 {
        line.push_str(&format!("; those up to position {} were copied before", copied.position_before));
    }
    print_line(&line)
}
