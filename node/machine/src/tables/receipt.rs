//! The row that holds the receipts of several transactions.

use bytes::Bytes;
use prost::Message;

/// The receipts of several transactions of one producer, packed into one row. See
/// [`super::Table::Receipt`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ReceiptPage {
    /// The receipts, in commit order.
    #[prost(message, repeated, tag = "1")]
    pub receipts: Vec<Receipt>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Receipt {
    #[prost(uint64, tag = "1")]
    pub seq: u64,
    /// The transaction's result, as an encoded `reply::Transacted`.
    #[prost(bytes = "bytes", tag = "2")]
    pub done: Bytes,
}
