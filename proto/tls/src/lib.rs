//! Encryption and authentication for clients and nodes, using TLS 1.2 and 1.3. Certificates and
//! keys come from PEM files, which are reloaded when they change.
//!
//! A cluster member's certificate contains the name `quorate://CLUSTER/node/NAME` ([`names`]).
//! Members authenticate each other by that name, regardless of their addresses.

#[cfg(feature = "server")]
mod accepted;
#[cfg(feature = "server")]
mod acceptor;
mod ahead;
mod connector;
mod explain;
mod files;
mod live;
mod members;
pub mod names;

#[cfg(feature = "server")]
pub use accepted::Accepted;
#[cfg(feature = "server")]
pub use acceptor::Acceptor;
pub use connector::Connector;
pub use explain::explain;
pub use files::{Error, Identity, certificates, key, secret, secret_line, text_file};
pub use live::Live;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, SupportedProtocolVersion, version};

/// The ALPN id of HTTP/2, which gRPC uses.
pub const HTTP_2: &[u8] = b"h2";
/// The ALPN id of HTTP/1.1.
pub const HTTP_1: &[u8] = b"http/1.1";

/// The supported TLS versions.
const VERSIONS: [&SupportedProtocolVersion; 2] = [&version::TLS13, &version::TLS12];

/// The cryptography provider. It is ring, which needs only a C compiler and builds in seconds: see
/// `docs/adr/010-tls.md`.
#[expect(
    deprecated,
    reason = "said of ring for its lack of post-quantum key exchange"
)]
fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::ring::default_provider();
    // Prefer AES-128, as browsers do: it is just as safe in practice, and a quarter faster.
    provider
        .cipher_suites
        .sort_by_key(|suite| !is_aes_128(suite.suite()));
    Arc::new(provider)
}

fn is_aes_128(suite: CipherSuite) -> bool {
    matches!(
        suite,
        CipherSuite::TLS13_AES_128_GCM_SHA256
            | CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
            | CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
    )
}
