//! An AMQP gateway that can be killed with all its connections and tasks, and restarted on the same
//! port.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_amqp::Config;
use quorate_client::{Client, SystemRandom};
use tokio::runtime::{Builder, Runtime};

const ACCEPT_RETRY: Duration = Duration::from_millis(50);

pub(super) struct Gateway {
    name: &'static str,
    listener: TcpListener,
    endpoints: Vec<String>,
    /// Runs all the gateway's tasks, so shutting it down kills them.
    runtime: Mutex<Option<Runtime>>,
}

impl Gateway {
    pub(super) fn new(name: &'static str, endpoints: Vec<String>) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let gateway = Self {
            name,
            listener,
            endpoints,
            runtime: Mutex::default(),
        };
        gateway.start().map(|()| gateway)
    }

    pub(super) fn url(&self) -> io::Result<String> {
        Ok(format!(
            "amqp://guest:guest@{}/",
            self.listener.local_addr()?
        ))
    }

    /// Starts the gateway unless it is running. While it is down, new connections wait.
    pub(super) fn start(&self) -> io::Result<()> {
        let mut running = self.runtime.lock();
        if running.is_some() {
            return Ok(());
        }
        let runtime = running.insert(
            Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()?,
        );
        let _inside = runtime.enter();
        let listener = tokio::net::TcpListener::from_std(self.listener.try_clone()?)?;
        let config = Config {
            node: self.name.into(),
            ..Config::default()
        };
        let endpoints = self.endpoints.clone();
        let builder = move || Client::builder().endpoints(endpoints.clone());
        let gateway = quorate_amqp::Gateway::new(config, Arc::new(SystemRandom), builder);
        runtime.spawn(async move {
            loop {
                match listener
                    .accept()
                    .await
                    .and_then(|(io, _)| io.set_nodelay(true).map(|()| io))
                {
                    Ok(io) => gateway.serve(Box::new(io)),
                    Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
                }
            }
        });
        Ok(())
    }

    /// Kills the gateway as a crash would: its requests are not retried, and its sessions are not
    /// closed.
    pub(super) fn kill(&self) {
        self.runtime
            .lock()
            .take()
            .into_iter()
            .for_each(Runtime::shutdown_background);
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.kill();
    }
}
