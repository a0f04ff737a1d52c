//! Removes forged AMQP `user-id` properties. AMQP consumers trust a message's `user-id` property,
//! whichever protocol published the message.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::Permission;
use quorate_machine::message::{Message, RecordFields};
use quorate_terms::routing::AMQP_PROPERTIES_HEADER;

use super::{Need, Principal, Subject};

/// The index of `user-id` among the 14 AMQP properties.
const USER_ID: usize = 11;

/// A [`Message`] that borrows its headers and skips the rest.
#[derive(prost::Message)]
struct Headers {
    #[prost(message, repeated, tag = "4")]
    all: Vec<Header>,
}

#[derive(prost::Message)]
struct Header {
    #[prost(bytes = "bytes", tag = "1")]
    name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

impl Principal {
    /// Removes the AMQP `user-id` property from each message where it names another user, unless
    /// the publisher is an administrator. Such messages are not rejected, because workers often
    /// copy the headers of a received message to a new one.
    pub(crate) fn remove_false_user_ids(&self, namespace: &str, messages: &mut [Bytes]) {
        let Self::User(user) = self else { return };
        if self
            .permit(namespace, Need::To(Permission::Admin, Subject::Some))
            .is_ok()
        {
            return;
        }
        let cleaned = |name: &[u8], value: &[u8]| {
            (name == AMQP_PROPERTIES_HEADER.as_bytes())
                .then(|| without_other_user(value, &user.name))?
        };
        for encoded in messages {
            let is_false = |one: &Header| cleaned(&one.name, &one.value).is_some();
            if Headers::decode(encoded.clone())
                .is_ok_and(|headers| headers.all.iter().any(is_false))
                && let Ok(mut message) = Message::decode(encoded.clone())
            {
                for one in &mut message.headers {
                    one.value = cleaned(one.name.as_bytes(), &one.value)
                        .unwrap_or_else(|| one.value.clone());
                }
                let record = RecordFields {
                    key: Bytes::new(),
                    ..RecordFields::of(encoded.clone())
                };
                *encoded = [message.encode_to_vec(), record.encode_to_vec()]
                    .concat()
                    .into();
            }
        }
    }
}

/// Removes `user-id` from encoded AMQP properties if it differs from `user`. Returns `None` if
/// nothing has to be removed.
fn without_other_user(properties: &[u8], user: &str) -> Option<Bytes> {
    let flags = u16::from_be_bytes(*properties.first_chunk()?);
    let has = |at: usize| flags & 0x8000 >> at != 0;
    let mut from = has(USER_ID).then_some(2)?;
    for at in (0..USER_ID).filter(|at| has(*at)) {
        let rest = properties.get(from..)?;
        from += match at {
            2 => 4 + u32::from_be_bytes(*rest.first_chunk()?) as usize,
            3 | 4 => 1,
            9 => 8,
            _ => 1 + usize::from(*rest.first()?),
        };
    }
    let end = from + 1 + usize::from(*properties.get(from)?);
    (properties.get(from + 1..end)? != user.as_bytes()).then(|| {
        let flags = (flags & !(0x8000 >> USER_ID)).to_be_bytes();
        [&flags[..], &properties[2..from], &properties[end..]]
            .concat()
            .into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amqp_user_id_property_is_stripped_only_if_it_names_another_user() {
        // AMQP properties: a content type, empty headers, a delivery mode, a timestamp, the user id
        // `root` and an application id.
        let given = b"\xb0\x58\x01t\0\0\0\0\x0212345678\x04root\x01a";
        let cleaned = b"\xb0\x48\x01t\0\0\0\0\x0212345678\x01a";
        assert_eq!(
            without_other_user(given, "shop").as_deref(),
            Some(&cleaned[..])
        );
        assert_eq!(
            (
                without_other_user(given, "root"),
                without_other_user(cleaned, "shop")
            ),
            (None, None)
        );
        assert_eq!(without_other_user(&given[..19], "shop"), None);
    }
}
