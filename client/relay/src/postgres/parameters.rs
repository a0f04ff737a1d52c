//! Reads connection parameters as libpq does. The driver's own parser knows neither the `PG…`
//! variables nor the options that verify certificates. Errors never quote a value, because any
//! value may be a password.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use crate::Error;

pub(super) type Parameters = BTreeMap<String, String>;

const VARIABLES: [(&str, &str); 18] = [
    ("PGAPPNAME", "application_name"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGCONNECT_TIMEOUT", "connect_timeout"),
    ("PGDATABASE", "dbname"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGHOST", "host"),
    ("PGHOSTADDR", "hostaddr"),
    ("PGOPTIONS", "options"),
    ("PGPASSFILE", "passfile"),
    ("PGPASSWORD", "password"),
    ("PGPORT", "port"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLKEY", "sslkey"),
    ("PGSSLMODE", "sslmode"),
    ("PGSSLNEGOTIATION", "sslnegotiation"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGTARGETSESSIONATTRS", "target_session_attrs"),
    ("PGUSER", "user"),
];

/// Supported parameters that have no `PG…` environment variable.
const OTHERS: [&str; 3] = ["keepalives", "keepalives_idle", "keepalives_interval"];

/// The libpq environment variables that cause an error if set. Ignoring them could connect to the
/// wrong server, or less securely than requested.
const UNSUPPORTED: [&str; 8] = [
    "PGREQUIREAUTH",
    "PGREQUIREPEER",
    "PGREQUIRESSL",
    "PGSERVICE",
    "PGSSLCERTMODE",
    "PGSSLCRL",
    "PGSSLCRLDIR",
    "PGSSLMINPROTOCOLVERSION",
];

/// Parses a URL or `name=value` pairs. Missing parameters come from `PG…` environment variables.
pub(super) fn parse(
    text: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Parameters, Error> {
    let variable = |name| variable(name).filter(|value| !value.is_empty());
    if let Some(name) = UNSUPPORTED
        .into_iter()
        .find(|name| variable(name).is_some())
    {
        return Err(invalid(&format!("the variable {name} is not supported")));
    }
    let text = text.trim();
    let url = text
        .split_once("://")
        .filter(|(scheme, _)| !scheme.contains('='));
    let mut found = match url {
        // SQLAlchemy adds its driver to the scheme.
        Some((scheme, rest)) => match scheme.split('+').next() {
            Some("postgres" | "postgresql") => parse_url(rest)?,
            _ => return Err(invalid("it must start with postgres://")),
        },
        None => parse_pairs(text)?,
    };
    found.retain(|_, value| !value.is_empty());
    for (name, parameter) in VARIABLES {
        if let Some(value) = variable(name) {
            found.entry(parameter.into()).or_insert(value);
        }
    }
    let is_known =
        |name: &str| VARIABLES.iter().any(|(_, it)| *it == name) || OTHERS.contains(&name);
    match found.keys().find(|name| !is_known(name)) {
        Some(name) if name.chars().all(|it| it.is_ascii_alphabetic() || it == '_') => {
            Err(invalid(&format!("the parameter {name} is not supported")))
        }
        Some(_) => Err(invalid("it has an unknown parameter")),
        None => Ok(found),
    }
}

pub(super) fn invalid(problem: &str) -> Error {
    Error::Config(format!("invalid PostgreSQL connection: {problem}"))
}

fn percent_decode(text: &str) -> Result<String, Error> {
    let decoded = percent_decode_str(text).decode_utf8();
    Ok(decoded.map_err(|_| invalid("it is not UTF-8"))?.into())
}

fn parse_url(url: &str) -> Result<Parameters, Error> {
    let (url, query) = url.split_once('?').unwrap_or((url, ""));
    let (login, place) = url.rsplit_once('@').unwrap_or(("", url));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (servers, database) = place.split_once('/').unwrap_or((place, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = servers
        .split(',')
        .map(|server| match server.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host.trim_matches(['[', ']']), port),
            _ => (server.trim_matches(['[', ']']), ""),
        })
        .unzip();
    let is_port = |port: &&str| port.is_empty() || port.parse::<u16>().is_ok();
    if login.contains('/') || !ports.iter().all(is_port) {
        return Err(invalid(
            "the host or port is unclear; percent-encode special characters in the other parts",
        ));
    }
    let given = [
        ("user", user),
        ("password", password),
        ("host", &hosts.join(",")),
        ("port", &ports.join(",")),
        ("dbname", database),
    ];
    let options = query.split('&').filter(|pair| !pair.is_empty());
    let options = options.map(|pair| pair.split_once('=').ok_or_else(syntax_error));
    let mut found = Parameters::new();
    for pair in given.into_iter().map(Ok).chain(options) {
        let (name, value) = pair?;
        found.insert(name.into(), percent_decode(value)?);
    }
    Ok(found)
}

fn syntax_error() -> Error {
    invalid("expected a URL such as postgres://user@host/database, or name=value pairs")
}

fn parse_pairs(mut text: &str) -> Result<Parameters, Error> {
    let mut found = Parameters::new();
    while !text.is_empty() {
        let (name, rest) = text.split_once('=').ok_or_else(syntax_error)?;
        let rest = rest.trim_start();
        let quoted = rest.strip_prefix('\'');
        let mut characters = quoted.unwrap_or(rest).chars();
        let mut value = String::new();
        loop {
            match characters.next() {
                None if quoted.is_some() => return Err(invalid("a quote is not closed")),
                Some('\\') => value.extend(characters.next()),
                Some('\'') if quoted.is_some() => break,
                Some(other) if quoted.is_some() || !other.is_whitespace() => value.push(other),
                _ => break,
            }
        }
        found.insert(name.trim().into(), value);
        text = characters.as_str().trim_start();
    }
    Ok(found)
}

/// Formats parameters for the driver.
pub(super) fn to_pairs(parameters: &Parameters) -> String {
    let pairs = parameters.iter().map(|(name, value)| {
        let value = value.replace('\\', r"\\").replace('\'', r"\'");
        format!("{name}='{value}' ")
    });
    pairs.collect()
}

/// Finds the password for a host, port, database and user in the text of a `.pgpass` file.
pub(super) fn find_password(file: &str, wanted: [&str; 4]) -> Option<String> {
    let mut lines = file.lines().filter(|line| !line.starts_with('#'));
    lines.find_map(|line| {
        let mut fields = vec![String::new()];
        let mut characters = line.chars();
        while let Some(character) = characters.next() {
            match character {
                ':' if fields.len() <= wanted.len() => fields.push(String::new()),
                '\\' => fields.last_mut()?.extend(characters.next()),
                other => fields.last_mut()?.push(other),
            }
        }
        let matches = |(field, wanted): (&String, &str)| field == "*" || field == wanted;
        let is_match = fields.iter().zip(wanted).all(matches);
        fields.into_iter().nth(wanted.len()).filter(|_| is_match)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> String {
        let variable = |name: &str| (name == "PGUSER").then(|| "env".to_owned());
        match parse(text, variable) {
            Ok(found) => to_pairs(&found).trim().replace('\'', ""),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn urls_and_pairs_override_the_variables() {
        for (text, expected) in [
            ("", "user=env"),
            ("postgres:///shop\n", "dbname=shop user=env"),
            (
                "postgresql+psycopg://a%20b:p@s%2Fs@[::1]:5,h/d?sslmode=verify-full",
                "dbname=d host=::1,h password=p@s/s port=5, sslmode=verify-full user=a b",
            ),
            (
                "postgres://h?options=-csearch_path%3Dx&user=a@b",
                "host=h options=-csearch_path=x user=a@b",
            ),
            (
                r"host = /run/db password='a \'://' user=x",
                r"host=/run/db password=a \:// user=x",
            ),
        ] {
            assert_eq!(parsed(text), expected);
        }
    }

    #[test]
    fn errors_name_the_cause_but_not_the_password() {
        for (text, cause) in [
            ("mysql://a:secret@h", "postgres://"),
            ("postgres://a:secret?x@h/d", "percent-encode"),
            ("postgres://a:secret@h/d@other", "percent-encode"),
            ("postgres://a:secret@h/d?schema=public", "schema is not"),
            ("a:secret@h/d?sslmode=require", "unknown parameter"),
            ("password='secret", "not closed"),
            ("password=my secret", "name=value"),
        ] {
            let error = parsed(text);
            assert!(
                error.contains(cause) && !error.contains("secret"),
                "{error}"
            );
        }
    }

    #[test]
    fn the_first_matching_line_of_a_password_file_counts() {
        let file = "#h:*:*:*:no\nh:1:d:other:no\n\nh:*:d\\:b:u:a\\\\b:c\n*:*:*:*:any";
        assert_eq!(
            find_password(file, ["h", "1", "d:b", "u"]).unwrap(),
            r"a\b:c"
        );
        assert_eq!(find_password(file, ["h", "1", "d", "u"]).unwrap(), "any");
        assert_eq!(find_password("h:1:d:u", ["h", "1", "d", "u"]), None);
    }
}
