//! Exposes `quorate_binding` to Python. The engine's thread never takes the interpreter lock, so a
//! busy handler cannot delay a lease, and the interpreter can exit at any time.

mod call;
mod process;

use bytes::Bytes;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use quorate_binding::Started;

use call::{Call, Inbox, reply_tuple};
use process::{Forked, ProcessLocal};

#[pyclass(frozen, module = "quorate._native")]
struct Engine(ProcessLocal<quorate_binding::Engine>);

#[pymethods]
impl Engine {
    /// Raises a `ValueError` whose message describes the error in JSON.
    #[new]
    fn new(options: &str) -> PyResult<Self> {
        let engine = quorate_binding::Engine::new(options)
            .map_err(|failed| PyValueError::new_err(failed.json))?;
        Ok(Self(ProcessLocal::new(engine)))
    }

    /// Starts a call. Returns the reply `(ok, json, data)` if it is ready, or else a `Call`, which
    /// posts `tag` to `inbox` when it finishes.
    #[pyo3(signature = (op, arguments, data, inbox=None, tag=0))]
    fn call<'py>(
        &self,
        py: Python<'py>,
        op: &str,
        arguments: &str,
        data: &[u8],
        inbox: Option<PyRef<'py, Inbox>>,
        tag: u64,
    ) -> PyResult<Bound<'py, PyAny>> {
        match self
            .0
            .get()?
            .call(op, arguments, Bytes::copy_from_slice(data))
        {
            Started::Done(reply) => reply_tuple(py, &reply),
            Started::Waiting(call) => {
                Ok(Bound::new(py, Call::spawn(call, inbox.as_deref(), tag)?)?.into_any())
            }
        }
    }

    /// Closes the engine. Does nothing in a forked child process, because the parent still uses the
    /// connections.
    fn close(&self) {
        if let Ok(engine) = self.0.get() {
            engine.close();
        }
    }
}

#[pyfunction]
fn partition_of(key: &[u8], partitions: u32) -> u32 {
    quorate_binding::partition_of(key, partitions)
}

// The interpreter lock keeps `call` and `close` from running concurrently.
#[pymodule(gil_used = true)]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<Engine>()?;
    module.add_class::<Call>()?;
    module.add_class::<Inbox>()?;
    module.add_function(wrap_pyfunction!(partition_of, module)?)?;
    module.add("Forked", module.py().get_type::<Forked>())
}
