//! Price quotes, as an example of request and reply.

use quorate_client::{Job, KvEntry, Transaction};
use serde::{Deserialize, Serialize};

use crate::Failure;

/// Something that the shop sells.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Item {
    /// Its price.
    pub cents: u64,
    /// How many there are.
    pub stock: u64,
}

pub(crate) fn key(item: &str) -> String {
    format!("shop/item/{item}")
}

/// Answers with the price in cents, or with null for what the shop does not sell. The answer is part of the
/// acknowledgement, so whoever asked gets one answer.
///
/// # Errors
/// If there is nobody to ask.
pub async fn quote(job: Job<String>) -> Result<Transaction, Failure> {
    let item = job.client().kv().get(&key(&job.value)).await?;
    let item = item.as_ref().map(KvEntry::json::<Item>).transpose()?;
    Ok(job.reply(&item.map(|item| item.cents)))
}
