//! Identities in certificates: URI subject alternative names, compared exactly.

use std::path::Path;

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;
#[cfg(feature = "server")]
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::files::{Error, certificates};

const SCHEME: &str = "quorate://";

/// The name of a member of a cluster.
pub fn of_node(cluster: &str, node: &str) -> String {
    format!("{SCHEME}{cluster}/node/{node}")
}

/// The name of a cluster, as it appears in its CA certificate.
pub fn of_cluster(cluster: &str) -> String {
    format!("{SCHEME}{cluster}")
}

/// The name of a user of a cluster.
pub fn of_user(cluster: &str, user: &str) -> String {
    format!("{SCHEME}{cluster}/user/{user}")
}

/// Parses the cluster from the name in a CA certificate.
pub fn cluster(uri: &str) -> Option<&str> {
    uri.strip_prefix(SCHEME)
        .filter(|name| !name.is_empty() && !name.contains('/'))
}

/// Cluster and name of a member.
pub fn node(uri: &str) -> Option<(&str, &str)> {
    split_uri(uri, "/node/")
}

/// Cluster and name of a user.
pub fn user(uri: &str) -> Option<(&str, &str)> {
    split_uri(uri, "/user/")
}

fn split_uri<'a>(uri: &'a str, kind: &str) -> Option<(&'a str, &'a str)> {
    let (cluster, name) = uri.strip_prefix(SCHEME)?.split_once(kind)?;
    let is_whole =
        !cluster.is_empty() && !name.is_empty() && !cluster.contains('/') && !name.contains('/');
    is_whole.then_some((cluster, name))
}

/// The URIs in the first certificate of a file.
///
/// # Errors
/// It cannot be read.
pub fn in_file(path: &Path) -> Result<Vec<String>, Error> {
    uris(&certificates(path)?[0]).map_err(|e| Error::of(path, e))
}

/// When the first certificate of a file expires, in seconds since 1970.
///
/// # Errors
/// It cannot be read.
#[cfg(feature = "server")]
pub fn expires(path: &Path) -> Result<u64, Error> {
    expiry_of(&certificates(path)?[0]).map_err(|problem| Error::of(path, problem))
}

#[cfg(feature = "server")]
pub(crate) fn expiry_of(certificate: &CertificateDer<'_>) -> Result<u64, String> {
    let (_, read) = X509Certificate::from_der(certificate).map_err(|e| e.to_string())?;
    Ok(u64::try_from(read.validity().not_after.timestamp()).unwrap_or(0))
}

pub(crate) fn uris(certificate: &CertificateDer<'_>) -> Result<Vec<String>, webpki::Error> {
    Ok(EndEntityCert::try_from(certificate)?
        .valid_uri_names()
        .map(str::to_owned)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_names_round_trip() {
        assert_eq!(node(&of_node("shop", "n1")), Some(("shop", "n1")));
        assert_eq!(user(&of_user("shop", "ada")), Some(("shop", "ada")));
        assert_eq!(
            (node(&of_user("shop", "ada")), user(&of_node("shop", "n1"))),
            (None, None)
        );
        assert_eq!(cluster(&of_cluster("shop")), Some("shop"));
        for other in [
            "quorate://shop",
            "quorate:///node/n1",
            "quorate://a/b/node/n1",
            "quorate://shop/node/a/b",
            "x",
        ] {
            assert_eq!(node(other), None, "{other}");
        }
        assert_eq!(cluster(&of_node("shop", "n1")), None);
    }
}
