//! Encodes raw HTTP/2 frames, so that tests can send requests that no HTTP library would. The tests
//! in `tests/blackbox` also use this file.

/// The HTTP/2 connection preface. The client's `SETTINGS` frame comes right after it.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Frame types, from RFC 9113.
pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const SETTINGS: u8 = 4;
pub const CONTINUATION: u8 = 9;
/// The flag that ends a header block.
pub const END_HEADERS: u8 = 4;

/// Encodes one HTTP/2 frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut frame = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// Encodes the headers of a gRPC call, without indexing or Huffman coding (RFC 7541).
pub fn headers(path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let mut block = vec![0x83, 0x86]; // POST, http
    let all = [
        (":path", path),
        (":authority", "quorate"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    for (name, value) in all.iter().chain(more) {
        block.push(0);
        for text in [name, value] {
            encode_length(text.len(), &mut block);
            block.extend(text.as_bytes());
        }
    }
    block
}

/// Encodes a string's length as an HPACK integer with a 7-bit prefix.
fn encode_length(length: usize, block: &mut Vec<u8>) {
    let Some(mut rest) = length.checked_sub(127) else {
        return block.push(length as u8);
    };
    block.push(127);
    while rest >= 0x80 {
        block.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    block.push(rest as u8);
}
