//! The chunk row: the metadata of one published batch. The message bytes are in a separate body
//! row.
//!
//! Layout: flags (1 byte: the bits of [`crate::message::attributes`], [`SAME_EXPIRY`],
//! [`KEY_HASHES`] and [`FORWARDED`]), publish time (u64, ms), xxh3-128 of the body row, and encoded
//! bytes published to the queue before this chunk (u64, with the bits [`SAVED`] and
//! [`COMPRESSED`]). The following fields are present only if flagged: the shared expiry time (u64,
//! ms), the bytes that compression saved before this chunk (u64), and the length of the compressed
//! body row (u32). Then comes each message's end offset (u32) in the plain body. Storing end
//! offsets makes the size of any range one subtraction.
//!
//! Last are the per-message arrays, each present only if flagged: key hash (u64, 0 if none), due
//! time (u64, ms), expiry time (u64, ms, 0 means never), priority (1 byte), id hash (u128, 0 if
//! none), xxh3-128 of the key (u128).

use bytes::{BufMut, Bytes, BytesMut};
use twox_hash::XxHash3_128;

use super::{Table, key};
use crate::compression::{Body, is_compressed};
use crate::message::{DELAYED, EXPIRES, IDENTIFIED, KEYED, PRIORITISED};
use crate::store::{Read, StoreError};
use crate::tables::QueueId;

const HEAD_BYTES: usize = 1 + 8 + 16 + 8;
const END_BYTES: usize = 4;
const TIME_BYTES: usize = 8;
const HASH_BYTES: usize = 16;
/// A message below this size is copied if the caller will keep it. A slice would keep the whole
/// Raft entry in memory, which can be 17 MiB.
const COPY_BELOW_BYTES: usize = 4 * 1024 * 1024;

/// Flag: all messages expire at the same time, which is stored once.
const SAME_EXPIRY: u8 = 1 << 4;
/// Flag: the row has full key hashes, because the queue retains the latest message of each key.
const KEY_HASHES: u8 = 1 << 6;
/// Flag: a forward rule published the messages. Since version 2.
const FORWARDED: u8 = 1 << 7;
/// Set if the body row is compressed. This bit is in the `bytes_before` field, because the flags
/// byte is full. Since version 6.
const COMPRESSED: u64 = 1 << 63;
/// Set in the `bytes_before` field if compression has saved bytes in earlier chunks of the queue.
/// Since version 6.
const SAVED: u64 = 1 << 62;
const BYTES_BEFORE_AT: usize = 25;

/// Per-message attributes. Each vector has one value per message, or is empty if no message has
/// that attribute.
#[derive(Clone, Debug, Default)]
pub(crate) struct Columns {
    pub(crate) lanes: Vec<u64>,
    pub(crate) due_ms: Vec<u64>,
    pub(crate) expires_ms: Vec<u64>,
    pub(crate) priorities: Vec<u8>,
    pub(crate) ids: Vec<u128>,
    /// The expiry time shared by all messages, or 0 if there is none. If it is set, the per-message
    /// `expires_ms` is empty.
    pub(crate) all_expire_ms: u64,
    pub(crate) key_hashes: Vec<u128>,
    pub(crate) forwarded: bool,
    /// The bytes that compression has saved in all earlier chunks of the queue.
    pub(crate) saved_before: u64,
}

/// The optional per-message arrays of a chunk row, in stored order, each with its flag and its
/// width in bytes.
const COLUMNS: [(u32, usize); 6] = [
    (KEYED, TIME_BYTES),
    (DELAYED, TIME_BYTES),
    (EXPIRES, TIME_BYTES),
    (PRIORITISED, 1),
    (IDENTIFIED, HASH_BYTES),
    (KEY_HASHES as u32, HASH_BYTES),
];

/// The metadata row of a chunk (one stored batch of messages). Fields are decoded on demand.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    /// Position of the first message.
    pub(crate) first: u64,
    count: usize,
    ends_at: usize,
    row: Bytes,
}

/// The bytes that each message takes in a chunk row's optional arrays, given the row's `flags`.
fn columns_width(flags: u8) -> usize {
    COLUMNS
        .iter()
        .filter(|(flag, _)| flags & *flag as u8 != 0)
        .map(|(_, width)| width)
        .sum()
}

/// The length of a chunk row's header, which precedes the messages' end offsets. `None` if the row
/// is too short to tell.
fn header_length(row: &[u8]) -> Option<usize> {
    let bits = u64::from_be_bytes(*row.get(BYTES_BEFORE_AT..)?.first_chunk()?);
    let optional = [
        (bits & SAVED != 0, TIME_BYTES),
        (bits & COMPRESSED != 0, END_BYTES),
    ];
    Some(
        saved_before_offset(row[0])
            + optional
                .iter()
                .filter(|(has, _)| *has)
                .map(|(_, bytes)| bytes)
                .sum::<usize>(),
    )
}

fn saved_before_offset(flags: u8) -> usize {
    HEAD_BYTES
        + if flags & SAME_EXPIRY == 0 {
            0
        } else {
            TIME_BYTES
        }
}

impl Chunk {
    /// Encodes a chunk's metadata row. The sum of the message `lengths` must equal the uncompressed
    /// size of `body`, and fit in 32 bits. `bytes_before` is the encoded size of all earlier
    /// messages of the queue.
    pub(crate) fn encode(
        published_at_ms: u64,
        bytes_before: u64,
        lengths: &[u32],
        body: &[u8],
        columns: &Columns,
    ) -> Bytes {
        let flag = |has: bool, flag: u32| if has { flag as u8 } else { 0 };
        let flags = flag(!columns.lanes.is_empty(), KEYED)
            | flag(!columns.due_ms.is_empty(), DELAYED)
            | flag(!columns.expires_ms.is_empty(), EXPIRES)
            | flag(!columns.priorities.is_empty(), PRIORITISED)
            | flag(!columns.ids.is_empty(), IDENTIFIED)
            | flag(!columns.key_hashes.is_empty(), KEY_HASHES.into())
            | flag(columns.forwarded, FORWARDED.into())
            | flag(columns.all_expire_ms != 0, SAME_EXPIRY.into());
        let each = END_BYTES + columns_width(flags);
        let mut row =
            Vec::with_capacity(HEAD_BYTES + 2 * TIME_BYTES + END_BYTES + lengths.len() * each);
        row.put_u8(flags);
        row.put_u64(published_at_ms);
        row.put_u128(XxHash3_128::oneshot(body));
        let bit = |has: bool, bit: u64| if has { bit } else { 0 };
        row.put_u64(
            bytes_before
                | bit(columns.saved_before != 0, SAVED)
                | bit(is_compressed(body), COMPRESSED),
        );
        if columns.all_expire_ms != 0 {
            row.put_u64(columns.all_expire_ms);
        }
        if columns.saved_before != 0 {
            row.put_u64(columns.saved_before);
        }
        if is_compressed(body) {
            row.put_u32(body.len() as u32);
        }
        let mut end = 0u32;
        for length in lengths {
            end = end.saturating_add(*length);
            row.put_u32(end);
        }
        for value in columns
            .lanes
            .iter()
            .chain(&columns.due_ms)
            .chain(&columns.expires_ms)
        {
            row.put_u64(*value);
        }
        row.put_slice(&columns.priorities);
        for hash in columns.ids.iter().chain(&columns.key_hashes) {
            row.put_u128(*hash);
        }
        row.into()
    }

    pub(crate) fn decode(key: &[u8], row: Bytes) -> Result<Self, StoreError> {
        let first = key::last_u64(key)?;
        let bad = || {
            StoreError(format!(
                "the message block at {first} has an invalid length of {} bytes",
                row.len()
            ))
        };
        let head = header_length(&row).ok_or_else(bad)?;
        let each = END_BYTES + columns_width(row[0]);
        if row.len() <= head || !(row.len() - head).is_multiple_of(each) {
            return Err(bad());
        }
        Ok(Self {
            first,
            count: (row.len() - head) / each,
            ends_at: head,
            row,
        })
    }

    /// Whether any message has one of these attributes.
    pub(crate) fn has(&self, attributes: u32) -> bool {
        let same = if self.row[0] & SAME_EXPIRY == 0 {
            0
        } else {
            EXPIRES
        };
        (u32::from(self.row[0]) | same) & attributes != 0
    }

    /// Whether the chunk has a single message whose body is shared with other queues. The chunk's
    /// body row then holds the encoded message without that body.
    pub(crate) fn is_linked(&self, body: &[u8]) -> bool {
        self.count == 1 && self.compressed_bytes().is_none() && body.len() < self.offset(self.end())
    }

    pub(crate) fn was_forwarded(&self) -> bool {
        self.row[0] & FORWARDED != 0
    }

    pub(crate) fn count(&self) -> u64 {
        self.count as u64
    }

    /// The position after the last message.
    pub(crate) fn end(&self) -> u64 {
        self.first.saturating_add(self.count())
    }

    pub(crate) fn published_at_ms(&self) -> u64 {
        self.u64_at(1)
    }

    pub(crate) fn content_hash(&self) -> u128 {
        u128::from_be_bytes(self.row[9..25].try_into().expect("the range is 16 bytes"))
    }

    /// The encoded size of all earlier messages of the queue, in bytes.
    pub(crate) fn bytes_before(&self) -> u64 {
        self.u64_at(BYTES_BEFORE_AT) & !(SAVED | COMPRESSED)
    }

    /// How many bytes compression saved on all the queue's messages before `position`; compare
    /// [`Chunk::bytes_up_to`]. A chunk's saving is split among its messages by size.
    pub(crate) fn saved_up_to(&self, position: u64) -> u64 {
        let has_saved = self.u64_at(BYTES_BEFORE_AT) & SAVED != 0;
        let size = self.bytes(self.first, self.end());
        let own = self
            .compressed_bytes()
            .map_or(0, |stored| size.saturating_sub(stored));
        let before = if has_saved {
            self.u64_at(saved_before_offset(self.row[0]))
        } else {
            0
        };
        before + own * self.bytes(self.first, position) / size.max(1)
    }

    /// The length of the chunk's body row, or `None` if that row is not compressed.
    pub(crate) fn compressed_bytes(&self) -> Option<u64> {
        (self.u64_at(BYTES_BEFORE_AT) & COMPRESSED != 0)
            .then(|| self.u32_at(self.ends_at - END_BYTES).into())
    }

    fn u64_at(&self, at: usize) -> u64 {
        u64::from_be_bytes(
            self.row[at..at + TIME_BYTES]
                .try_into()
                .expect("the range is 8 bytes"),
        )
    }

    fn u32_at(&self, at: usize) -> u32 {
        u32::from_be_bytes(
            self.row[at..at + END_BYTES]
                .try_into()
                .expect("the range is 4 bytes"),
        )
    }

    /// The row offset of a message's value in an optional array, if the chunk has that array.
    fn column_offset(&self, wanted: u32, position: u64) -> Option<usize> {
        let index = usize::try_from(position.checked_sub(self.first)?)
            .ok()
            .filter(|index| *index < self.count)?;
        let mut at = self.ends_at + self.count * END_BYTES;
        for (flag, width) in COLUMNS {
            let has = self.row[0] & flag as u8 != 0;
            if flag == wanted {
                return has.then_some(at + index * width);
            }
            at += if has { self.count * width } else { 0 };
        }
        None
    }

    /// The hash of a message's key; 0 if it has none.
    pub(crate) fn lane(&self, position: u64) -> u64 {
        self.column_offset(KEYED, position)
            .map_or(0, |at| self.u64_at(at))
    }

    /// When a delayed message becomes deliverable.
    pub(crate) fn due_ms(&self, position: u64) -> u64 {
        self.column_offset(DELAYED, position)
            .map_or_else(|| self.published_at_ms(), |at| self.u64_at(at))
    }

    /// When a message expires. 0 means never.
    pub(crate) fn expires_ms(&self, position: u64) -> u64 {
        if self.row[0] & SAME_EXPIRY != 0 {
            return self.u64_at(HEAD_BYTES);
        }
        self.column_offset(EXPIRES, position)
            .map_or(0, |at| self.u64_at(at))
    }

    pub(crate) fn priority(&self, position: u64) -> u8 {
        self.column_offset(PRIORITISED, position)
            .map_or(0, |at| self.row[at])
    }

    /// The position and id hash of each message that has an id.
    pub(crate) fn ids(&self) -> impl Iterator<Item = (u64, u128)> {
        self.ids_within(self.first, self.end())
    }

    /// Like [`Self::ids`], for the positions `from..to`.
    pub(crate) fn ids_within(&self, from: u64, to: u64) -> impl Iterator<Item = (u64, u128)> {
        let positions = if self.has(IDENTIFIED) {
            from.max(self.first)..to.min(self.end())
        } else {
            0..0
        };
        positions.filter_map(|position| {
            let id = self.hash_at(self.column_offset(IDENTIFIED, position)?);
            (id != 0).then_some((position, id))
        })
    }

    fn hash_at(&self, at: usize) -> u128 {
        u128::from_be_bytes(
            self.row[at..at + HASH_BYTES]
                .try_into()
                .expect("the range is 16 bytes"),
        )
    }

    /// The 128-bit hash of a message's key, if the queue retains the latest message per key.
    pub(crate) fn key_hash(&self, position: u64) -> Option<u128> {
        self.column_offset(KEY_HASHES.into(), position)
            .map(|at| self.hash_at(at))
    }

    /// Whether the chunk stores a 128-bit [`Self::key_hash`] for each message.
    pub(crate) fn has_key_hashes(&self) -> bool {
        self.row[0] & KEY_HASHES != 0
    }

    /// Returns a copy of the chunk's row with new due and expiry times for one message. A time is
    /// changed only if the row already has a per-message array for it.
    pub(crate) fn with_times(&self, position: u64, due_ms: u64, expires_ms: u64) -> Bytes {
        let mut row = BytesMut::from(&self.row[..]);
        for (flag, time) in [(DELAYED, due_ms), (EXPIRES, expires_ms)] {
            if let Some(at) = self.column_offset(flag, position) {
                row[at..at + TIME_BYTES].copy_from_slice(&time.to_be_bytes());
            }
        }
        row.freeze()
    }

    /// The offset of the message at `position` in the uncompressed body. For a position past the
    /// chunk, this is the end of the last message.
    pub(crate) fn offset(&self, position: u64) -> usize {
        let index = position.saturating_sub(self.first).min(self.count()) as usize;
        if index == 0 {
            return 0;
        }
        self.u32_at(self.ends_at + (index - 1) * END_BYTES) as usize
    }

    /// The encoded size of all the queue's messages before a position in this chunk, in bytes.
    pub(crate) fn bytes_up_to(&self, position: u64) -> u64 {
        self.bytes_before() + self.bytes(self.first, position)
    }

    /// Encoded size of the messages `from..to`, in bytes.
    pub(crate) fn bytes(&self, from: u64, to: u64) -> u64 {
        self.offset(to).saturating_sub(self.offset(from)) as u64
    }

    /// The encoded message at `position`. It lacks its body and content type if the chunk is
    /// compressed.
    pub(crate) fn head(&self, body: &Body, position: u64) -> Result<Bytes, StoreError> {
        match body.is_compressed() {
            true => body
                .head(position.wrapping_sub(self.first) as usize)
                .ok_or_else(|| self.too_short_error()),
            false => self.encoded_messages(body, position, position.saturating_add(1)),
        }
    }

    /// The encoded messages `from..to`.
    pub(crate) fn encoded_messages(
        &self,
        body: &Body,
        from: u64,
        to: u64,
    ) -> Result<Bytes, StoreError> {
        body.read_plain(self.offset(from)..self.offset(to))
    }

    /// Returns a message that the caller can keep, for example in a client's send queue. The result
    /// does not keep a much larger buffer in memory.
    pub(crate) fn detached_message(&self, body: &Body, position: u64) -> Result<Bytes, StoreError> {
        Ok(copy_if_short(
            body,
            self.encoded_messages(body, position, position.saturating_add(1))?,
        ))
    }

    /// Like [`Self::detached_message`], for the messages `from..to`, which are copied in one piece.
    pub(crate) fn detached_messages(
        &self,
        store: &impl Read,
        body: &Body,
        from: u64,
        to: u64,
    ) -> Result<Vec<Bytes>, StoreError> {
        let begin = self.offset(from);
        let piece = copy_if_short(body, body.plain_cached(store, begin..self.offset(to))?);
        let message = |position| {
            let from = self.offset(position).checked_sub(begin)?;
            let to = self.offset(position + 1).checked_sub(begin)?;
            piece.get(from..to).map(|message| piece.slice_ref(message))
        };
        (from..to)
            .map(|position| message(position).ok_or_else(|| self.too_short_error()))
            .collect()
    }

    fn too_short_error(&self) -> StoreError {
        StoreError(format!(
            "the body of the message block at {} is too short",
            self.first
        ))
    }
}

/// Copies a short slice of an uncompressed body, so that it does not keep the whole Raft entry in
/// memory. Decompressed bytes already have their own buffer.
fn copy_if_short(body: &Body, bytes: Bytes) -> Bytes {
    if bytes.len() < COPY_BELOW_BYTES && !body.is_compressed() {
        Bytes::copy_from_slice(&bytes)
    } else {
        bytes
    }
}

/// The chunk that holds `position`, if it is still stored.
pub(crate) fn at(
    rows: &impl Read,
    id: QueueId,
    position: u64,
) -> Result<Option<Chunk>, StoreError> {
    let to = key::chunk(id, position).next();
    if let Some((key, row)) = rows.recall(&to) {
        return Chunk::decode(&key, row).map(Some);
    }
    let Some((key, row)) = rows.last(&key::of_queue(Table::Chunk, id), &to)? else {
        return Ok(None);
    };
    let chunk = Chunk::decode(&key, row.clone())?;
    // Cache the chunk for lookups of any of its positions. That is valid because no other chunk
    // begins within its range.
    rows.remember(&key, &row, &key::chunk(id, chunk.end()));
    Ok((chunk.end() > position).then_some(chunk))
}

/// The chunk of a message that a subscription still needs. Fails if it is missing.
pub(crate) fn containing(
    rows: &impl Read,
    queue: QueueId,
    position: u64,
) -> Result<Chunk, StoreError> {
    at(rows, queue, position)?.ok_or_else(|| {
        StoreError(format!(
            "the message block of position {position} is missing"
        ))
    })
}

/// Encoded size of the messages `from..to`, in bytes. Reads at most two chunks.
pub(crate) fn bytes_of(
    rows: &impl Read,
    queue: QueueId,
    from: u64,
    to: u64,
) -> Result<u64, StoreError> {
    if from >= to {
        return Ok(0);
    }
    let first = containing(rows, queue, from)?;
    if to <= first.end() {
        return Ok(first.bytes(from, to));
    }
    let last = containing(rows, queue, to - 1)?;
    Ok(last.bytes_up_to(to).saturating_sub(first.bytes_up_to(from)))
}

/// How many messages, starting at `first`, are needed to reach an encoded size of `bytes`. Returns
/// at least 1, and at most `count`.
pub(crate) fn count_to_reach_bytes(
    rows: &impl Read,
    queue: QueueId,
    first: u64,
    count: u64,
    bytes: u64,
) -> Result<u64, StoreError> {
    let enough = |count| Ok::<_, StoreError>(bytes_of(rows, queue, first, first + count)? >= bytes);
    if !enough(count)? {
        return Ok(count);
    }
    let mut low = 0;
    let mut high = count;
    while high - low > 1 {
        let middle = low + (high - low) / 2;
        if enough(middle)? {
            high = middle
        } else {
            low = middle
        }
    }
    Ok(high)
}

/// The first chunk that begins at `position` or later.
pub(crate) fn first_from(
    rows: &impl Read,
    id: QueueId,
    position: u64,
) -> Result<Option<Chunk>, StoreError> {
    let end = key::of_queue(Table::Chunk, id).end();
    let Some((key, row)) = rows.first(&key::chunk(id, position), &end)? else {
        return Ok(None);
    };
    Chunk::decode(&key, row).map(Some)
}

/// The chunk that holds a position, or else the next one.
pub(crate) fn at_or_after(
    rows: &impl Read,
    id: QueueId,
    position: u64,
) -> Result<Option<Chunk>, StoreError> {
    match at(rows, id, position)? {
        None => first_from(rows, id, position),
        found => Ok(found),
    }
}

/// The first position published at or after `time_ms`. Binary search works because publish times
/// never decrease.
pub(crate) fn at_time(
    rows: &impl Read,
    queue: QueueId,
    time_ms: u64,
    first: u64,
    next: u64,
) -> Result<u64, StoreError> {
    let mut low = first;
    let mut high = next;
    while low < high {
        let middle = low + (high - low) / 2;
        let chunk = at_or_after(rows, queue, middle)?;
        match chunk {
            Some(chunk) if chunk.published_at_ms() < time_ms => low = chunk.end(),
            Some(chunk) if chunk.first <= middle => high = chunk.first.max(low),
            _ => high = middle,
        }
    }
    // `low` may be in a gap between chunks. If so, use the start of the next one.
    Ok(match at(rows, queue, low)? {
        Some(_) => low,
        None => first_from(rows, queue, low)?.map_or(next, |chunk| chunk.first),
    })
}

/// The encoded messages of a chunk.
pub(crate) fn body(rows: &impl Read, id: QueueId, chunk: &Chunk) -> Result<Body, StoreError> {
    let row = rows.get(&key::body(id, chunk.first))?;
    let row =
        row.ok_or_else(|| StoreError(format!("the message block at {} has no body", chunk.first)))?;
    if chunk.compressed_bytes() != is_compressed(&row).then_some(row.len() as u64) {
        return Err(StoreError(format!(
            "the compressed body of the message block at {} is damaged",
            chunk.first
        )));
    }
    Ok(Body::new(if chunk.is_linked(&row) {
        crate::shared::with_shared_body(rows, id, chunk.first, row)?
    } else {
        row
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_messages_are_copied_instead_of_sharing_the_log_entry_buffer() {
        let lengths = [1024, COPY_BELOW_BYTES as u32];
        let body = Bytes::from(vec![7; lengths.iter().sum::<u32>() as usize]);
        let row = Chunk::encode(1, 0, &lengths, &body, &Columns::default());
        let chunk = Chunk::decode(
            &key::chunk(
                QueueId {
                    namespace: 1,
                    queue: 1,
                },
                5,
            ),
            row,
        )
        .expect("a chunk");
        let store = crate::MemoryStore::new();
        let body = Body::new(body);
        let is_part = |position| {
            let kept = chunk.detached_message(&body, position).expect("a message");
            assert_eq!(kept, chunk.head(&body, position).expect("a message"));
            let together = chunk.detached_messages(&store, &body, position, position + 1);
            assert_eq!(together.expect("a message"), std::slice::from_ref(&kept));
            body.stored().as_ptr_range().contains(&kept.as_ptr())
        };
        assert_eq!([is_part(5), is_part(6)], [false, true]);
    }
}
