//! Calls in flight. A thread waits for one directly; an event loop watches an inbox.

use std::io::{Read as _, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::time::Duration;

use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use quorate_binding::{AbortHandle, Reply, Waiting};

use crate::process::ProcessLocal;

/// How often a waiting thread checks for Ctrl-C.
const SIGNAL_CHECK: Duration = Duration::from_millis(50);

pub(crate) fn reply_tuple<'py>(py: Python<'py>, reply: &Reply) -> PyResult<Bound<'py, PyAny>> {
    (reply.is_ok, &reply.json, PyBytes::new(py, &reply.data)).into_bound_py_any(py)
}

#[derive(Default)]
struct Slot {
    reply: OnceLock<Reply>,
    lock: Mutex<()>,
    done: Condvar,
}

/// A call in flight. Dropping it does not cancel the call.
#[pyclass(frozen, module = "quorate._native")]
pub(crate) struct Call(ProcessLocal<(Arc<Slot>, AbortHandle)>);

impl Call {
    pub(crate) fn spawn(call: Waiting, inbox: Option<&Inbox>, tag: u64) -> PyResult<Self> {
        let inbox = inbox.map(|inbox| inbox.0.get().cloned()).transpose()?;
        let slot = Arc::new(Slot::default());
        let filled = slot.clone();
        let abort = call.spawn(move |reply| {
            filled.reply.get_or_init(|| reply);
            drop(filled.lock.lock()); // a waiter has now seen the reply, or is asleep
            filled.done.notify_all();
            if let Some(inbox) = inbox {
                inbox.post(tag);
            }
        });
        Ok(Self(ProcessLocal::new((slot, abort))))
    }
}

#[pymethods]
impl Call {
    /// Returns the reply, or `None` after `timeout` seconds. Signal handlers run meanwhile.
    #[pyo3(signature = (timeout=None))]
    fn wait<'py>(
        &self,
        py: Python<'py>,
        timeout: Option<f64>,
    ) -> PyResult<Option<Bound<'py, PyAny>>> {
        let (slot, _) = self.0.get()?;
        let timeout =
            timeout.and_then(|seconds| Duration::try_from_secs_f64(seconds.max(0.0)).ok());
        let mut left = timeout.unwrap_or(Duration::MAX);
        while slot.reply.get().is_none() && !left.is_zero() {
            let step = left.min(SIGNAL_CHECK);
            let wait = |lock| {
                slot.done
                    .wait_timeout_while(lock, step, |()| slot.reply.get().is_none())
            };
            py.detach(|| drop(slot.lock.lock().map(wait)));
            left -= step;
            py.check_signals()?;
        }
        slot.reply
            .get()
            .map(|reply| reply_tuple(py, reply))
            .transpose()
    }

    fn cancel(&self) -> PyResult<()> {
        self.0.get().map(|(_, call)| call.abort())
    }
}

struct Posted {
    tags: parking_lot::Mutex<Vec<u64>>,
    /// Wakes the event loop: holds one unread byte while `tags` is not empty.
    sockets: (UnixStream, UnixStream),
}

impl Posted {
    fn post(&self, tag: u64) {
        let mut tags = self.tags.lock();
        if tags.is_empty() {
            // Cannot fail: the socket is empty and both ends are open.
            let _ = (&self.sockets.1).write_all(&[0]);
        }
        tags.push(tag);
    }
}

/// Collects the tags that identify finished calls. The inbox's file descriptor is readable while it
/// holds any tags, so an event loop can watch it.
#[pyclass(frozen, module = "quorate._native")]
pub(crate) struct Inbox(ProcessLocal<Arc<Posted>>);

#[pymethods]
impl Inbox {
    #[new]
    fn new() -> PyResult<Self> {
        Ok(Self(ProcessLocal::new(Arc::new(Posted {
            tags: Vec::new().into(),
            sockets: UnixStream::pair()?,
        }))))
    }

    fn fileno(&self) -> PyResult<RawFd> {
        Ok(self.0.get()?.sockets.0.as_raw_fd())
    }

    fn take(&self) -> PyResult<Vec<u64>> {
        let posted = self.0.get()?;
        let mut tags = posted.tags.lock();
        if !tags.is_empty() {
            (&posted.sockets.0).read_exact(&mut [0])?;
        }
        Ok(std::mem::take(&mut tags))
    }
}
