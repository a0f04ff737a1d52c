//! Resolves the settings of `serve`. Precedence: flag, `QUORATE_…` environment variable,
//! configuration file, default.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_node::config::{Config, Invalid, Tls};
use quorate_node::service::access::credentials::Secret;
use quorate_node::service::access::jwt::{Issuer, Keys};
use quorate_tls::Identity;

/// Minimum length of the first token, in bytes. A shorter one could be guessed.
const FIRST_TOKEN_BYTES_MIN: usize = 32;

/// Every setting, in the order that `--print-config` shows them.
pub(crate) const KEYS: [&str; 65] = [
    "name",
    "data-dir",
    "client-addr",
    "peer-addr",
    "http-addr",
    "no-http-api",
    "http-hosts",
    "http-cors-origins",
    "idempotency-window",
    "amqp-addr",
    "amqp-policy",
    "amqp-connections-max",
    "mqtt-addr",
    "mqtt-connections-max",
    "stomp-addr",
    "kafka-addr",
    "advertise-kafka-addr",
    "kafka-namespace",
    "kafka-partitions",
    "kafka-auto-create",
    "advertise-client-addr",
    "advertise-peer-addr",
    "peer-fallback-host",
    "bootstrap",
    "join",
    "rejoin",
    "pod-uid",
    "zone",
    "voters-max",
    "replicas",
    "replace-after",
    "balance-after",
    "shards-per-node",
    "catalogue-max-age",
    "log-bytes-max",
    "map-bytes-max",
    "client-connections-max",
    "user-connections-max",
    "user-requests-per-second",
    "metrics-subscriptions-max",
    "disk-reserve",
    "threads",
    "heartbeat",
    "election-timeout",
    "log-stall-after",
    "snapshot-rate",
    "compact-above",
    "backup-to",
    "backup-every",
    "backup-keep",
    "backup-rate",
    "restore-from",
    "tls-cert",
    "tls-key",
    "tls-client-ca",
    "tls-peer-ca",
    "first-token-file",
    "jwt-issuer",
    "jwt-audience",
    "jwt-keys",
    "jwt-user-claim",
    "insecure",
    "log",
    "log-format",
    "otlp-endpoint",
];

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A flag of the command line.
    Flag,
    /// An environment variable.
    Variable(String),
    /// The file of `--config`.
    File(PathBuf),
    /// The built-in default.
    Default,
}

/// The unparsed values of the settings, with their sources.
#[derive(Debug)]
pub struct Settings(BTreeMap<&'static str, (String, Source)>);

/// An error in reading the settings.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("failed to read the configuration file {path}: {problem}")]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
    /// A value cannot be used.
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

impl Settings {
    /// Gathers the settings. `flags` are those that were given on the command line.
    pub fn gather(
        flags: BTreeMap<&'static str, String>,
        file: Option<&Path>,
    ) -> Result<Self, Error> {
        let in_file = file.map(read_file).transpose()?.unwrap_or_default();
        let mut all = BTreeMap::new();
        for key in KEYS {
            let variable = env_variable_name(key);
            let value = if let Some(flag) = flags.get(key) {
                Some((flag.clone(), Source::Flag))
            } else if let Some(value) = std::env::var(&variable)
                .ok()
                .filter(|value| !value.is_empty())
            {
                Some((value, Source::Variable(variable)))
            } else {
                file.and_then(|file| Some((in_file.get(key)?.clone(), Source::File(file.into()))))
            };
            if let Some(value) = value.or_else(|| default_value(key).map(|v| (v, Source::Default)))
            {
                all.insert(key, value);
            }
        }
        Ok(Self(all))
    }

    /// Formats each setting's effective value and source as one line. The result is a valid
    /// settings file.
    pub fn print(&self) -> String {
        let lines = self.0.iter().map(|(key, (value, source))| {
            let source = match source {
                Source::Flag => "flag".to_owned(),
                Source::Variable(name) => name.clone(),
                Source::File(path) => path.display().to_string(),
                Source::Default => "default".to_owned(),
            };
            format!(
                "{key} = {}  # {source}\n",
                toml::Value::String(quorate_terms::text::without_password(value))
            )
        });
        lines.collect()
    }

    /// Parses the settings into a node's configuration.
    pub fn config(&self) -> Result<Config, Error> {
        let text = |key: &'static str| self.0.get(key).map(|(value, _)| value.as_str());
        let missing = |key| Invalid {
            key,
            problem: "is required".into(),
        };
        let name = text("name").ok_or_else(|| missing("name"))?;
        let mut config = Config::new(name, text("data-dir").ok_or_else(|| missing("data-dir"))?);
        if let Some(addr) = text("client-addr") {
            config.client_addr = addr.into();
        }
        if let Some(addr) = text("peer-addr") {
            config.peer_addr = addr.into();
        }
        if let Some(addr) = text("http-addr") {
            config.http_addr = addr.into();
        }
        config.kafka = self.kafka_listeners();
        let optional = |key| text(key).filter(|addr| !addr.is_empty()).map(str::to_owned);
        config.amqp_addr = optional("amqp-addr");
        config.mqtt_addr = optional("mqtt-addr");
        config.stomp_addr = optional("stomp-addr");
        config.http = self.http()?;
        config.advertise_client_addr = text("advertise-client-addr").map(str::to_owned);
        config.advertise_peer_addr = text("advertise-peer-addr").map(str::to_owned);
        config.bootstrap = parse_bootstrap_members(text("bootstrap").unwrap_or_default())?;
        let join = text("join").unwrap_or_default().split(',').map(str::trim);
        config.join = join
            .filter(|addr| !addr.is_empty())
            .map(str::to_owned)
            .collect();
        config.rejoin = self.is_on("rejoin")?;
        config.pod_uid = text("pod-uid")
            .filter(|uid| !uid.is_empty())
            .map(str::to_owned);
        config.insecure = self.is_on("insecure")?;
        config.tls = self.tls()?;
        config.first_token = self.first_token_hash()?;
        config.jwt = self.jwt()?;
        if let Some(value) = text("log-bytes-max") {
            config.raft.log_bytes_max = parse_size("log-bytes-max", value)?;
        }
        if let Some(value) = text("map-bytes-max") {
            config.map_bytes_max = parse_size("map-bytes-max", value)?;
        }
        if let Some(value) = text("client-connections-max") {
            config.client_connections_max = parse_number("client-connections-max", value)?;
        }
        if let Some(value) = text("user-connections-max") {
            config.user_limits.connections_max = parse_number("user-connections-max", value)?;
        }
        if let Some(value) = text("user-requests-per-second") {
            config.user_limits.requests_per_second =
                parse_number("user-requests-per-second", value)?;
        }
        if let Some(value) = text("metrics-subscriptions-max") {
            config.metrics_subscriptions_max = parse_number("metrics-subscriptions-max", value)?;
        }
        if let Some(value) = text("disk-reserve") {
            config.disk_reserve_bytes = parse_size("disk-reserve", value)?;
        }
        if let Some(value) = text("heartbeat") {
            config.raft.heartbeat_ms = parse_millis("heartbeat", value)?;
        }
        if let Some(value) = text("election-timeout") {
            config.raft.election_ms_max = parse_millis("election-timeout", value)?;
            config.raft.election_ms_min = config.raft.election_ms_max / 2;
        }
        if let Some(value) = text("log-stall-after") {
            config.raft.log_stall_after =
                Duration::from_millis(parse_millis("log-stall-after", value)?);
        }
        config.raft.snapshot_bytes_per_second =
            parse_size("snapshot-rate", self.text("snapshot-rate"))?;
        config.compact_above_bytes = parse_size("compact-above", self.text("compact-above"))?;
        config.sharding = self.sharding()?;
        config.check()?;
        Ok(config)
    }

    /// The number of runtime worker threads. 0 means one per core.
    pub fn threads(&self) -> Result<usize, Error> {
        match parse_number("threads", self.text("threads"))? {
            threads @ 0..=1024 => Ok(threads),
            _ => Err(Invalid {
                key: "threads",
                problem: "must be 0 to 1024".into(),
            }
            .into()),
        }
    }

    /// The OpenTelemetry collector for message spans, if one is set.
    pub fn otlp_endpoint(&self) -> Option<&str> {
        self.0
            .get("otlp-endpoint")
            .map(|(value, _)| value.as_str())
            .filter(|value| !value.is_empty())
    }

    /// The setting's value; empty if it is unset and has no default.
    pub(super) fn text(&self, key: &'static str) -> &str {
        self.0.get(key).map_or("", |(value, _)| value.as_str())
    }

    pub(super) fn is_on(&self, key: &'static str) -> Result<bool, Invalid> {
        match self.0.get(key).map_or("false", |(value, _)| value.as_str()) {
            "true" => Ok(true),
            "false" => Ok(false),
            other => Err(Invalid {
                key,
                problem: format!("{other:?} is neither true nor false"),
            }),
        }
    }

    /// The hash of the token that creates the first user. If the token file is missing, the token
    /// is assumed to have been used already, and the result is a hash that no token matches.
    fn first_token_hash(&self) -> Result<Option<[u8; 32]>, Invalid> {
        let key = "first-token-file";
        let Some((path, _)) = self.0.get(key) else {
            return Ok(None);
        };
        let path = Path::new(path);
        if !path.exists() {
            return Ok(Some(quorate_node::config::MISSING_TOKEN));
        }
        let text = quorate_tls::secret(path).map_err(|e| Invalid {
            key,
            problem: e.to_string(),
        })?;
        let token = quorate_terms::text::first_line(&text)
            .unwrap_or_default()
            .trim();
        if token.len() < FIRST_TOKEN_BYTES_MIN {
            let problem = format!(
                "the first line of {} has fewer than {FIRST_TOKEN_BYTES_MIN} characters",
                path.display()
            );
            return Err(Invalid { key, problem });
        }
        Ok(Some(Secret::new(token.to_owned()).hash()))
    }

    /// The trusted JWT issuer. Its name, audience and keys must be set together.
    fn jwt(&self) -> Result<Option<Issuer>, Invalid> {
        let text = |key: &'static str| self.0.get(key).map(|(value, _)| value.clone());
        let keys = ["jwt-issuer", "jwt-audience", "jwt-keys"];
        match keys.map(text) {
            [Some(name), Some(audience), Some(keys)] => {
                let keys = match keys.split_once("://") {
                    None => Keys::File(keys.into()),
                    Some(("https", _)) => Keys::Url(keys),
                    Some(_) => {
                        let problem = "must be a file or an https:// URL: anyone who can tamper with the \
                                       keys can forge tokens";
                        return Err(Invalid {
                            key: "jwt-keys",
                            problem: problem.into(),
                        });
                    }
                };
                let user_claim = text("jwt-user-claim").unwrap_or_else(|| "sub".into());
                Ok(Some(Issuer {
                    name,
                    audience,
                    keys,
                    user_claim,
                }))
            }
            [None, None, None] => Ok(None),
            _ => {
                let key = keys
                    .into_iter()
                    .find(|key| !self.0.contains_key(key))
                    .unwrap_or(keys[0]);
                Err(Invalid {
                    key,
                    problem: "is required when other JWT settings are set".into(),
                })
            }
        }
    }

    /// The TLS settings. The node's certificate, its key and the peer CA must be set together.
    fn tls(&self) -> Result<Option<Tls>, Invalid> {
        let path = |key: &'static str| self.0.get(key).map(|(value, _)| PathBuf::from(value));
        let keys = ["tls-cert", "tls-key", "tls-peer-ca"];
        let [cert, key, peer_ca] = keys.map(path);
        let client_ca = path("tls-client-ca");
        match (cert, key, peer_ca) {
            (Some(cert), Some(key), Some(peer_ca)) => Ok(Some(Tls {
                identity: Identity { cert, key },
                client_ca,
                peer_ca,
            })),
            (None, None, None) if client_ca.is_none() => Ok(None),
            _ => {
                let key = keys
                    .into_iter()
                    .find(|key| !self.0.contains_key(key))
                    .unwrap_or(keys[0]);
                Err(Invalid {
                    key,
                    problem: "is required when other TLS settings are set".into(),
                })
            }
        }
    }
}

pub(super) fn parse_number<T: std::str::FromStr>(
    key: &'static str,
    value: &str,
) -> Result<T, Invalid> {
    value.parse().map_err(|_| Invalid {
        key,
        problem: format!("{value:?} is not a number"),
    })
}

/// The environment variable for a setting.
pub(super) fn env_variable_name(key: &str) -> String {
    format!("QUORATE_{}", key.replace('-', "_").to_uppercase())
}

fn default_value(key: &str) -> Option<String> {
    let config = Config::new("", "");
    match key {
        "client-addr" => Some(config.client_addr),
        "peer-addr" => Some(config.peer_addr),
        "http-addr" => Some(config.http_addr),
        "idempotency-window" => Some(format!(
            "{}h",
            config.http.idempotency_window.as_secs() / 3600
        )),
        "log-bytes-max" => Some(format!("{}MiB", config.raft.log_bytes_max >> 20)),
        "map-bytes-max" => Some(format!("{}GiB", config.map_bytes_max >> 30)),
        "client-connections-max" => Some(config.client_connections_max.to_string()),
        "user-connections-max" => Some(config.user_limits.connections_max.to_string()),
        "user-requests-per-second" => Some(config.user_limits.requests_per_second.to_string()),
        "metrics-subscriptions-max" => Some(config.metrics_subscriptions_max.to_string()),
        "disk-reserve" => Some(format!("{}MiB", config.disk_reserve_bytes >> 20)),
        "heartbeat" => Some(format!("{}ms", config.raft.heartbeat_ms)),
        "election-timeout" => Some(format!("{}ms", config.raft.election_ms_max)),
        "log-stall-after" => Some(format!("{}s", config.raft.log_stall_after.as_secs())),
        "snapshot-rate" => Some(config.raft.snapshot_bytes_per_second.to_string()),
        "compact-above" => Some(config.compact_above_bytes.to_string()),
        "voters-max" => Some("auto".into()),
        "replicas" => Some(config.sharding.replicas.to_string()),
        "replace-after" => Some(format!("{}m", config.sharding.replace_after.as_secs() / 60)),
        "balance-after" => Some(format!("{}m", config.sharding.balance_after.as_secs() / 60)),
        "shards-per-node" => Some(config.sharding.shards_per_node.to_string()),
        "catalogue-max-age" => Some("0".into()),
        "mqtt-connections-max" => Some(quorate_mqtt::limits::CONNECTIONS_DEFAULT.to_string()),
        "amqp-connections-max" => Some(quorate_amqp::limits::CONNECTIONS_DEFAULT.to_string()),
        "kafka-namespace" => Some("default".into()),
        "kafka-partitions" => Some("1".into()),
        "kafka-auto-create" => Some("true".into()),
        "threads" => Some("0".into()),
        "backup-every" => Some("1h".into()),
        "backup-keep" => Some("24".into()),
        "backup-rate" => Some("64MiB".into()),
        "log" => Some("info".into()),
        "log-format" => Some("text".into()),
        _ => None,
    }
}

/// Reads a TOML file, converting its values to strings.
fn read_file(path: &Path) -> Result<BTreeMap<String, String>, Error> {
    let failed = |problem: String| Error::File {
        path: path.into(),
        problem,
    };
    let text = quorate_tls::text_file(path).map_err(|e| failed(e.problem))?;
    let table: toml::Table = text
        .parse()
        .map_err(|e: toml::de::Error| failed(e.to_string()))?;
    let mut seen = BTreeSet::new();
    let pairs = table.into_iter().map(|(key, value)| {
        let key = key.replace('_', "-");
        if !seen.insert(key.clone()) {
            return Err(failed(format!(
                "{key} is set twice, once spelled with _ instead of -"
            )));
        }
        if !KEYS.contains(&key.as_str()) {
            return Err(failed(format!(
                "{key} is not a setting; valid settings are {}",
                KEYS.join(", ")
            )));
        }
        match value {
            toml::Value::String(text) => Ok((key, text)),
            toml::Value::Integer(number) if is_numeric(&key) => Ok((key, number.to_string())),
            toml::Value::Integer(0) if is_duration(&key) => Ok((key, "0".into())),
            toml::Value::Boolean(on) if is_switch(&key) => Ok((key, on.to_string())),
            other => {
                let what = match key.as_str() {
                    key if is_switch(key) => "true or false",
                    key if is_numeric(key) => "a string or a number",
                    _ => "a string",
                };
                Err(failed(format!(
                    "{key} must be {what}, not a value of type {}",
                    other.type_str()
                )))
            }
        }
    });
    pairs.collect()
}

fn is_switch(key: &str) -> bool {
    ["rejoin", "insecure", "no-http-api"].contains(&key)
        || default_value(key).is_some_and(|it| it == "true")
}

/// Whether a setting accepts a plain number: a count or a size in bytes.
fn is_numeric(key: &str) -> bool {
    key == "voters-max"
        || default_value(key).is_some_and(|it| it.parse::<u64>().is_ok() || it.ends_with("iB"))
}

fn is_duration(key: &str) -> bool {
    default_value(key).is_some_and(|it| crate::units::duration(&it).is_ok())
}

/// Parses a member list such as `n1=host:7401,n2=host:7401`.
fn parse_bootstrap_members(list: &str) -> Result<Vec<(String, String)>, Invalid> {
    let members = list
        .split(',')
        .map(str::trim)
        .filter(|member| !member.is_empty());
    let pair = |member: &str| match member.split_once('=') {
        Some((name, addr)) => Ok((name.to_owned(), addr.to_owned())),
        None => Err(Invalid {
            key: "bootstrap",
            problem: format!("{member:?} is not name=host:port"),
        }),
    };
    members.map(pair).collect()
}

fn parse_size(key: &'static str, text: &str) -> Result<u64, Invalid> {
    crate::units::size(text).map_err(|problem| Invalid { key, problem })
}

pub(super) fn parse_millis(key: &'static str, text: &str) -> Result<u64, Invalid> {
    let duration = crate::units::duration(text).map_err(|problem| Invalid { key, problem })?;
    Ok(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
