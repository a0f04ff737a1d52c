//! Builds raw HTTP/2 frames that client libraries would not send.

use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;

#[path = "../../../sim/src/drills/neighbours/frames.rs"]
mod encode;

pub use encode::*;

/// The PING frame type and its ACK flag.
pub const PING: u8 = 6;
pub const ACK: u8 = 1;

/// Connects and sends the HTTP/2 preface. Reads and writes time out after one second.
pub fn connect(address: &str) -> io::Result<TcpStream> {
    let mut connection = TcpStream::connect(address)?;
    connection.set_nodelay(true)?;
    connection.set_write_timeout(Some(Duration::from_secs(1)))?;
    connection.set_read_timeout(Some(Duration::from_secs(1)))?;
    connection.write_all(&[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat())?;
    Ok(connection)
}
