//! Generates JSON orders as message bodies. They compress about as well as real ones.

use std::fmt::Write as _;

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::payload::{BYTES_MIN, Noise, POOL_BYTES, Payload};

const OPENING: &[u8] = br#"{"origin":""#;
const HEAD_BYTES: usize = OPENING.len() + 2 * BYTES_MIN;
/// The JSON text between an order's first field, `origin`, and the next field.
const SEPARATOR: &str = r#"","#;
const NOTE: (&str, &str) = (r#""note":""#, r#""}"#);

/// Minimum size of a JSON body.
pub const ORDER_BYTES_MIN: usize = HEAD_BYTES + SEPARATOR.len() + NOTE.0.len() + NOTE.1.len();

const NAMES: &str =
    "Anna Bert Chiara Dmitri Elif Farid Greta Hiro Ines Jonas Kofi Lucia Mei Noor Oskar Priya";
const PLACES: &str =
    "Lyon Osaka Porto Leeds Austin Graz Pune Turku Cork Quito Perth Bergen Lagos Gdansk Bern Reno";
const GOODS: &str =
    "lamp kettle novel cable jacket mug helmet blanket charger notebook pan tent drill vase";
const KINDS: &str = "small large blue red steel cotton wooden wireless used deluxe";
const WORDS: &str =
    "please leave the parcel at door with a neighbour call before noon gift wrap it fragile thanks";

/// Bodies of one size: valid JSON, with the [`Payload`] in hexadecimal as the first field.
pub struct Orders {
    /// The bodies without their headers, concatenated. Generated in advance to keep the generator
    /// cheap.
    tails: Vec<u8>,
    tail_bytes: usize,
}

impl Orders {
    /// Bodies of `size` bytes, or [`ORDER_BYTES_MIN`] if that is larger.
    pub fn new(size: usize) -> Self {
        let tail_bytes = size.max(ORDER_BYTES_MIN) - HEAD_BYTES;
        let mut noise = Noise::default();
        let tails =
            (0..POOL_BYTES.div_ceil(tail_bytes)).map(|_| random_tail(tail_bytes, &mut noise));
        Self {
            tails: String::from_iter(tails).into_bytes(),
            tail_bytes,
        }
    }

    /// The body for a payload.
    pub fn encode(&self, payload: Payload) -> Bytes {
        let mut body = BytesMut::with_capacity(HEAD_BYTES + self.tail_bytes);
        body.put_slice(OPENING);
        for byte in payload.encode_header() {
            body.put_slice(
                &[byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]),
            );
        }
        let nth = payload.pool_index(self.tails.len() / self.tail_bytes);
        body.put_slice(&self.tails[nth * self.tail_bytes..][..self.tail_bytes]);
        body.freeze()
    }
}

/// The binary header of a JSON body; `None` for any other body.
pub(crate) fn parse_header(body: &[u8]) -> Option<[u8; BYTES_MIN]> {
    let digits = body.strip_prefix(OPENING)?.get(..2 * BYTES_MIN)?;
    let mut header = [0; BYTES_MIN];
    for (byte, pair) in header.iter_mut().zip(digits.chunks(2)) {
        *byte = u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok()?;
    }
    Some(header)
}

/// Generates the rest of a JSON order: as many fields and items as fit in `length` bytes, and a
/// note that pads it to that length.
fn random_tail(length: usize, noise: &mut Noise) -> String {
    let mut text = String::from(SEPARATOR);
    let capacity = length - NOTE.0.len() - NOTE.1.len();
    for field in random_fields(noise) {
        if text.len() + field.len() <= capacity {
            text.push_str(&field);
        }
    }
    let mut items = String::from(r#""items":["#);
    loop {
        let item = random_item(noise);
        if text.len() + items.len() + item.len() + "],".len() > capacity {
            break;
        }
        items.push_str(&item);
    }
    if let Some(items) = items.strip_suffix(',') {
        let _ = write!(text, "{items}],");
    }
    text.push_str(NOTE.0);
    while text.len() < length {
        let _ = write!(text, "{} ", noise.pick_word(WORDS));
    }
    text.truncate(length - NOTE.1.len());
    text + NOTE.1
}

fn random_fields(noise: &mut Noise) -> [String; 6] {
    let name = noise.pick_word(NAMES);
    let number = noise.random_below(1_000_000);
    let [month, day, hour, minute, second] =
        [12, 28, 23, 59, 59].map(|end| 1 + noise.random_below(end));
    [
        format!(r#""id":"{:016x}","#, noise.next()),
        format!(
            r#""status":"{}","#,
            noise.pick_word("placed paid packed shipped returned")
        ),
        format!(r#""created_at":"2026-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z","#),
        format!(
            r#""customer":{{"id":{number},"name":"{name}","email":"{name}{number}@example.com"}},"#
        ),
        format!(
            r#""address":{{"street":"{} {} Street","city":"{}","postcode":"{:05}"}},"#,
            1 + noise.random_below(300),
            noise.pick_word(PLACES),
            noise.pick_word(PLACES),
            noise.random_below(100_000)
        ),
        format!(
            r#""payment":{{"method":"{}","currency":"{}"}},"#,
            noise.pick_word("card invoice transfer voucher"),
            noise.pick_word("EUR USD GBP JPY")
        ),
    ]
}

fn random_item(noise: &mut Noise) -> String {
    format!(
        r#"{{"sku":"SKU-{:05}","title":"{} {}","quantity":{},"unit_price":{}.{:02}}},"#,
        noise.random_below(20_000),
        noise.pick_word(KINDS),
        noise.pick_word(GOODS),
        1 + noise.random_below(5),
        noise.random_below(200),
        noise.random_below(100)
    )
}

impl Noise {
    fn random_below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    fn pick_word(&mut self, words: &'static str) -> &'static str {
        let nth = self.random_below(words.split(' ').count() as u64);
        words.split(' ').nth(nth as usize).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::*;

    #[test]
    fn generated_orders_are_unique_json_documents_of_the_requested_size() {
        for size in [ORDER_BYTES_MIN + 30, 1024] {
            let orders = Orders::new(size);
            let mut ids = BTreeSet::new();
            for seq in 0..200 {
                let payload = Payload {
                    producer: 3,
                    seq,
                    sent: Duration::from_nanos(123_456_789),
                };
                let body = orders.encode(payload);
                assert_eq!((body.len(), Payload::decode(&body)), (size, Some(payload)));
                let order: serde_json::Value = serde_json::from_slice(&body).expect("it is JSON");
                assert!(ids.insert(order["id"].to_string()));
                assert_eq!(order["items"].is_array(), size == 1024);
            }
        }
    }

    #[test]
    fn generated_order_is_valid_json_at_every_small_size() {
        for length in ORDER_BYTES_MIN - HEAD_BYTES..600 {
            let text = format!(
                r#"{{"origin":"{}"#,
                random_tail(length, &mut Noise::default())
            );
            assert_eq!(text.len(), OPENING.len() + length);
            serde_json::from_str::<serde_json::Value>(&text).expect("it is JSON");
        }
    }
}
