//! Connection, authentication and output options shared by all subcommands that connect to a
//! cluster.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{ArgMatches, FromArgMatches as _};
use quorate_client::{Client, Error, Tls};

use super::Failure;
use super::output::Format;
use super::units::duration;
use crate::access::context_file::{Context, path_text};
use crate::access::secret;
use crate::failure::outage::{self, Needs};
use crate::failure::wait_notice::WaitNotice;

static IS_TIMEOUT_GIVEN: AtomicBool = AtomicBool::new(false);

/// Makes requests wait for all of `--timeout`, even for a shard without a quorum.
pub(super) fn disable_fail_fast() {
    IS_TIMEOUT_GIVEN.store(true, Ordering::Relaxed);
}

/// Connection and output options.
#[derive(clap::Args, Clone, Debug)]
#[command(next_help_heading = "Connection and output")]
pub(super) struct Options {
    /// URLs of one or more nodes; use https:// for TLS. The client finds the leader. Environment
    /// variable: QUORATE_ENDPOINT [default: http://127.0.0.1:7400]
    #[arg(long, value_name = "URL,…", value_delimiter = ',')]
    endpoint: Vec<String>,
    /// CA certificates for verifying servers, instead of the system trust store. Environment
    /// variable: QUORATE_CA_CERT.
    #[arg(long, value_name = "FILE")]
    ca_cert: Option<String>,
    /// Client certificate for mutual TLS. Environment variable: QUORATE_CLIENT_CERT.
    #[arg(long, value_name = "FILE")]
    client_cert: Option<String>,
    /// Private key of the client certificate. Environment variable: QUORATE_CLIENT_KEY.
    #[arg(long, value_name = "FILE")]
    client_key: Option<String>,
    /// Authenticate with the token in this file, which must be readable only by its owner and
    /// group. Environment variable: QUORATE_TOKEN_FILE.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Authenticate as this user with a password instead of a token. Prompts for the password.
    #[arg(long = "user", value_name = "NAME", conflicts_with = "token_file")]
    as_user: Option<String>,
    /// Read the password from the first line of this file.
    #[arg(long, value_name = "FILE", requires = "as_user")]
    password_file: Option<PathBuf>,
    /// Context that supplies the settings not given by options or environment variables; see
    /// `quorate context`. Environment variable: QUORATE_CONTEXT [default: the current context]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Namespace to use. Environment variable: QUORATE_NAMESPACE [default: default]
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Timeout for each request, including the time to find the leader; at least 1ms.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    timeout: Duration,
    /// Output format.
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
    pub(super) output: Format,
    /// Show all table columns, even if the terminal is too narrow.
    #[arg(long)]
    pub(super) wide: bool,
}

impl Options {
    /// The options given to a subcommand; `None` if it does not take them.
    pub(super) fn of(subcommand: &ArgMatches) -> Option<Self> {
        subcommand.try_contains_id("endpoint").ok()?;
        Self::from_arg_matches(subcommand).ok()
    }

    pub(super) fn client(&self) -> Result<Client, Failure> {
        self.client_with_max_timeout(Duration::MAX)
    }

    /// A client for a short command, which fails fast if a shard of the namespace has no quorum.
    pub(super) async fn connect(&self) -> Result<Client, Failure> {
        self.connect_to(Needs::Namespace).await
    }

    /// A client that does not wait long for a shard without a quorum, unless `--timeout` was given.
    pub(super) async fn connect_to(&self, needs: Needs) -> Result<Client, Failure> {
        let client = self.client()?;
        match IS_TIMEOUT_GIVEN.load(Ordering::Relaxed) {
            true => Ok(client),
            false => Box::pin(outage::fail_fast(client, needs)).await,
        }
    }

    /// A client whose timeout is the shorter of `at_most` and `--timeout`.
    pub(super) fn client_with_max_timeout(&self, at_most: Duration) -> Result<Client, Failure> {
        self.build(at_most, &[])
    }

    /// A client that also asks the nodes at these `host:port` addresses.
    pub(super) fn client_with_extra_nodes(&self, nodes: &[&str]) -> Result<Client, Failure> {
        self.build(Duration::MAX, nodes)
    }

    fn build(&self, at_most: Duration, nodes: &[&str]) -> Result<Client, Failure> {
        let Context {
            endpoint,
            ca_cert,
            client_cert,
            client_key,
            token_file,
            namespace,
        } = self.resolve_connection()?;
        let endpoint = endpoint.unwrap_or_else(|| "http://127.0.0.1:7400".into());
        let namespace = namespace.unwrap_or_else(|| "default".into());
        super::partition::check_namespace(&namespace)?;
        let scheme = if endpoint.starts_with("https:") {
            "https"
        } else {
            "http"
        };
        let more = nodes.iter().map(|addr| format!("{scheme}://{addr}"));
        let endpoints = endpoint.split(',').map(str::to_owned).chain(more);
        let mut builder = Client::builder().endpoints(endpoints).namespace(namespace);
        let action = "specify both --client-cert and --client-key, or neither";
        let tls = Tls::of_files([ca_cert, client_cert, client_key]);
        if let Some(tls) = tls.map_err(|error| Failure {
            action: action.into(),
            ..error.into()
        })? {
            builder = builder.tls(tls);
        }
        builder = match (&self.as_user, token_file) {
            (Some(user), _) => builder.password(user, self.password()?),
            (None, Some(file)) => {
                let token = secret::read_secret_file(Path::new(&file))?;
                if Path::new(&file).is_file() {
                    builder.token_file(file)
                } else {
                    builder.token(token.trim())
                }
            }
            (None, None) => builder,
        };
        let timeout = self.timeout.min(at_most);
        builder
            .timeout(timeout)
            .connector(WaitNotice::new(timeout))
            .build()
            .map_err(|error| {
                let failure = Failure::from(error.clone());
                match error {
                    Error::Config(problem) => Failure {
                        action: self.hint_for_invalid(&problem).into(),
                        ..failure
                    },
                    _ => failure,
                }
            })
    }

    /// Reads the user's password. The password is cached, because diagnosing a failed command
    /// creates a second client and must not prompt again.
    fn password(&self) -> Result<String, Failure> {
        static GIVEN: OnceLock<Result<String, Failure>> = OnceLock::new();
        GIVEN
            .get_or_init(|| secret::read_password(self.password_file.as_deref()))
            .clone()
    }

    /// Resolves the connection settings. Precedence: option, environment variable, context.
    pub(super) fn resolve_connection(&self) -> Result<Context, Failure> {
        Ok(self.override_context(Context::find(self.named_context().as_deref())?))
    }

    /// The context named by `--context` or `QUORATE_CONTEXT`.
    pub(super) fn named_context(&self) -> Option<String> {
        self.context
            .clone()
            .or_else(|| env_variable("QUORATE_CONTEXT"))
    }

    /// Overrides `context` with the options and environment variables that are set.
    pub(super) fn override_context(&self, context: Context) -> Context {
        let file = |given: &Option<String>, name, kept: Option<String>| {
            let given = given.clone().or_else(|| env_variable(name));
            given.map(|path| path_text(Path::new(&path))).or(kept)
        };
        let endpoint = (!self.endpoint.is_empty()).then(|| self.endpoint.join(","));
        let token_file = self
            .token_file
            .as_ref()
            .map(|path| path.display().to_string());
        Context {
            endpoint: endpoint
                .or_else(|| env_variable("QUORATE_ENDPOINT"))
                .or(context.endpoint),
            ca_cert: file(&self.ca_cert, "QUORATE_CA_CERT", context.ca_cert),
            client_cert: file(
                &self.client_cert,
                "QUORATE_CLIENT_CERT",
                context.client_cert,
            ),
            client_key: file(&self.client_key, "QUORATE_CLIENT_KEY", context.client_key),
            token_file: file(&token_file, "QUORATE_TOKEN_FILE", context.token_file),
            namespace: self
                .namespace
                .clone()
                .or_else(|| env_variable("QUORATE_NAMESPACE"))
                .or(context.namespace),
        }
    }

    /// The hint for options that the client builder rejected.
    fn hint_for_invalid(&self, problem: &str) -> &'static str {
        if self.timeout.is_zero() {
            "use --timeout 1ms or more"
        } else if problem.contains("endpoint") {
            "set --endpoint or QUORATE_ENDPOINT to http://host:port; separate multiple URLs with commas"
        } else {
            "check the files given as --ca-cert, --client-cert, --client-key and --token-file"
        }
    }
}

fn env_variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
