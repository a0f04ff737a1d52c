//! `quorate request`: publishes a request and waits for its reply.

use quorate_client::Message;
use serde_json::{Map, Value};

use super::publish::input::{Form, Input};
use crate::Failure;
use crate::options::Options;
use crate::output::json::put_bytes;
use crate::output::{Format, print_bytes_line, print_json};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Start a responder in the background, then send a request:
    quorate receive payments --count 1 --reply yes & \\
      quorate request payments 'is it paid?' --timeout 10s
  Exit code 3 means that no reply arrived in time:
    quorate request payments 'anybody?' --timeout 1s || echo \"exit code $?\"
")]
pub(crate) struct Args {
    /// The queue.
    queue: String,
    /// Request body, at most 16 MiB [default: all of standard input].
    body: Option<String>,
    /// Message key, at most 1 KiB.
    #[arg(long, default_value = "", hide_default_value = true)]
    key: String,
    /// Message subject, such as orders.eu.created.
    #[arg(long, default_value = "", hide_default_value = true)]
    subject: String,
    #[command(flatten)]
    options: Options,
}

/// Publishes the request, and waits up to `--timeout` for the reply. The request expires after the
/// same time.
pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.options.connect().await?;
    let mut input = Input::open(args.body.as_deref(), None, Form::Whole).await?;
    let body = input
        .next()
        .await?
        .map(|whole| whole.body)
        .unwrap_or_default();
    let question = Message::new(body).key(args.key).subject(args.subject);
    let asked = client
        .raw_queue(&args.queue)
        .request_bytes(question, client.timeout())
        .await;
    let answer = asked.map_err(|error| match error.is_out_of_time() {
        true => Failure {
            action: format!(
                "allow more time with --timeout, or run `quorate explain {0}` to see why; `quorate receive \
                 {0} --reply` sends replies",
                crate::output::terminal::quoted(&args.queue)
            ),
            // Clear `has_waited` to skip the check for unavailable shards. That check would run
            // past the deadline.
            has_waited: false,
            ..error.into()
        },
        false => error.into(),
    })?;
    match args.options.output {
        Format::Table => print_bytes_line(&answer),
        Format::Json => {
            let mut object = Map::new();
            put_bytes(&mut object, "answer", &answer);
            print_json(&Value::Object(object))
        }
    }
}
