//! Turns a connection to the leader's peer port into a client connection.
//!
//! The follower sends the following, big-endian, and the leader confirms with the byte 1. HTTP/2
//! follows. The receiving node closes the connection if it does not support forwarding, or is not
//! the addressed member.
//!
//! ```text
//! 0 "FWD1" | 4 cluster id | 20 the leader's node id, u64 | 28 length, u16 | 30 the certificate's user
//! ```
//!
//! A connection for the HTTP API begins with "FWH1" instead.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use quorate_raft::transport::BoxedIo;
use quorate_service::Service;
use quorate_service::leader::MemberId;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::Protocol;
use crate::listen::slots::Slots;
use crate::listen::{Guarded, HTTP2_PREFACE_BYTES};

/// The first bytes of a forwarding handshake, for each [`Protocol`]. The first byte tells them
/// apart from a Raft connection, which begins with the HTTP/2 preface.
const MAGIC: [[u8; 4]; 2] = [*b"FWD1", *b"FWH1"];
const CONFIRMED: u8 = 1;
const TIMEOUT: Duration = Duration::from_secs(5);

/// Performs the follower's side of the handshake. `user` is the user named by the client's
/// certificate.
pub(super) async fn request_forwarding(
    io: &mut BoxedIo,
    protocol: Protocol,
    leader: MemberId,
    user: Option<&str>,
) -> io::Result<()> {
    let user = user.unwrap_or_default().as_bytes();
    let length = u16::try_from(user.len()).map_err(io::Error::other)?;
    let parts = [
        &MAGIC[protocol as usize][..],
        &leader.cluster_id,
        &leader.node_id.to_be_bytes(),
        &length.to_be_bytes(),
        user,
    ];
    io.write_all(&parts.concat()).await?;
    io.flush().await?;
    match io.read_u8().await? {
        CONFIRMED => Ok(()),
        _ => Err(io::Error::other(
            "its release does not accept forwarded requests",
        )),
    }
}

/// Splits the peer port's connections into a stream of Raft connections, and a stream of forwarded
/// connections for each [`Protocol`]. A forwarded connection takes a slot from `clients`. The
/// forwarded streams advance only while the Raft stream is polled.
pub fn split(
    incoming: impl Stream<Item = Guarded>,
    service: Service,
    clients: Slots,
) -> (impl Stream<Item = Guarded>, [ReceiverStream<Guarded>; 2]) {
    let (to_grpc, grpc) = mpsc::channel(1);
    let (to_http, http) = mpsc::channel(1);
    let to_clients = [to_grpc, to_http];
    let classify = move |mut io: Guarded| {
        let me = service.member_id();
        let clients = clients.clone();
        let to_clients = to_clients.clone();
        async move {
            if io.peek().await.ok()? != MAGIC[0][0] {
                return Some(io);
            }
            match tokio::time::timeout(TIMEOUT, accept(io, me, &clients))
                .await
                .ok()?
            {
                Ok((protocol, io)) => drop(to_clients[protocol].send(io).await),
                Err(error) => tracing::debug!("rejected a forwarded connection: {error}"),
            }
            None
        }
    };
    // Do not limit the concurrent handshakes here, because connection slots already limit them.
    // Connections that send nothing could use up a lower limit. The port would then stop accepting,
    // and only a newly accepted connection can evict them.
    let raft_connections = incoming
        .map(classify)
        .buffer_unordered(usize::MAX)
        .filter_map(std::future::ready);
    (raft_connections, [grpc, http].map(ReceiverStream::new))
}

async fn accept(
    mut io: Guarded,
    me: Option<MemberId>,
    clients: &Slots,
) -> io::Result<(usize, Guarded)> {
    let (protocol, leader, user) = read_handshake(&mut io).await?;
    if Some(leader) != me {
        return Err(io::Error::other("it is meant for another node or cluster"));
    }
    // Trust a forwarded user name only over TLS, because only TLS proves that the sender is a
    // member. Without TLS, clients have no certificates, so there is no name to forward.
    if user.is_some() && !io.is_encrypted() {
        return Err(io::Error::other(
            "it names a user, but the peer port has no TLS",
        ));
    }
    let slot = clients
        .take()
        .ok_or_else(|| io::Error::other("connection limit reached"))?;
    let mut io = io.into_forwarded(slot, user, HTTP2_PREFACE_BYTES);
    io.write_all(&[CONFIRMED]).await?;
    io.flush().await?;
    Ok((protocol, io))
}

async fn read_handshake(
    io: &mut (impl AsyncRead + Unpin),
) -> io::Result<(usize, MemberId, Option<Arc<str>>)> {
    let mut magic = [0; 4];
    let mut cluster_id = [0; 16];
    io.read_exact(&mut magic).await?;
    let protocol = MAGIC.iter().position(|known| *known == magic);
    let protocol = protocol.ok_or_else(|| io::Error::other("unknown protocol"))?;
    io.read_exact(&mut cluster_id).await?;
    let node_id = io.read_u64().await?;
    let mut user = vec![0; io.read_u16().await?.into()];
    io.read_exact(&mut user).await?;
    let user = String::from_utf8(user).map_err(io::Error::other)?;
    Ok((
        protocol,
        MemberId {
            cluster_id,
            node_id,
        },
        (!user.is_empty()).then(|| user.into()),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: MemberId = MemberId {
        cluster_id: [7; 16],
        node_id: 2,
    };

    /// Runs both sides of a handshake, and returns whether it succeeded.
    async fn is_accepted(leader: MemberId, user: Option<&str>, clients: &Slots) -> bool {
        let (follower, server) = tokio::io::duplex(64);
        let slot = Slots::new("peers", 1).take().expect("a slot");
        let server = Guarded::new(Box::new(server), slot, HTTP2_PREFACE_BYTES);
        let mut follower: BoxedIo = Box::new(follower);
        let (asked, accepted) = tokio::join!(
            request_forwarding(&mut follower, Protocol::Http, leader, user),
            accept(server, Some(ME), clients)
        );
        assert_eq!(asked.is_ok(), accepted.is_ok());
        asked.is_ok()
    }

    #[tokio::test]
    async fn only_the_addressed_member_accepts_a_forwarded_connection() {
        let clients = Slots::new("clients", 1);
        assert!(is_accepted(ME, None, &clients).await);
        assert!(!is_accepted(MemberId { node_id: 3, ..ME }, None, &clients).await);
        assert!(
            !is_accepted(
                MemberId {
                    cluster_id: [8; 16],
                    ..ME
                },
                None,
                &clients
            )
            .await
        );
    }

    #[tokio::test]
    async fn forwarded_identity_is_not_trusted_without_tls() {
        assert!(!is_accepted(ME, Some("ada"), &Slots::new("clients", 1)).await);
    }

    #[tokio::test]
    async fn forwarded_connection_counts_towards_the_client_limit() {
        let clients = Slots::new("clients", 1);
        let _in_use = clients.take().expect("a slot").begin_call();
        assert!(!is_accepted(ME, None, &clients).await);
    }
}
