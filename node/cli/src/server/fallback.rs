//! `--peer-fallback-host`: a second route to each peer, for when DNS has no answer or a stale one.
//!
//! Kubernetes' DNS caches a pod's former address, or its absence, for 30 s. A Service's address is
//! stable.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, select_ok};
use quorate_node::config::{Invalid, split_addr};
use quorate_raft::transport::{BoxedIo, Listener, Tcp, Transport};

use super::settings::Settings;

/// How long to try a peer's own address before also trying the fallback host.
const HEAD_START: Duration = Duration::from_millis(50);

struct Fallback {
    inner: Arc<dyn Transport>,
    template: String,
}

impl Settings {
    /// The node's transport: TCP, with the fallback host if one is set.
    pub(super) fn transport(&self) -> Result<Arc<dyn Transport>, Invalid> {
        let key = "peer-fallback-host";
        let is_host = |part: &str| {
            part.bytes()
                .all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b))
        };
        match self.text(key) {
            "" => Ok(Arc::new(Tcp)),
            template if template.contains("{}") && template.split("{}").all(is_host) => {
                Ok(Arc::new(Fallback {
                    inner: Arc::new(Tcp),
                    template: template.into(),
                }))
            }
            _ => Err(Invalid {
                key,
                problem: "must be a host name with {} in it, and without a port".into(),
            }),
        }
    }
}

impl Fallback {
    fn fallback_address(&self, addr: &str) -> Option<String> {
        let (host, port) =
            split_addr(addr).filter(|_| addr.parse::<std::net::SocketAddr>().is_err())?;
        Some(format!(
            "{}:{port}",
            self.template.replace("{}", host.split('.').next()?)
        ))
    }
}

impl Transport for Fallback {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let fallback = self.fallback_address(&addr);
        let mut own = self.inner.connect(addr);
        let Some(fallback) = fallback else { return own };
        let inner = self.inner.clone();
        // Never return the fallback host's error as it is. Raft starts an election when a peer
        // refuses a connection, but a refusal by the fallback host may only mean that the
        // Kubernetes Service has no endpoints.
        Box::pin(async move {
            match tokio::time::timeout(HEAD_START, &mut own).await {
                Ok(Err(error)) if error.kind() != io::ErrorKind::ConnectionRefused => {
                    inner.connect(fallback).await.map_err(|_| error)
                }
                Ok(result) => result,
                Err(_) => {
                    let second =
                        async move { inner.connect(fallback).await.map_err(io::Error::other) };
                    Ok(select_ok([own, Box::pin(second)]).await?.0)
                }
            }
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.inner.listen(addr)
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind::{ConnectionRefused, NotFound};

    use futures::future::{pending, ready};

    use super::*;

    struct Network;

    impl Transport for Network {
        fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<BoxedIo>> {
            Box::pin(ready(match addr.as_str() {
                "up.pods:1" | "new-peer:1" | "stale-peer:1" | "dead-peer:1" | "10-peer:1" => {
                    Ok(Box::new(tokio::io::empty()) as BoxedIo)
                }
                "stale.pods:1" => return Box::pin(pending()),
                "dead.pods:1" | "gone-peer:1" => Err(ConnectionRefused.into()),
                _ => Err(NotFound.into()),
            }))
        }

        fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
            Box::pin(pending())
        }
    }

    #[tokio::test]
    async fn fallback_peer_hostname_is_used_only_if_the_primary_is_missing_or_stale() {
        let transport = Fallback {
            inner: Arc::new(Network),
            template: "{}-peer".into(),
        };
        for (addr, error) in [
            ("up.pods:1", None),
            ("new.pods:1", None),
            ("stale.pods:1", None),
            ("dead.pods:1", Some(ConnectionRefused)),
            ("gone.pods:1", Some(NotFound)),
            ("10.0.0.1:1", Some(NotFound)),
        ] {
            assert_eq!(
                transport.connect(addr.into()).await.err().map(|e| e.kind()),
                error,
                "{addr}"
            );
        }
    }
}
