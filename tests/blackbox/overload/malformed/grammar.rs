//! Generates requests with real fields but abnormal values, from `proto/descriptors.txt`.

use std::collections::BTreeMap;
use std::fs;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;

use crate::harness::root;

/// The maximum nesting of generated messages. It exceeds the decoder's limit of 100.
const DEPTH_MAX: u32 = 120;
/// Valid and invalid names for generated requests. They exclude the names of the administrator and
/// of the healthy client's queue.
const TEXTS: &[&str] = &[
    "", "a", "a", "b", "b", "orders", "a/b", "..", "-", "A", "ä", "\u{0}", "a\nb", "%s", "default",
    "*", "a*",
];
const NUMBERS: &[u64] = &[
    0,
    1,
    2,
    3,
    5,
    255,
    1 << 16,
    1 << 31,
    1 << 32,
    1 << 53,
    1 << 63,
    u64::MAX - 1,
    u64::MAX,
];

/// An RPC that a node serves.
pub struct Call {
    /// Its HTTP path.
    pub path: String,
    /// Whether it takes a stream of requests.
    pub is_stream: bool,
    request: String,
}

struct Field {
    number: u64,
    is_repeated: bool,
    kind: String,
}

/// The RPCs, messages and enums of the wire protocol.
pub struct Grammar {
    calls: Vec<Call>,
    messages: BTreeMap<String, Vec<Field>>,
    enums: Vec<String>,
}

impl Grammar {
    /// Parses `proto/descriptors.txt`.
    pub fn read() -> Grammar {
        let text =
            fs::read_to_string(root().join("proto/descriptors.txt")).expect("the wire as text");
        let mut grammar = Grammar {
            calls: Vec::new(),
            messages: BTreeMap::new(),
            enums: Vec::new(),
        };
        for line in text.lines() {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["call", path, .., "->", "stream", _] | ["call", path, .., "->", _] => {
                    let (_, takes) = line.split_once(path).expect("it is in there");
                    let takes = takes.split("->").next().expect("what it takes").trim();
                    let request = takes
                        .trim_start_matches("stream ")
                        .trim_start_matches('.')
                        .to_owned();
                    let is_stream = takes.starts_with("stream ");
                    grammar.calls.push(Call {
                        path: format!("/{path}"),
                        is_stream,
                        request,
                    });
                }
                ["field", message, number, _, .., kind] => {
                    let number = number.parse().expect("the number of a field");
                    let is_repeated = line.contains(" repeated ");
                    let kind = kind.trim_start_matches('.').to_owned();
                    grammar
                        .messages
                        .entry(message.into())
                        .or_default()
                        .push(Field {
                            number,
                            is_repeated,
                            kind,
                        });
                }
                ["value", name, ..] => grammar.enums.push(name.to_owned()),
                ["reserved", ..] => {}
                _ => panic!("a line of another kind: {line}"),
            }
        }
        grammar
    }

    /// The RPCs of the services whose names start with `package`.
    pub fn calls(&self, package: &str) -> Vec<&Call> {
        self.calls
            .iter()
            .filter(|call| call.path.starts_with(&format!("/{package}")))
            .collect()
    }

    /// Generates a request body of one gRPC frame, or several for a stream. Some frame headers are
    /// deliberately wrong.
    pub fn generate_body(&self, call: &Call, random: &mut SmallRng) -> Vec<u8> {
        let mut body = Vec::new();
        for _ in 0..if call.is_stream {
            random.random_range(1..5)
        } else {
            1
        } {
            let mut message = self.generate_message(&call.request, 0, random);
            if random.random_ratio(1, 3) {
                corrupt(&mut message, random);
            }
            let is_compressed = random.random_ratio(1, 50);
            let length = if random.random_ratio(1, 50) {
                random.random()
            } else {
                message.len() as u32
            };
            body.push(u8::from(is_compressed));
            body.extend(length.to_be_bytes());
            body.extend(message);
        }
        body
    }

    fn generate_message(&self, name: &str, depth: u32, random: &mut SmallRng) -> Vec<u8> {
        let mut message = Vec::new();
        let fields = self.messages.get(name).map_or(&[][..], Vec::as_slice);
        for field in fields {
            let times = if field.is_repeated {
                random.random_range(0..4)
            } else {
                1
            };
            // Fields get rarer with depth, so that the recursion ends.
            for _ in 0..times {
                if random.random_ratio(3, 4 + depth) {
                    self.write_random_field(field, depth, random, &mut message);
                }
            }
        }
        message
    }

    fn write_random_field(
        &self,
        field: &Field,
        depth: u32,
        random: &mut SmallRng,
        to: &mut Vec<u8>,
    ) {
        let is_other_kind = random.random_ratio(1, 100);
        let is_number = matches!(&*field.kind, "uint64" | "uint32" | "bool")
            || self.enums.contains(&field.kind);
        if is_number != is_other_kind {
            write_varint(field.number << 3, to);
            let value = if random.random() {
                *one_of(NUMBERS, random)
            } else {
                random.random_range(0..40)
            };
            return write_varint(value, to);
        }
        let value = match &*field.kind {
            "string" if random.random_ratio(1, 100) => vec![b'x'; random.random_range(0..5000)],
            "string" => one_of(TEXTS, random).as_bytes().to_vec(),
            kind if self.messages.contains_key(kind) && random.random_ratio(1, 2000) => {
                self.deeply_nested_field(field, random)
            }
            kind if self.messages.contains_key(kind) => {
                self.generate_message(kind, depth + 1, random)
            }
            _ => (0..*one_of(&[0, 1, 8, 16, 32, 200], random))
                .map(|_| random.random())
                .collect(),
        };
        write_varint(field.number << 3 | 2, to);
        write_varint(value.len() as u64, to);
        to.extend(value);
    }

    /// Nests a field inside itself `DEPTH_MAX` times.
    fn deeply_nested_field(&self, field: &Field, random: &mut SmallRng) -> Vec<u8> {
        let mut value = self.generate_message(&field.kind, DEPTH_MAX, random);
        for _ in 0..DEPTH_MAX {
            let mut outer = Vec::new();
            write_varint(field.number << 3 | 2, &mut outer);
            write_varint(value.len() as u64, &mut outer);
            outer.extend(value);
            value = outer;
        }
        value
    }
}

/// Changes, removes or repeats a few bytes.
pub fn corrupt(bytes: &mut Vec<u8>, random: &mut SmallRng) {
    for _ in 0..random.random_range(1..4) {
        if bytes.is_empty() {
            return bytes.push(random.random());
        }
        let at = random.random_range(0..bytes.len());
        match random.random_range(0..4) {
            0 => bytes[at] = random.random(),
            1 => bytes[at] ^= 1 << random.random_range(0..8),
            2 => bytes.truncate(at),
            _ => bytes.extend_from_within(at..(at + 16).min(bytes.len())),
        }
    }
}

/// Picks a random element.
pub fn one_of<'a, T>(of: &'a [T], random: &mut SmallRng) -> &'a T {
    of.choose(random).expect("there is one")
}

fn write_varint(mut value: u64, to: &mut Vec<u8>) {
    while value >= 0x80 {
        to.push(value as u8 | 0x80);
        value >>= 7;
    }
    to.push(value as u8);
}
