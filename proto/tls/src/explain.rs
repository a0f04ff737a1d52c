//! Human-readable explanations of TLS handshake failures.

use std::error::Error;
use std::io;

use rustls::CertificateError;

const REQUIRED: &str = "the server requires a client certificate";
const NOT_ACCEPTED: &str = "the server rejected the client certificate";
/// The TLS alerts that a server sends about the client certificate, each with an explanation.
/// Alerts are matched by name, because HTTP/2 passes on an error's text but not its type.
const ALERTS: [(&str, &str); 6] = [
    ("CertificateRequired", REQUIRED),
    ("UnknownCA", NOT_ACCEPTED),
    ("BadCertificate", NOT_ACCEPTED),
    ("CertificateUnknown", NOT_ACCEPTED),
    ("CertificateExpired", NOT_ACCEPTED),
    ("DecryptError", NOT_ACCEPTED),
];

/// Explains a client's connection failure, if TLS caused it.
pub fn explain(error: &(dyn Error + 'static)) -> Option<&'static str> {
    let inner = error
        .downcast_ref::<io::Error>()
        .and_then(io::Error::get_ref);
    match inner
        .and_then(|inner| inner.downcast_ref())
        .or_else(|| error.downcast_ref())
    {
        Some(rustls::Error::InvalidCertificate(problem)) => explain_server_certificate(problem),
        Some(rustls::Error::InvalidMessage(_)) => Some("the server does not use TLS: try http://"),
        _ => {
            let text = error.to_string();
            let (_, alert) = text.split_once("received fatal alert: ")?;
            ALERTS
                .iter()
                .find(|(name, _)| alert.starts_with(name))
                .map(|(_, why)| *why)
        }
    }
}

fn explain_server_certificate(problem: &CertificateError) -> Option<&'static str> {
    match problem {
        // `BadSignature` means that a different CA with the same name signed it.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            Some("the server certificate is signed by an untrusted certificate authority")
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            Some("the server certificate is not valid for this host name or address")
        }
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => {
            Some("the server certificate has expired or is not yet valid")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_error_explanation_is_chosen_by_error_type_or_message() {
        let typed = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let wrapped = io::Error::new(io::ErrorKind::InvalidData, typed);
        assert!(explain(&wrapped).is_some_and(|why| why.contains("authority")));
        let words = io::Error::other("received fatal alert: CertificateRequired");
        assert_eq!(explain(&words), Some(REQUIRED));
        assert_eq!(explain(&io::Error::other("broken pipe")), None);
    }
}
