//! Sends a keyed publish straight to its key's partition, so that partition 0 need not relay it.

use axum::extract::Request;
use axum::http::Method;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use quorate_net::http::port::Connection;
use quorate_service::Target;
use quorate_terms::partitions::bind;

use crate::extract::raw_message;
use crate::route::Node;

const PUBLISH_ROUTE: &str = "/v1/queues/{queue}/messages";

/// Marks a request that was sent to its message key's partition, although the caller named none.
#[derive(Clone, Copy)]
pub struct EnteredByKey;

/// If the request publishes a message with a key, returns the key's partition as the new target.
/// `None` if the request should go to `target` as usual.
pub fn of(node: &Node, route: &str, request: &Request, target: &Target) -> Option<Target> {
    let Target::Namespace(namespace) = target else {
        return None;
    };
    let headers = request.headers();
    let has_key = ["quorate-key", "quorate-key-base64"].map(|name| headers.contains_key(name));
    // A request with an `Idempotency-Key` stays at partition 0, so that a retry finds the record of
    // the first attempt there.
    if !has_key.contains(&true)
        || (route, request.method()) != (PUBLISH_ROUTE, &Method::POST)
        || headers.contains_key("idempotency-key")
        || namespace.contains('@')
    {
        return None;
    }
    let message = raw_message::read(headers, Bytes::new()).ok()?;
    if message.key.is_empty() || message.partition.is_some() {
        return None;
    }
    let queue = percent_decode_str(request.uri().path().split('/').nth(3)?).decode_utf8_lossy();
    let partition = node
        .service
        .partition_of_key(namespace, &queue, &message.key)?;
    let entry = Target::Namespace(bind(namespace, partition));
    // A request is forwarded at most once. A node that did not know the queue may already have
    // forwarded this one to partition 0. In that case, use the key's partition only if this node
    // leads it.
    let connection = request.extensions().get::<Connection>();
    let is_unreachable = connection.is_some_and(|it| it.is_forwarded)
        && node.is_follower(node.service.shard_for(&entry));
    (partition > 0 && !is_unreachable).then_some(entry)
}
