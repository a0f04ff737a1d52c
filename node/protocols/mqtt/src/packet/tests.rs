use std::assert_matches;

use super::*;
use crate::fault::Result;

fn read(bytes: &[u8], version: Version) -> Result<Packet> {
    let header = FixedHeader::parse(bytes)?.expect("the header is complete");
    assert_eq!(header.bytes + header.remaining, bytes.len());
    decode(
        header,
        Bytes::copy_from_slice(&bytes[header.bytes..]),
        version,
    )
}

#[test]
fn encoded_publish_is_decoded_unchanged() {
    let mut properties = Properties::default();
    properties.set_number(Property::MessageExpiry, 7);
    properties.set_bytes(Property::CorrelationData, b"\0\xFF");
    properties.add_user("a", b"1");
    properties.add_user("a", b"2");
    // These sizes need one to three bytes for the packet's length.
    for size in [0, 200, 20_000] {
        let payload = vec![9; size];
        let message = Outgoing {
            topic: "a/é",
            qos: 2,
            retain: true,
            is_duplicate: true,
            id: 258,
            properties: &properties,
            payload: &payload,
        };
        let mut out = Vec::new();
        assert!(Encoder::new(Version::V5).publish(&mut out, &message));
        let Ok(Packet::Publish(found)) = read(&out, Version::V5) else {
            panic!("it is a PUBLISH");
        };
        assert_eq!(
            (&*found.topic, found.qos, found.retain, found.id),
            ("a/é", 2, true, 258)
        );
        assert_eq!(
            (&found.properties, &found.payload[..]),
            (&properties, &payload[..])
        );

        let small = Encoder {
            packet_bytes_max: out.len() - 1,
            ..Encoder::new(Version::V5)
        };
        assert!(!small.publish(&mut Vec::new(), &message));
    }
}

#[test]
fn invalid_packet_gets_the_code_of_its_fault() {
    let cases: [(&[u8], Code); 10] = [
        (b"\x36\x06\0\x01a\0\x01\0", Code::MALFORMED_PACKET), // QoS 3
        (b"\x30\x04\0\x01\xFF\0", Code::MALFORMED_PACKET),    // not UTF-8
        (b"\x30\x04\0\x01\0\0", Code::MALFORMED_PACKET),      // NUL
        (b"\x30\x02\0\x09", Code::MALFORMED_PACKET),          // truncated
        (b"\x32\x06\0\x01a\0\0\0", Code::PROTOCOL_ERROR),     // packet id 0
        (b"\x30\x08\0\x01a\x04\x01\0\x01\0", Code::PROTOCOL_ERROR), // repeated property
        (b"\x82\x03\0\x01\0", Code::PROTOCOL_ERROR),          // no filter
        (b"\x80\x07\0\x01\0\0\x01a\0", Code::MALFORMED_PACKET), // reserved flags
        (b"\xC0\x01\0", Code::MALFORMED_PACKET),              // PINGREQ with a body
        (b"\x30\xFF\xFF\xFF\x7F", Code::PACKET_TOO_LARGE),
    ];
    for (bytes, code) in cases {
        assert_matches!(read(bytes, Version::V5), Err(fault) if fault.code == code, "{bytes:?}");
    }
}

#[test]
fn header_waits_for_its_whole_length() {
    assert_eq!(FixedHeader::parse(b"\x30\x80\x80"), Ok(None));
    assert_matches!(FixedHeader::parse(b"\x30\x80\x80\x80\x80"), Err(_));
}
