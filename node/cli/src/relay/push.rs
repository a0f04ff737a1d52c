//! `quorate push`: posts a queue's messages to an HTTP endpoint.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_relay::Error;
use quorate_relay::push::{self, Endpoint, Secrets};

use super::{Service, parse_interval};
use crate::Failure;
use crate::options::Options;

const SECRET_VARIABLE: &str = "QUORATE_PUSH_SECRET";

#[derive(clap::Args)]
#[command(after_help = "\
A 2xx response acknowledges the message, and its body is the result. Most 4xx park it, and a 500
retries it. While the endpoint is down, delivery pauses and no attempts are counted.

Examples:
  Post each message:
    quorate push orders --to \"$HOOK_URL\"
  Post them one at a time, to a slow endpoint:
    quorate push orders --to \"$HOOK_URL\" --concurrency 1 --request-timeout 5m
")]
pub(crate) struct Args {
    /// Queue name.
    queue: String,
    /// URL that each message is posted to.
    #[arg(
        long,
        value_name = "URL",
        env = "QUORATE_PUSH_TO",
        hide_env_values = true
    )]
    to: String,
    /// Subscription name.
    #[arg(long, value_name = "NAME", default_value = "default")]
    sub: String,
    /// Sign requests with each Standard Webhooks secret (whsec_…) in this file. The environment
    /// variable QUORATE_PUSH_SECRET may hold the secrets instead.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Add the headers in this file to each request, such as `Authorization: Bearer …`.
    #[arg(long, value_name = "FILE")]
    headers_file: Option<PathBuf>,
    /// CA certificates for verifying the endpoint, instead of the system trust store.
    #[arg(long, value_name = "FILE")]
    to_ca_cert: Option<PathBuf>,
    /// Maximum number of requests at once. Keep it within what the endpoint serves at once.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=4096))]
    concurrency: u16,
    /// Timeout for each request to the endpoint, including its response.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_interval)]
    request_timeout: Duration,
    #[command(flatten)]
    service: Service,
    #[command(flatten)]
    options: Options,
}

impl Args {
    fn settings(&self) -> Result<push::Settings, Error> {
        let read = |file: &Option<PathBuf>| file.as_deref().map(read_secret).transpose();
        let secrets = read(&self.secret_file)?.or_else(|| std::env::var(SECRET_VARIABLE).ok());
        let secrets = secrets.as_deref().map(Secrets::parse).transpose()?;
        Ok(push::Settings {
            queue: self.queue.clone(),
            subscription: self.sub.clone(),
            concurrency: self.concurrency.into(),
            endpoint: Endpoint::new(
                &self.to,
                &read(&self.headers_file)?.unwrap_or_default(),
                self.to_ca_cert.as_deref(),
                self.request_timeout,
            )?,
            secrets: secrets.unwrap_or_default(),
        })
    }
}

fn read_secret(file: &Path) -> Result<String, Error> {
    super::require_file(file)?;
    let text = Some(quorate_tls::secret(file)?).filter(|text| !text.trim().is_empty());
    text.ok_or_else(|| Error::Config(format!("{} is empty", file.display())))
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let settings = args.settings()?;
    let client = args.options.client()?;
    args.service
        .run(args.options.output, async |monitor, stop| {
            push::run(&client, settings, monitor, stop).await
        })
        .await
}
