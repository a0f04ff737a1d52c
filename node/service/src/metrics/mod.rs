//! Node metrics. Most are computed at scrape time; only values that cannot be derived later are
//! recorded on the request path.
//!
//! Every node reports its own state. Only the leader reports member and queue metrics, so sums
//! across nodes count nothing twice.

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
    /// Collects the node's metrics and, on the leader, the metrics of the queues that the caller
    /// may see. If `credentials` is `None`, queue metrics are omitted.
    ///
    /// # Errors
    /// The credentials are invalid.
    pub async fn metrics(
        &self,
        credentials: Option<&Credentials>,
    ) -> Result<Samples, Unauthenticated> {
        let mut samples = Samples::default();
        self.collect_node_metrics(&mut samples);
        let Some(credentials) = credentials else {
            return Ok(samples);
        };
        match self.collect_queue_metrics(credentials, &mut samples).await {
            // Operators may scrape without credentials, and get the node metrics only.
            Ok(()) | Err(AdmitError::Unauthenticated(Unauthenticated::Missing)) => Ok(samples),
            Err(AdmitError::Unauthenticated(wrong)) => Err(wrong),
            // Node metrics matter most when something is wrong, so return them anyway.
            Err(e) => {
                tracing::debug!("failed to collect queue metrics: {e:?}");
                Ok(samples)
            }
        }
    }
}
