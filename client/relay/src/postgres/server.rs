//! Turns connection parameters and their files into the driver's configuration.

use std::path::{Path, PathBuf};

use quorate_tls::Identity;
use tokio_postgres::Config;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::parameters::{self, Parameters, find_password, invalid, to_pairs};
use crate::Error;
use crate::error::with_causes;
use crate::tls::{self, Check};

/// Where PostgreSQL's builds put their socket.
const SOCKET_DIRECTORIES: [&str; 2] = ["/var/run/postgresql", "/tmp"];

/// How to reach a database. Files are read for each connection, so they can be rotated.
pub struct Server {
    parameters: Parameters,
    password_file: Option<PathBuf>,
}

impl Server {
    /// Takes a URL or `name=value` pairs, with the `PG…` variables as defaults.
    ///
    /// # Errors
    /// A parameter or one of the files is invalid.
    pub fn new(connection: &str, password_file: Option<PathBuf>) -> Result<Self, Error> {
        let mut parameters = parameters::parse(connection, |name| std::env::var(name).ok())?;
        if parameters.is_empty() {
            return Err(Error::Config(
                "no database is given; use --postgres, or set PGHOST or PGDATABASE".into(),
            ));
        }
        if !parameters.contains_key("host") && !parameters.contains_key("hostaddr") {
            parameters.insert("host".into(), SOCKET_DIRECTORIES.join(","));
        }
        for (name, default) in [("application_name", "quorate"), ("connect_timeout", "5")] {
            parameters
                .entry(name.into())
                .or_insert_with(|| default.into());
        }
        let server = Self {
            parameters,
            password_file,
        };
        server.build_configs()?;
        Ok(server)
    }

    /// Returns one driver configuration for each host, so that the caller can try them in turn. The
    /// driver's own failover would use one password for all hosts, and would wait forever on a
    /// frozen host.
    pub(super) fn build_configs(&self) -> Result<(Vec<Config>, MakeRustlsConnect), Error> {
        let mut parameters = self.parameters.clone();
        let tls = take_tls(&mut parameters)?;
        if parameters.remove("gssencmode").as_deref() == Some("require") {
            return Err(invalid("GSSAPI is not supported"));
        }
        if let Some(role) = parameters
            .get_mut("target_session_attrs")
            .filter(|it| *it == "primary")
        {
            *role = "read-write".into();
        }
        if let Some(file) = &self.password_file {
            parameters.insert("password".into(), quorate_tls::secret_line(file)?);
        }
        let file = parameters
            .remove("passfile")
            .map(PathBuf::from)
            .or_else(|| existing_home_file(".pgpass"));
        let file = file.filter(|file| file.exists() && !parameters.contains_key("password"));
        let passwords = file.as_deref().map(quorate_tls::secret).transpose()?;
        let configure = |mut own: Parameters| {
            match (own.get("host"), own.get("hostaddr")) {
                // The driver needs a name for TLS.
                (None, Some(address)) => drop(own.insert("host".into(), address.clone())),
                // libpq ignores `sslmode` on a Unix socket.
                (Some(host), None) if host.starts_with('/') => {
                    own.insert("sslmode".into(), "disable".into());
                }
                _ => {}
            }
            let password = passwords
                .as_ref()
                .and_then(|all| look_up_password(all, &own));
            own.extend(password.map(|password| ("password".into(), password)));
            to_pairs(&own)
                .parse()
                .map_err(|error| invalid(&with_causes(&error)))
        };
        let configs = split_by_host(&parameters)?.into_iter().map(configure);
        Ok((configs.collect::<Result<_, _>>()?, tls))
    }
}

fn existing_home_file(name: &str) -> Option<PathBuf> {
    Some(std::env::home_dir()?.join(name)).filter(|path| path.exists())
}

fn split_by_host(parameters: &Parameters) -> Result<Vec<Parameters>, Error> {
    let lists = ["host", "hostaddr", "port"]
        .into_iter()
        .filter_map(|name| Some((name, Vec::from_iter(parameters.get(name)?.split(',')))));
    let count = lists
        .clone()
        .map(|(_, values)| values.len())
        .max()
        .unwrap_or(0);
    let mut all = vec![parameters.clone(); count];
    for (name, values) in lists {
        if values.len() != count && (name, values.len()) != ("port", 1) {
            return Err(invalid("the numbers of hosts and ports differ"));
        }
        for (own, value) in all.iter_mut().zip(values.into_iter().cycle()) {
            own.insert(name.into(), value.into());
        }
    }
    Ok(all)
}

fn look_up_password(file: &str, parameters: &Parameters) -> Option<String> {
    let given = |name| {
        parameters
            .get(name)
            .map(String::as_str)
            .filter(|it| !it.is_empty())
    };
    let login = std::env::var("USER").unwrap_or_default();
    let user = given("user").unwrap_or(&login);
    let port = given("port").unwrap_or("5432");
    let find = |host| find_password(file, [host, port, given("dbname").unwrap_or(user), user]);
    match given("host").or_else(|| given("hostaddr")) {
        Some(directory) if SOCKET_DIRECTORIES.contains(&directory) => find("localhost"),
        host => find(host.unwrap_or("localhost")),
    }
}

/// Replaces the TLS parameters with the `sslmode` that the driver knows.
fn take_tls(parameters: &mut Parameters) -> Result<MakeRustlsConnect, Error> {
    let mut file = |name, default: &str| {
        let given = parameters.remove(name).map(PathBuf::from);
        given.or_else(|| existing_home_file(&format!(".postgresql/{default}")))
    };
    let trusted = file("sslrootcert", "root.crt");
    let identity = match (
        file("sslcert", "postgresql.crt"),
        file("sslkey", "postgresql.key"),
    ) {
        (Some(cert), Some(key)) => Some(Identity { cert, key }),
        (None, None) => None,
        _ => return Err(invalid("sslcert and sslkey must be given together")),
    };
    if trusted.is_some() && existing_home_file(".postgresql/root.crl").is_some() {
        return Err(invalid(
            "the revocation list ~/.postgresql/root.crl is not supported",
        ));
    }
    let uses_system = trusted.as_deref() == Some(Path::new("system"));
    let trusted = trusted.filter(|_| !uses_system);
    let default = if uses_system { "verify-full" } else { "prefer" };
    let unverified = match parameters.get("channel_binding").map(String::as_str) {
        _ if trusted.is_some() => Check::Issuer,
        Some("require") => Check::Key,
        _ => Check::Nothing,
    };
    let (mode, check) = match parameters.get("sslmode").map_or(default, String::as_str) {
        "verify-full" => ("require", Check::Name),
        // The system's CAs need a host name check, since anybody can get a certificate from a
        // public CA.
        _ if uses_system => return Err(invalid("sslrootcert=system needs sslmode=verify-full")),
        "verify-ca" if trusted.is_none() => {
            return Err(invalid("sslmode=verify-ca needs sslrootcert"));
        }
        "verify-ca" | "require" => ("require", unverified),
        "prefer" | "allow" => ("prefer", unverified),
        "disable" => ("disable", Check::Nothing),
        _ => {
            return Err(invalid(
                "sslmode must be disable, allow, prefer, require, verify-ca or verify-full",
            ));
        }
    };
    parameters.insert("sslmode".into(), mode.into());
    let mut config = tls::build_config(check, trusted.as_deref(), identity.as_ref())?;
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(MakeRustlsConnect::new(config))
}
