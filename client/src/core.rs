//! State shared by all handles of a client: the caller, the transaction session and the tracer.

use std::sync::Arc;

use crate::calls::Caller;
use crate::session::Session;
use crate::trace::Tracer;

/// See the module. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Core {
    pub(crate) calls: Caller,
    /// Under which transactions are carried out once.
    pub(crate) session: Arc<Session>,
    pub(crate) tracer: Arc<dyn Tracer>,
}
