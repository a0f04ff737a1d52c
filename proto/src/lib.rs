//! Quorate's wire protocol: the code generated from the `.proto` files in `proto/`, and the gRPC
//! [`codec`].
//!
//! [`v1`] is the public API, stable within its version. [`peer::v1`] is used only between nodes.
// Generated code: the .proto files carry the documentation.
#![allow(missing_docs, clippy::too_many_lines)]

pub mod codec;
pub mod compressed;
mod erased;
pub mod unary;

/// The public API.
pub mod v1 {
    include!("../generated/quorate.v1.rs");

    macro_rules! renamed {
        ($($old:ident = $new:ident),*) => {
            $(#[deprecated = "the service `State` is now `Kv`"] pub type $old = $new;)*
        };
    }
    renamed!(
        StateEntry = KvEntry,
        GetStateRequest = GetKvRequest,
        GetStateResponse = GetKvResponse
    );
    renamed!(
        ListStateRequest = ListKvRequest,
        ListStateResponse = ListKvResponse
    );
    renamed!(
        AwaitStateRequest = AwaitKvRequest,
        AwaitStateResponse = AwaitKvResponse
    );
}

/// The internal protocol between nodes.
pub mod peer {
    /// The only version so far.
    pub mod v1 {
        include!("../generated/quorate.peer.v1.rs");
    }
}

/// The compiled descriptors of all services for clients, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("../generated/descriptors.bin");

/// The `domain` of every `google.rpc.ErrorInfo` that a Quorate server attaches to a status.
pub const ERROR_DOMAIN: &str = "quorate";

/// A request with this header gets `NOT_LEADER` from a follower, instead of being forwarded to the
/// leader.
pub const REDIRECT_HEADER: &str = "quorate-redirect";

/// The `host:port` of a leader that the client cannot reach. While that node leads, followers
/// forward the request despite [`REDIRECT_HEADER`].
pub const UNREACHABLE_HEADER: &str = "quorate-unreachable";

/// The header with the id of the shard that a request is for. A request without it goes to shard 0,
/// and gets `CLIENT_TOO_OLD` if its namespace is in another shard. A request with a wrong id gets
/// `WRONG_SHARD`, with the right id in the detail `shard`.
pub const SHARD_HEADER: &str = "quorate-shard";

/// The header that limits when a removal may take effect: `TERM:MILLISECONDS`, by the leader's
/// clock. A leader in another term, or with a later time, does nothing and returns `ABORTED` with
/// [`CLOCK_HEADER`].
pub const EXPIRES_HEADER: &str = "quorate-expires";

/// The leader's term and time, in the format of [`EXPIRES_HEADER`].
pub const CLOCK_HEADER: &str = "quorate-clock";

/// Parses the value of [`EXPIRES_HEADER`] or [`CLOCK_HEADER`] into a term and a time.
pub fn parse_clock(value: &[u8]) -> Option<(u64, u64)> {
    let (term, time_ms) = str::from_utf8(value).ok()?.split_once(':')?;
    Some((term.parse().ok()?, time_ms.parse().ok()?))
}
