//! TLS configuration: trusted CAs and client certificates.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_tls::Identity;

use crate::connect::{BoxedIo, Connector};
use crate::error::Error;

/// TLS settings of a client. The files are PEM; new connections reload them when they change.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Tls};
/// # fn example() -> Result<(), Error> {
/// let tls = Tls::new().ca("tls/ca.crt").identity("tls/shop.crt", "tls/shop.key");
/// let client = Client::builder().endpoints(["https://n1.example:7400"]).tls(tls).build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Tls {
    ca: Option<PathBuf>,
    identity: Option<Identity>,
}

impl Tls {
    /// Trusts the system's root certificates and presents no client certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts only the CA certificates in this file.
    pub fn ca(mut self, ca: impl Into<PathBuf>) -> Self {
        self.ca = Some(ca.into());
        self
    }

    /// Sets the client certificate for mutual TLS. Only the key file's owner and group may have
    /// read access.
    pub fn identity(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.identity = Some(Identity {
            cert: cert.into(),
            key: key.into(),
        });
        self
    }

    /// Builds TLS settings from optional CA, certificate and key paths. Returns `None` if all are
    /// absent.
    ///
    /// # Errors
    /// [`Error::Config`] if only one of the certificate and the key is given.
    pub fn of_files([ca, cert, key]: [Option<String>; 3]) -> Result<Option<Self>, Error> {
        let mut tls = Self::new();
        tls = match (cert, key) {
            (Some(cert), Some(key)) => tls.identity(cert, key),
            (None, None) if ca.is_none() => return Ok(None),
            (None, None) => tls,
            _ => {
                return Err(Error::Config(
                    "a client certificate and its key must both be set".into(),
                ));
            }
        };
        Ok(Some(if let Some(ca) = ca { tls.ca(ca) } else { tls }))
    }

    /// Wraps a connector in TLS.
    pub(crate) fn wrap_connector(
        self,
        over: Arc<dyn Connector>,
    ) -> Result<Arc<dyn Connector>, Error> {
        let handshaker = quorate_tls::Connector::to_servers(self.ca, self.identity);
        let handshaker = handshaker.map_err(|e| Error::Config(e.to_string()))?;
        Ok(Arc::new(Encrypted {
            over,
            handshaker: Arc::new(handshaker),
        }))
    }
}

struct Encrypted {
    over: Arc<dyn Connector>,
    handshaker: Arc<quorate_tls::Connector>,
}

impl Connector for Encrypted {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let connecting = self.over.connect(host, port);
        let handshaker = Arc::clone(&self.handshaker);
        let host = host.to_owned();
        Box::pin(async move {
            Ok(Box::new(handshaker.connect(&host, connecting.await?).await?) as BoxedIo)
        })
    }
}
