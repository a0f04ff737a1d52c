//! The server side of TLS.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;

use crate::accepted::Accepted;
use crate::ahead::Ahead;
use crate::files::{self, Error, Identity};
use crate::live::Live;
use crate::members::MemberClientVerifier;
use crate::names;
use crate::{HTTP_2, VERSIONS, provider};

/// Accepts encrypted connections.
pub struct Acceptor {
    config: Live<Loaded>,
    /// The cluster whose user certificates are recognized.
    cluster: String,
}

struct Loaded {
    config: Arc<ServerConfig>,
    expires: u64,
}

impl Acceptor {
    /// When the certificate that is served expires, in Unix seconds.
    pub fn expires(&self) -> u64 {
        self.config.get().expires
    }

    /// Accepts clients of `cluster` that speak `protocol`. If `client_ca` is set, each client must
    /// present a certificate from that CA.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn for_clients(
        identity: Identity,
        client_ca: Option<PathBuf>,
        cluster: String,
        protocol: &'static [u8],
    ) -> Result<Self, Error> {
        Self::with_client_verifier(
            identity,
            client_ca,
            cluster,
            protocol,
            Certificate::Required,
        )
    }

    /// Like [`Self::for_clients`], but also accepts clients that present no certificate.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn for_anyone(
        identity: Identity,
        client_ca: Option<PathBuf>,
        cluster: String,
        protocol: &'static [u8],
    ) -> Result<Self, Error> {
        Self::with_client_verifier(
            identity,
            client_ca,
            cluster,
            protocol,
            Certificate::Optional,
        )
    }

    fn with_client_verifier(
        identity: Identity,
        client_ca: Option<PathBuf>,
        cluster: String,
        protocol: &'static [u8],
        certificate: Certificate,
    ) -> Result<Self, Error> {
        let read = [identity.cert.clone(), identity.key.clone()]
            .into_iter()
            .chain(client_ca.clone());
        let read: Vec<PathBuf> = read.collect();
        let make = move || {
            let verifier = client_ca
                .as_deref()
                .map(|ca| client_verifier(ca, certificate))
                .transpose()?;
            load_server_config(&identity, verifier, protocol)
        };
        Ok(Self {
            config: Live::new("certificates", read.iter().map(PathBuf::as_path), make)?,
            cluster,
        })
    }

    /// Accepts only members of `cluster`.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn for_members(identity: Identity, ca: PathBuf, cluster: String) -> Result<Self, Error> {
        let read = [identity.cert.clone(), identity.key.clone(), ca.clone()];
        let of = cluster.clone();
        let make = move || {
            let verifier = MemberClientVerifier {
                cluster: of.clone(),
                chain: client_verifier(&ca, Certificate::Required)?,
            };
            load_server_config(&identity, Some(Arc::new(verifier)), HTTP_2)
        };
        Ok(Self {
            config: Live::new("certificates", read.iter().map(PathBuf::as_path), make)?,
            cluster,
        })
    }

    /// Performs the handshake. The caller sets the deadline.
    ///
    /// # Errors
    /// The peer does not speak TLS, or is rejected.
    pub async fn accept<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        io: T,
    ) -> io::Result<Accepted<T>> {
        let stream = TlsAcceptor::from(Arc::clone(&self.config.get().config))
            .accept(Ahead::new(io))
            .await?;
        Ok(Accepted::new(stream, &self.cluster))
    }
}

#[derive(Clone, Copy)]
enum Certificate {
    Required,
    Optional,
}

fn client_verifier(
    ca: &Path,
    certificate: Certificate,
) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let roots = Arc::new(files::load_roots(ca)?);
    let builder = WebPkiClientVerifier::builder_with_provider(roots, provider());
    let builder = match certificate {
        Certificate::Required => builder,
        Certificate::Optional => builder.allow_unauthenticated(),
    };
    builder.build().map_err(|e| Error::of(ca, e))
}

fn load_server_config(
    identity: &Identity,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    protocol: &[u8],
) -> Result<Loaded, Error> {
    let failed = |e: rustls::Error| Error::of(&identity.cert, e);
    let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&VERSIONS);
    let builder = builder.map_err(failed)?;
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let chain = files::certificates(&identity.cert)?;
    let key = files::key(&identity.key)?;
    let expires =
        names::expiry_of(&chain[0]).map_err(|problem| Error::of(&identity.cert, problem))?;
    let mut config = builder.with_single_cert(chain, key).map_err(failed)?;
    config.alpn_protocols = Vec::from_iter((!protocol.is_empty()).then(|| protocol.to_vec()));
    Ok(Loaded {
        config: Arc::new(config),
        expires,
    })
}
