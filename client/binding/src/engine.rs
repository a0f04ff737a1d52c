//! A client with its runtime thread.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_client::Error;
use tokio::runtime::{Builder, Handle};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

use crate::logs::Logs;
use crate::ops::{self, State};
use crate::wire::{Reply, parse};
use crate::{connect, failure};

/// A client. Dropping it closes it.
pub struct Engine {
    state: Arc<State>,
    runtime: Handle,
    closed: CancellationToken,
    /// Locked while the host language makes a call. The runtime thread takes this lock whenever it
    /// wakes up, so it cannot start sending mid-call. All items of one call then go out in one
    /// request.
    calling: Arc<Mutex<()>>,
}

/// A call after its first poll, which runs on the caller's thread.
pub enum Started {
    /// The call completed without waiting.
    Done(Reply),
    /// The call continues once it is spawned.
    Waiting(Waiting),
}

/// A call that did not complete on its first poll, and must be spawned to continue.
pub struct Waiting {
    rest: BoxFuture<'static, Reply>,
    runtime: Handle,
}

impl Engine {
    /// Creates a client from JSON options. It connects on first use.
    ///
    /// # Errors
    /// The options are invalid, or the thread cannot be started.
    pub fn new(options: &str) -> Result<Self, Reply> {
        Self::start(options).map_err(|error| failure::reply(&error))
    }

    fn start(options: &str) -> Result<Self, Error> {
        let failed = |error| Error::Config(format!("cannot start the client's thread: {error}"));
        let calling = Arc::new(Mutex::new(()));
        let call = calling.clone();
        let runtime = Builder::new_current_thread()
            .on_thread_unpark(move || drop(call.lock()))
            .enable_all()
            .build()
            .map_err(failed)?;
        let handle = runtime.handle().clone();
        let closed = CancellationToken::new();
        let logs = Logs::default();
        let client = {
            let _entered = handle.enter();
            connect::build_client(parse(options)?)?
        };
        let until = closed.clone().cancelled_owned();
        let subscriber = logs.subscriber();
        let run = move || tracing::subscriber::with_default(subscriber, || runtime.block_on(until));
        std::thread::Builder::new()
            .name("quorate".into())
            .spawn(run)
            .map_err(failed)?;
        Ok(Self {
            state: Arc::new(State::new(client, logs)),
            runtime: handle,
            closed,
            calling,
        })
    }

    /// Starts a call. It must not run at the same time as [`Engine::close`].
    pub fn call(&self, op: &str, arguments: &str, data: Bytes) -> Started {
        if self.closed.is_cancelled() {
            return Started::Done(closed_reply());
        }
        let _entered = (self.runtime.enter(), self.calling.lock());
        let finish =
            |result: Result<Reply, Error>| result.unwrap_or_else(|error| failure::reply(&error));
        let mut call = match ops::start(self.state.clone(), op, arguments, data) {
            Ok(call) => call,
            Err(error) => return Started::Done(failure::reply(&error)),
        };
        match call.poll_unpin(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Started::Done(finish(result)),
            Poll::Pending => Started::Waiting(Waiting {
                rest: call.map(finish).boxed(),
                runtime: self.runtime.clone(),
            }),
        }
    }

    /// Ends the thread and all calls, without waiting. Sessions that are still open expire on the
    /// server.
    pub fn close(&self) {
        self.closed.cancel();
        self.state.clear();
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.close();
    }
}

impl Waiting {
    /// Continues on the engine's thread. `done` is called exactly once, also if the call is aborted
    /// or the engine closed.
    pub fn spawn(self, done: impl FnOnce(Reply) + Send + 'static) -> AbortHandle {
        let mut done = Once(Some(done));
        self.runtime
            .spawn(self.rest.map(move |reply| done.reply_once(|| reply)))
            .abort_handle()
    }
}

struct Once<F: FnOnce(Reply)>(Option<F>);

impl<F: FnOnce(Reply)> Once<F> {
    fn reply_once(&mut self, reply: impl FnOnce() -> Reply) {
        if let Some(done) = self.0.take() {
            done(reply());
        }
    }
}

impl<F: FnOnce(Reply)> Drop for Once<F> {
    fn drop(&mut self) {
        // The call had started, so it may have taken effect.
        self.reply_once(|| {
            failure::reply(&Error::Unknown {
                cause: Box::new(Error::Closed("client")),
            })
        });
    }
}

fn closed_reply() -> Reply {
    failure::reply(&Error::Closed("client"))
}
