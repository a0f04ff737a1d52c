//! Validates the content of a message.

use bytes::Bytes;
use prost::Message as _;

use quorate_terms::pattern;
use quorate_terms::routing::{PACKED_HEADERS, ROUTING_KEY_HEADER};
use quorate_terms::workflows::identifies_step;

use crate::limits::{
    BODY_BYTES_MAX, CONTENT_TYPE_BYTES_MAX, DELAY_MS_MAX, FORWARD_HEADERS, HEADER_BYTES_MAX,
    HEADERS_MAX, MESSAGE_ID_BYTES_MAX, MESSAGE_KEY_BYTES_MAX, OWN_HEADER_BYTES_MAX,
    PACKED_HEADER_BYTES_MAX, PRIORITY_MAX, ROUTING_KEYS_MAX, SCHEDULE_HEADERS, SUBJECT_BYTES_MAX,
    TTL_MS_MAX,
};
use crate::message::{Header, Message, attributes};
use crate::reply::Refusal;

/// Messages up to this size are decoded without counting their fields first, because they have too
/// few fields to be costly.
const UNCOUNTED_BYTES_MAX: usize = 4096;
/// The maximum number of fields in a message, besides the headers that count against `HEADERS_MAX`.
const FIELDS_MAX: usize =
    16 + FORWARD_HEADERS.len() + SCHEDULE_HEADERS.len() + PACKED_HEADERS.len() + ROUTING_KEYS_MAX;

/// Checks that a producer's encoded message can be decoded and is within the limits, and returns
/// its attributes. Called once, when a publish is admitted: the state machine trusts encoded
/// messages. `now_ms` returns replicated time, and is called only if needed.
///
/// # Errors
/// A refusal that names the field and its limit.
pub fn admit(encoded: &Bytes, now_ms: impl FnOnce() -> u64) -> Result<u32, Refusal> {
    Ok(attributes(&decode_checked(encoded, now_ms)?))
}

/// Validates a message that is not a workflow step, like [`admit`]. If the message has the headers
/// that identify a step, also returns a copy without them. With those headers, the message would
/// have the step's idempotency key, and a consumer would drop the real step as a duplicate.
///
/// # Errors
/// As for [`admit`]. Step headers are not an error, because handlers copy them from the steps that
/// they receive.
pub fn admit_plain(
    encoded: &Bytes,
    now_ms: impl FnOnce() -> u64,
) -> Result<(u32, Option<Bytes>), Refusal> {
    let mut message = decode_checked(encoded, now_ms)?;
    let count = message.headers.len();
    message
        .headers
        .retain(|header| !identifies_step(&header.name, &header.value));
    let replacement = (message.headers.len() < count).then(|| message.encode_to_vec().into());
    Ok((attributes(&message), replacement))
}

fn decode_checked(encoded: &Bytes, now_ms: impl FnOnce() -> u64) -> Result<Message, Refusal> {
    let unreadable = |e: prost::DecodeError| Refusal::Invalid {
        field: "messages",
        problem: format!("a message cannot be decoded: {e}").into(),
    };
    if encoded.len() > UNCOUNTED_BYTES_MAX {
        let fields = count_fields(encoded).map_err(unreadable)?;
        Refusal::unless_at_most(
            "headers",
            fields,
            HEADERS_MAX + FIELDS_MAX,
            "headers and other fields",
        )?;
    }
    let message = Message::decode(encoded.clone()).map_err(unreadable)?;
    check(&message)?;
    if message.deliver_at_ms != 0 {
        check_deliver_at(message.deliver_at_ms, now_ms())?;
    }
    Ok(message)
}

/// Checks that a delivery time is no further ahead than the longest delay.
pub(crate) fn check_deliver_at(deliver_at_ms: u64, now_ms: u64) -> Result<(), Refusal> {
    Refusal::unless_at_most(
        "deliver_at_ms",
        deliver_at_ms.saturating_sub(now_ms),
        DELAY_MS_MAX,
        "ms from now",
    )
}

/// Counts the fields of an encoded message without decoding it. Decoding first could exhaust
/// memory: an empty header takes two bytes encoded, but thirty times as much decoded.
fn count_fields(mut encoded: &[u8]) -> Result<usize, prost::DecodeError> {
    let mut fields = 0;
    while !encoded.is_empty() {
        let (tag, wire_type) = prost::encoding::decode_key(&mut encoded)?;
        prost::encoding::skip_field(
            wire_type,
            tag,
            &mut encoded,
            prost::encoding::DecodeContext::default(),
        )?;
        fields += 1;
    }
    Ok(fields)
}

/// Checks a message against the limits. The refusal names the field and its limit.
fn check(message: &Message) -> Result<(), Refusal> {
    Refusal::unless_at_most("id", message.id.len(), MESSAGE_ID_BYTES_MAX, "bytes")?;
    Refusal::unless_at_most("key", message.key.len(), MESSAGE_KEY_BYTES_MAX, "bytes")?;
    Refusal::unless_at_most("subject", message.subject.len(), SUBJECT_BYTES_MAX, "bytes")?;
    pattern::check_subject(&message.subject).map_err(|problem| Refusal::Invalid {
        field: "subject",
        problem: problem.into(),
    })?;
    Refusal::unless_at_most(
        "content_type",
        message.content_type.len(),
        CONTENT_TYPE_BYTES_MAX,
        "bytes",
    )?;
    check_headers(&message.headers)?;
    Refusal::unless_at_most("body", message.body.len(), BODY_BYTES_MAX, "bytes")?;
    Refusal::unless_at_most("delay_ms", message.delay_ms, DELAY_MS_MAX, "ms")?;
    Refusal::unless_at_most("ttl_ms", message.ttl_ms, TTL_MS_MAX, "ms")?;
    Refusal::unless_at_most("priority", message.priority, PRIORITY_MAX, "")?;
    if message.delay_ms != 0 && message.deliver_at_ms != 0 {
        let problem = "delay_ms and deliver_at_ms are mutually exclusive";
        return Err(Refusal::Invalid {
            field: "deliver_at_ms",
            problem: problem.into(),
        });
    }
    Ok(())
}

fn check_headers(headers: &[Header]) -> Result<(), Refusal> {
    let size = |header: &Header| header.name.len() + header.value.len();
    let mut count = headers.len();
    let mut bytes = headers.iter().map(size).sum::<usize>();
    if count > HEADERS_MAX || bytes > HEADER_BYTES_MAX {
        let own = FORWARD_HEADERS
            .iter()
            .chain(&SCHEDULE_HEADERS)
            .map(|name| (name, OWN_HEADER_BYTES_MAX));
        for (name, longest) in own.chain(
            PACKED_HEADERS
                .iter()
                .map(|name| (name, PACKED_HEADER_BYTES_MAX)),
        ) {
            let own = headers
                .iter()
                .find(|one| one.name == *name && one.value.len() <= longest);
            (count, bytes) = own.map_or((count, bytes), |own| (count - 1, bytes - size(own)));
        }
        count -= headers
            .iter()
            .filter(|one| one.name == ROUTING_KEY_HEADER)
            .take(ROUTING_KEYS_MAX)
            .count();
    }
    Refusal::unless_at_most("headers", count, HEADERS_MAX, "headers")?;
    Refusal::unless_at_most("headers", bytes, HEADER_BYTES_MAX, "bytes including names")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::PRIORITISED;
    use crate::reply::Problem;

    #[test]
    fn one_copy_of_each_system_header_is_exempt_from_limits() {
        let header = |name: &str| Header {
            name: name.into(),
            value: "v".into(),
        };
        let mut headers = vec![header("h"); HEADERS_MAX];
        headers.extend(
            FORWARD_HEADERS
                .into_iter()
                .chain(SCHEDULE_HEADERS)
                .map(header),
        );
        let body = Bytes::from(vec![0; UNCOUNTED_BYTES_MAX]);
        let mut message = Message {
            headers,
            body,
            ..Message::default()
        };
        assert_eq!(admit(&message.encode_to_vec().into(), || 0), Ok(0));
        message.headers.push(header(FORWARD_HEADERS[0]));
        assert!(admit(&message.encode_to_vec().into(), || 0).is_err());
    }

    #[test]
    fn header_count_is_checked_before_parsing() {
        let header = |at: usize| Header {
            name: format!("h{at}"),
            value: Bytes::new(),
        };
        let of = |headers: usize| {
            let headers = (0..headers).map(header).collect();
            let body = Bytes::from(vec![0; UNCOUNTED_BYTES_MAX]);
            let message = Message {
                headers,
                body,
                priority: 3,
                ..Message::default()
            };
            Bytes::from(message.encode_to_vec())
        };
        assert_eq!(admit(&of(HEADERS_MAX), || 0), Ok(PRIORITISED));
        let refused = |encoded: &Bytes| admit(encoded, || 0).expect_err("too many");
        let over = |refusal: Refusal| match refusal {
            Refusal::Invalid {
                problem: Problem::Over { found, limit, .. },
                ..
            } => (found, limit),
            other => panic!("{other:?}"),
        };
        let most = HEADERS_MAX as u64;
        assert_eq!(over(refused(&of(HEADERS_MAX + 1))), (most + 1, most));
        // Eight million empty headers take 16 MiB encoded, and would take half a GiB decoded.
        let many = Bytes::from([0x22, 0].repeat(8 << 20));
        assert_eq!(over(refused(&many)).0, 8 << 20);
        let torn = many.slice(..many.len() - 1);
        assert!(refused(&torn).to_string().contains("cannot be decoded"));
    }
}
