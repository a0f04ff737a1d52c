//! Node metrics. Most are computed at scrape time; only values that cannot be derived later are recorded on
//! the request path.
//!
//! Every node reports its own state. Only the leader reports member and queue metrics, so sums across nodes
//! count nothing twice.

mod meters;
mod of_node;
mod of_queues;
mod samples;
pub mod table;

use super::Service;
use super::access::Unauthenticated;
use super::access::credentials::Credentials;
use super::error::AdmitError;
pub use meters::Meters;
pub use samples::{Gathered, Sample, Samples, Value};

impl Service {
    /// The node's figures, and, from the leader, those of the queues that whoever asks may see. `None` sees
    /// no queue.
    ///
    /// # Errors
    /// The credentials do not hold.
    pub async fn metrics(
        &self,
        credentials: Option<&Credentials>,
    ) -> Result<Samples, Unauthenticated> {
        let mut samples = Samples::default();
        self.figures_of_node(&mut samples);
        let Some(credentials) = credentials else {
            return Ok(samples);
        };
        match self.figures_of_queues(credentials, &mut samples).await {
            // Whoever runs the node asks without credentials, and sees how the node is.
            Ok(()) | Err(AdmitError::Unauthenticated(Unauthenticated::Missing)) => Ok(samples),
            Err(AdmitError::Unauthenticated(wrong)) => Err(wrong),
            // That is when the figures of the node matter most.
            Err(e) => {
                tracing::debug!("failed to collect queue metrics: {e:?}");
                Ok(samples)
            }
        }
    }
}
