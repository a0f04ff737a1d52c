//! TLS for connections to the user's database and endpoint.

use std::path::Path;
use std::sync::Arc;

use quorate_tls::Identity;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, OtherError, RootCertStore,
    SignatureScheme,
};

use crate::Error;

/// How much of the server's certificate is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Check {
    /// The connection is only encrypted.
    Nothing,
    /// The server proves that it has the certificate's private key. Channel binding relies on this.
    Key,
    /// As `Key`, and a trusted CA has issued the certificate.
    Issuer,
    /// As `Issuer`, and the certificate matches the host name.
    Name,
}

/// Builds a TLS client configuration. Without a `trusted` CA file, the system's CAs are used.
pub(crate) fn build_config(
    check: Check,
    trusted: Option<&Path>,
    identity: Option<&Identity>,
) -> Result<ClientConfig, Error> {
    #[expect(
        deprecated,
        reason = "said of ring for its lack of post-quantum key exchange"
    )]
    let provider = crypto::ring::default_provider();
    let trusted = match trusted {
        Some(path) => quorate_tls::certificates(path)?,
        None if check >= Check::Issuer => rustls_native_certs::load_native_certs().certs,
        None => Vec::new(),
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let verifier = Verifier {
        check,
        trusted,
        roots,
        algorithms: provider.signature_verification_algorithms,
    };
    let invalid = |error| Error::Config(format!("cannot set up TLS: {error}"));
    let builder = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .map_err(invalid)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some(Identity { cert, key }) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    builder
        .with_client_auth_cert(quorate_tls::certificates(cert)?, quorate_tls::key(key)?)
        .map_err(invalid)
}

fn is_ca_as_leaf_error(error: &rustls::Error) -> bool {
    let rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(cause))) = error
    else {
        return false;
    };
    cause.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity)
}

#[derive(Debug)]
struct Verifier {
    check: Check,
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.check >= Check::Issuer {
            let verified = verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(certificate)?,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            );
            // Accept a trusted self-signed certificate even if it is marked as a CA, as most are.
            // An expired one is still rejected: the verifier checks the dates before the CA flag.
            if !(self.trusted.contains(certificate)
                && verified.as_ref().is_err_and(is_ca_as_leaf_error))
            {
                verified?;
            }
        }
        if self.check == Check::Name {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.check {
            // Skip the signature check. It would reject X.509 v1 certificates, and following
            // PostgreSQL's manual creates those.
            Check::Nothing => Ok(HandshakeSignatureValid::assertion()),
            _ => crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.check {
            Check::Nothing => Ok(HandshakeSignatureValid::assertion()),
            _ => crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
