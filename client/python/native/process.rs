//! Guards objects against `fork`, which copies their locks and sockets but not their thread.

use pyo3::exceptions::PyRuntimeError;
use pyo3::{PyResult, create_exception};

create_exception!(
    quorate._native,
    Forked,
    PyRuntimeError,
    "The object belongs to the parent process."
);

/// A value that only the process that created it uses or drops.
pub(crate) struct ProcessLocal<T> {
    pid: u32,
    value: Option<T>,
}

impl<T> ProcessLocal<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            pid: std::process::id(),
            value: Some(value),
        }
    }

    pub(crate) fn get(&self) -> PyResult<&T> {
        self.value
            .as_ref()
            .filter(|_| self.pid == std::process::id())
            .ok_or_else(|| Forked::new_err(()))
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if self.pid != std::process::id() {
            std::mem::forget(self.value.take());
        }
    }
}
