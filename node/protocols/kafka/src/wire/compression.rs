//! Decompresses the records of a batch, up to a limit.

use std::borrow::Cow;
use std::io::{self, Read};

use kafka_protocol::ResponseError as Code;

use super::reader::Reader;
use crate::fault::Fault;

/// Java's snappy framing starts with this magic, followed by two version numbers.
const XERIAL: &[u8] = b"\x82SNAPPY\0";
const GZIP_STEP_BYTES: usize = 32 << 10;
/// How many bytes of gzip input are allowed in addition to twice the size of the output.
const GZIP_PADDING_BYTES: usize = 256 << 10;

pub(super) fn decompress(
    codec: u16,
    bytes: &[u8],
    bytes_max: usize,
) -> Result<Cow<'_, [u8]>, Fault> {
    let mut out = Vec::new();
    let mut read = |from: &mut dyn Read| from.take(bytes_max as u64 + 1).read_to_end(&mut out);
    let length = match codec {
        0 => Ok(bytes.len()),
        1 => decompress_gzip(bytes, bytes_max, &mut out),
        2 => decompress_snappy(bytes, bytes_max, &mut out),
        3 => read(&mut lz4_flex::frame::FrameDecoder::new(bytes)),
        4 => zstd::Decoder::with_buffer(bytes).and_then(|mut decoder| read(&mut decoder)),
        _ => return Err(Code::UnsupportedCompressionType.into()),
    };
    match length {
        Err(error) => Err(Fault::new(
            Code::InvalidRecord,
            format!("the batch cannot be decompressed: {error}"),
        )),
        Ok(length) if length > bytes_max => Err(Fault::new(
            Code::MessageTooLarge,
            format!("the records exceed {bytes_max} bytes when decompressed"),
        )),
        Ok(_) => Ok(if codec == 0 { bytes.into() } else { out.into() }),
    }
}

/// Decompresses gzip into `out`, and returns the length as [`decompress_snappy`] does. Empty gzip
/// blocks cost time but produce no output. A stream whose input is far larger than its output is
/// therefore treated as truncated.
fn decompress_gzip(bytes: &[u8], bytes_max: usize, out: &mut Vec<u8>) -> io::Result<usize> {
    let mut decoder = flate2::bufread::MultiGzDecoder::new(bytes.take(GZIP_PADDING_BYTES as u64));
    while out.len() <= bytes_max {
        let consumed = bytes.len() - decoder.get_ref().get_ref().len();
        let allowed = 2 * (out.len() + GZIP_STEP_BYTES) + GZIP_PADDING_BYTES;
        decoder
            .get_mut()
            .set_limit(allowed.saturating_sub(consumed) as u64);
        if (&mut decoder)
            .take(GZIP_STEP_BYTES as u64)
            .read_to_end(out)?
            == 0
        {
            break;
        }
    }
    Ok(out.len())
}

/// Decompresses snappy into `out`. Returns the decompressed length, or stops early with a length
/// above `bytes_max`.
fn decompress_snappy(bytes: &[u8], bytes_max: usize, out: &mut Vec<u8>) -> io::Result<usize> {
    let framed = bytes.strip_prefix(XERIAL).and_then(|rest| rest.get(8..));
    let mut rest = Reader(framed.unwrap_or(bytes));
    while !rest.0.is_empty() {
        let length = if framed.is_some() {
            rest.i32().map(|it| it as usize)
        } else {
            Some(rest.0.len())
        };
        let block = length
            .and_then(|length| rest.take(length))
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        let at = out.len();
        let more = snap::raw::decompress_len(block)?;
        if at + more > bytes_max {
            return Ok(at + more);
        }
        out.resize(at + more, 0);
        snap::raw::Decoder::new().decompress(block, &mut out[at..])?;
    }
    Ok(out.len())
}
