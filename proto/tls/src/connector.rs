//! The client side of TLS.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{WantsClientCert, WebPkiServerVerifier};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::ahead::Ahead;
use crate::files::{self, Error, Identity};
use crate::live::Live;
use crate::members::MemberServerVerifier;
use crate::{HTTP_2, VERSIONS, provider};

/// The limit on encrypted bytes buffered for one write call. Servers use a quarter of this limit,
/// because a server may have many peers that have stopped reading.
const WRITE_BUFFER_BYTES: usize = 256 * 1024;

/// Makes encrypted connections.
pub struct Connector(Live<ClientConfig>);

impl Connector {
    /// Connects to servers whose certificates match the host name and are signed by `ca`, or by a
    /// CA that the system trusts if `ca` is `None`.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn to_servers(ca: Option<PathBuf>, identity: Option<Identity>) -> Result<Self, Error> {
        let own = identity
            .clone()
            .map(|identity| [identity.cert, identity.key]);
        let read: Vec<PathBuf> = ca
            .clone()
            .into_iter()
            .chain(own.into_iter().flatten())
            .collect();
        let make = move || {
            let (roots, path) = match &ca {
                Some(ca) => (files::load_roots(ca)?, ca.as_path()),
                None => (system_roots()?, Path::new("")),
            };
            let verifier =
                WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
            load_client_config(verifier.map_err(|e| Error::of(path, e))?, identity.as_ref())
        };
        Live::new("certificates", read.iter().map(PathBuf::as_path), make).map(Self)
    }

    /// Connects only to members of `cluster`, whatever their addresses are.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn to_members(identity: Identity, ca: PathBuf, cluster: String) -> Result<Self, Error> {
        let read = [identity.cert.clone(), identity.key.clone(), ca.clone()];
        let make = move || {
            let roots = files::load_roots(&ca)?;
            let algorithms = provider().signature_verification_algorithms;
            let verifier = MemberServerVerifier {
                cluster: cluster.clone(),
                roots,
                algorithms,
            };
            load_client_config(Arc::new(verifier), Some(&identity))
        };
        Live::new("certificates", read.iter().map(PathBuf::as_path), make).map(Self)
    }

    /// Performs the handshake with the server whose name or address is `host`. The caller sets the
    /// deadline.
    ///
    /// # Errors
    /// The server does not speak TLS, fails verification, or rejects this client.
    pub async fn connect<T>(&self, host: &str, io: T) -> io::Result<TlsStream<Ahead<T>>>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|e| io::Error::new(io::ErrorKind::InvalidInput, e))?;
        let mut stream = TlsConnector::from(self.0.get())
            .connect(name, Ahead::new(io))
            .await?;
        stream
            .get_mut()
            .1
            .set_buffer_limit(Some(WRITE_BUFFER_BYTES));
        Ok(stream)
    }
}

fn system_roots() -> Result<RootCertStore, Error> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    let (taken, _) = roots.add_parsable_certificates(found.certs);
    if taken == 0 {
        let problem = "no trusted CA certificates found: specify the cluster's CA certificate";
        return Err(Error::of(Path::new("system trust store"), problem));
    }
    Ok(roots)
}

fn load_client_config(
    verifier: Arc<dyn ServerCertVerifier>,
    identity: Option<&Identity>,
) -> Result<ClientConfig, Error> {
    let path = identity.map_or_else(|| Path::new(""), |identity| &identity.cert);
    let failed = |e: rustls::Error| Error::of(path, e);
    let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&VERSIONS);
    let builder: ConfigBuilder<ClientConfig, WantsClientCert> = builder
        .map_err(failed)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match identity {
        Some(Identity { cert, key }) => builder
            .with_client_auth_cert(files::certificates(cert)?, files::key(key)?)
            .map_err(failed)?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![HTTP_2.to_vec()];
    Ok(config)
}
