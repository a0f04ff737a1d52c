//! Reserves OS-assigned ports for nodes that start together.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{BoxedIo, Listener, Transport};

/// A transport that binds free ports in advance, because a cluster's nodes must know all addresses
/// before the first one listens. Each port stays bound until its node listens on it, so no other
/// process can take it. Other addresses go to the underlying transport.
pub struct Reserved {
    transport: Arc<dyn Transport>,
    listeners: Mutex<BTreeMap<String, Box<dyn Listener>>>,
}

impl Reserved {
    /// Wraps `transport`, with no ports reserved yet.
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        Self {
            transport,
            listeners: Mutex::default(),
        }
    }

    /// Reserves a free loopback port and returns its address.
    pub async fn reserve(&self) -> io::Result<SocketAddr> {
        let listener = self.transport.listen("127.0.0.1:0".into()).await?;
        let addr = listener.local_addr()?;
        self.listeners.lock().insert(addr.to_string(), listener);
        Ok(addr)
    }
}

impl Transport for Reserved {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<BoxedIo>> {
        self.transport.connect(addr)
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        match self.listeners.lock().remove(&addr) {
            Some(listener) => Box::pin(async move { Ok(listener) }),
            None => self.transport.listen(addr),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::Tcp;

    #[tokio::test]
    async fn port_stays_reserved_until_its_node_listens() {
        let reserved = Reserved::new(Arc::new(Tcp));
        for _ in 0..3 {
            let addr = reserved.reserve().await.expect("a port");
            assert!(Tcp.listen(addr.to_string()).await.is_err(), "it is taken");
            let listener = reserved.listen(addr.to_string()).await.expect("the same");
            assert_eq!(listener.local_addr().expect("an address"), addr);
        }
        assert!(
            reserved.listen("127.0.0.1:0".into()).await.is_ok(),
            "others are bound as ever"
        );
    }
}
