//! Price quotes, as an example of request and reply.

use quorate_client::{Job, KvEntry, Transaction};
use serde::{Deserialize, Serialize};

use crate::Failure;

/// An item that the shop sells.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Item {
    /// The price in cents.
    pub cents: u64,
    /// The number in stock.
    pub stock: u64,
}

pub(crate) fn key(item: &str) -> String {
    format!("shop/item/{item}")
}

/// Replies with the price in cents, or null for an unknown item. The reply commits with the
/// acknowledgement, so the caller gets exactly one.
///
/// # Errors
/// The cluster is unavailable.
pub async fn quote(job: Job<String>) -> Result<Transaction, Failure> {
    let item = job.client().kv().get(&key(&job.value)).await?;
    let item = item.as_ref().map(KvEntry::json::<Item>).transpose()?;
    Ok(job.reply(&item.map(|item| item.cents)))
}
