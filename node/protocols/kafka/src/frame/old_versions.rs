//! Translates requests and responses of the old versions that Kafka 4 and the protocol library have
//! dropped. The Go clients Sarama and kafka-go use those versions by default.

use std::ops::Range;

use kafka_protocol::messages::ApiKey;

use crate::wire::reader::Reader;
use Field::{Array, Blob, Fixed, Insert, Remove, Rest, Text};

/// A field of a request or response, and how to translate it. Each range gives the client's request
/// versions to which the rule applies.
enum Field {
    Fixed(usize),
    Text,
    Blob,
    Array(&'static [Field]),
    Rest,
    /// In these versions, adds bytes that the input lacks.
    Insert(Range<i16>, &'static [u8]),
    /// In these versions, drops this field from the input. In other versions it is copied.
    Remove(Range<i16>, &'static Field),
}

/// How a request and its response differ from the oldest version that the library supports.
pub(super) struct Translation {
    pub(super) version: i16,
    request: &'static [Field],
    response: &'static [Field],
}

const ALL: Range<i16> = 0..i16::MAX;
const SAME: &[Field] = &[Rest];
const THROTTLE: &Field = &Fixed(4);
const WITHOUT_THROTTLE: &[Field] = &[Remove(ALL, THROTTLE), Rest];
const NO_RETENTION: Field = Insert(ALL, &[0xff; 8]);

/// Old Produce responses lack the append time.
const PRODUCED: &[Field] = &[
    Array(&[Text, Array(&[Fixed(14), Remove(0..2, &Fixed(8))])]),
    Remove(0..1, THROTTLE),
];
/// Old Fetch requests lack the byte limit and the isolation level.
const FETCH: &[Field] = &[Fixed(12), Insert(ALL, &[0x7f, 0xff, 0xff, 0xff, 0]), Rest];
const FETCH_3: &[Field] = &[Fixed(16), Insert(ALL, &[0]), Rest];
/// Old Fetch responses lack the last stable offset and the list of aborted transactions. This
/// gateway always leaves that list empty.
const FETCHED: &[Field] = &[
    Remove(0..1, THROTTLE),
    Array(&[Text, Array(&[Fixed(14), Remove(ALL, &Fixed(12)), Blob])]),
];
/// Old ListOffsets requests also have a maximum number of offsets.
const LIST_OFFSETS: &[Field] = &[
    Fixed(4),
    Array(&[Text, Array(&[Fixed(12), Remove(ALL, &Fixed(4))])]),
];
/// Old ListOffsets responses have a list of one offset, without its timestamp.
const LISTED: &[Field] = &[Array(&[
    Text,
    Array(&[
        Fixed(6),
        Remove(ALL, &Fixed(8)),
        Insert(ALL, &[0, 0, 0, 1]),
        Fixed(8),
    ]),
])];
/// OffsetCommit version 0 lacks the generation and the member id.
const COMMIT_0: &[Field] = &[
    Text,
    Insert(ALL, &[0xff, 0xff, 0xff, 0xff, 0, 0]),
    NO_RETENTION,
    Rest,
];
/// OffsetCommit version 1 has a timestamp for each offset.
const COMMIT_1: &[Field] = &[
    Text,
    Fixed(4),
    Text,
    NO_RETENTION,
    Array(&[Text, Array(&[Fixed(12), Remove(ALL, &Fixed(8)), Text])]),
];
const WITHOUT_LAST_FLAG: &[Field] = &[Rest, Insert(0..1, &[0])];
/// Old CreateTopics responses lack error messages.
const CREATED: &[Field] = &[
    Remove(ALL, THROTTLE),
    Array(&[Text, Fixed(2), Remove(0..1, &Text)]),
];
/// Old DescribeConfigs responses lack synonyms, which are empty unless requested.
const CONFIGS: &[Field] = &[
    Fixed(4),
    Array(&[
        Fixed(2),
        Text,
        Fixed(1),
        Text,
        Array(&[Text, Text, Fixed(3), Remove(ALL, &Fixed(4))]),
    ]),
];
/// Old OffsetForLeaderEpoch requests lack the current epoch.
const EPOCHS: &[Field] = &[Array(&[
    Text,
    Array(&[Fixed(4), Insert(ALL, &[0xff; 4]), Fixed(4)]),
])];
const EPOCH_ENDS: &[Field] = &[
    Remove(ALL, THROTTLE),
    Array(&[Text, Array(&[Fixed(6), Remove(0..1, &Fixed(4)), Fixed(8)])]),
];
/// Old ACL requests lack the pattern type.
const ACL: &[Field] = &[Fixed(1), Text, Insert(ALL, &[3]), Text, Text, Fixed(2)];
const ACLS: &[Field] = &[Array(ACL)];

impl Translation {
    pub(super) fn of(key: ApiKey, version: i16) -> Option<Self> {
        let (version, request, response) = match (key, version) {
            (ApiKey::Produce, 0..3) => (3, SAME, PRODUCED),
            (ApiKey::Fetch, 0..3) => (4, FETCH, FETCHED),
            (ApiKey::Fetch, 3) => (4, FETCH_3, FETCHED),
            (ApiKey::ListOffsets, 0) => (1, LIST_OFFSETS, LISTED),
            (ApiKey::OffsetCommit, 0) => (2, COMMIT_0, SAME),
            (ApiKey::OffsetCommit, 1) => (2, COMMIT_1, SAME),
            (ApiKey::OffsetFetch | ApiKey::DescribeLogDirs, 0) => (1, SAME, SAME),
            (ApiKey::OffsetForLeaderEpoch, 0..2) => (2, EPOCHS, EPOCH_ENDS),
            (ApiKey::CreateTopics, 0..2) => (2, WITHOUT_LAST_FLAG, CREATED),
            (ApiKey::DeleteTopics, 0) => (1, SAME, WITHOUT_THROTTLE),
            (ApiKey::DescribeConfigs, 0) => (1, WITHOUT_LAST_FLAG, CONFIGS),
            (ApiKey::DescribeAcls, 0) => (1, ACL, SAME),
            (ApiKey::CreateAcls | ApiKey::DeleteAcls, 0) => (1, ACLS, SAME),
            _ => return None,
        };
        Some(Self {
            version,
            request,
            response,
        })
    }

    /// Appends a client's request body, translated for the library. `None` if it is malformed.
    pub(super) fn upgrade(&self, version: i16, body: &[u8], out: &mut Vec<u8>) -> Option<()> {
        translate_fields(self.request, version, &mut Reader(body), out)
    }

    /// Appends the library's response body, translated for the client.
    pub(super) fn downgrade(&self, version: i16, body: &[u8], out: &mut Vec<u8>) -> Option<()> {
        translate_fields(self.response, version, &mut Reader(body), out)
    }
}

fn translate_fields(
    fields: &[Field],
    version: i16,
    from: &mut Reader<'_>,
    out: &mut Vec<u8>,
) -> Option<()> {
    fields
        .iter()
        .try_for_each(|field| translate_field(field, version, from, out))
}

fn translate_field(
    field: &Field,
    version: i16,
    from: &mut Reader<'_>,
    out: &mut Vec<u8>,
) -> Option<()> {
    let mut ahead = Reader(from.0);
    match field {
        Fixed(length) => out.extend(from.take(*length)?),
        Text => out.extend(from.take(2 + ahead.i16()?.max(0) as usize)?),
        Blob => out.extend(from.take(4 + ahead.i32()?.max(0) as usize)?),
        Rest => out.extend(std::mem::take(&mut from.0)),
        Array(fields) => {
            out.extend(from.take(4)?);
            (0..ahead.i32()?).try_for_each(|_| translate_fields(fields, version, from, out))?;
        }
        Insert(versions, bytes) if versions.contains(&version) => out.extend(*bytes),
        Insert(..) => {}
        Remove(versions, field) => {
            let before = out.len();
            translate_field(field, version, from, out)?;
            if versions.contains(&version) {
                out.truncate(before);
            }
        }
    }
    Some(())
}
