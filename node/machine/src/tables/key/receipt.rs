//! Keys of the receipts of transactions.

use super::Key;
use crate::tables::Table;

pub(crate) fn receipt(producer: u64, seq: u64) -> Key {
    Key::table(Table::Receipt).u64(producer).u64(seq)
}

pub(crate) fn receipts(producer: u64) -> Key {
    Key::table(Table::Receipt).u64(producer)
}

/// The key of a page of receipts. It sorts after every [`receipt`] key of the producer.
pub(crate) fn receipt_page(producer: u64, page: u64) -> Key {
    receipt(producer, u64::MAX).u64(page)
}
