//! Determines when a connection reached this host. If the process was frozen, that can be long
//! before the connection is accepted.

use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::Instant;

/// When an accepted connection arrived.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// When the TCP handshake ended. Linux counts this in clock ticks of up to 10 ms.
    pub established_at: Instant,
    /// How long the connection waited in the listen backlog.
    pub backlog_wait: Duration,
}

impl Arrival {
    /// A connection that has not waited.
    pub(super) fn now() -> Self {
        Self {
            established_at: Instant::now(),
            backlog_wait: Duration::ZERO,
        }
    }

    /// The arrival of a connection that was just accepted.
    pub(super) fn of(stream: &TcpStream) -> Self {
        let backlog_wait = time_since_last_send(stream).unwrap_or_default();
        let now = Instant::now();
        Self {
            established_at: now.checked_sub(backlog_wait).unwrap_or(now),
            backlog_wait,
        }
    }
}

/// The time since data was last sent on `stream`. If nothing was sent yet, Linux reports the time
/// since the TCP handshake.
#[cfg(target_os = "linux")]
fn time_since_last_send(stream: &TcpStream) -> Option<Duration> {
    use nix::sys::socket::getsockopt;
    use nix::{getsockopt_impl, libc, sockopt_impl};

    // The start of `tcp_info`, up to `tcpi_last_data_sent`. The whole struct differs between kernel
    // versions, and `nix` panics if the kernel returns fewer bytes than it asked for.
    type Prefix = [u32; 12];
    sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, Prefix);
    let [.., last_data_sent_ms] = getsockopt(stream, TcpInfo).ok()?;
    Some(Duration::from_millis(last_data_sent_ms.into()))
}

#[cfg(not(target_os = "linux"))]
fn time_since_last_send(_: &TcpStream) -> Option<Duration> {
    None
}
