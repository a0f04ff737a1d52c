//! Fuzzes the decoding of AMQP frames, with their methods, properties and field tables.

#![no_main]

use bytes::BytesMut;
use quorate_amqp::limits::FRAME_BYTES_MAX;
use quorate_amqp::wire::frame::{Frame, decode};
use quorate_amqp::wire::properties::{Properties, Property};
use quorate_amqp::wire::table;

fn check_frames(stream: &[u8]) {
    let mut buffer = BytesMut::from(stream);
    while let Ok(Some((_, frame))) = decode(&mut buffer, FRAME_BYTES_MAX) {
        let Frame::Header(_, encoded) = frame else {
            continue;
        };
        let Some(properties) = Properties::parse(&encoded) else {
            continue;
        };
        assert_eq!(properties.encode(), encoded);
        if let Some(headers) = properties[Property::Headers].and_then(table::parse) {
            table::encode(&headers).expect("what was parsed can be encoded");
        }
    }
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let sized = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
    let frame = |kind, payload: &[u8]| [&[kind, 0, 1][..], &sized(payload), &[0xCE]].concat();
    let header = |properties: &[u8]| frame(2, &[&[0, 60][..], &[0; 10], properties].concat());
    // Most mutations would break a length field and be rejected early. So also wrap the input in
    // valid framing: as a method, as message properties and as a field table.
    check_frames(data);
    check_frames(&frame(1, data));
    check_frames(&header(data));
    check_frames(&header(&[&[0x20, 0][..], &sized(data)].concat()));
});
