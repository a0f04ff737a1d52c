//! Converts Avro and Protobuf bodies to JSON, for display.

use bytes::Bytes;
use quorate_client::{Client, Error};
use quorate_terms::schemas::with_prefix;
use serde::de::IgnoredAny;

use crate::output::warn;
use crate::partition::{LOOKUP_MAX, Part};

pub(super) struct Decoder<'a> {
    client: Client,
    queue: &'a str,
    /// The queue's `schema_id`, cached after the first lookup. 0 means that the queue has no
    /// schema.
    schema_id: Option<u32>,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(part: &Part, queue: &'a str) -> Self {
        Self {
            client: part.client.with_timeout(LOOKUP_MAX),
            queue,
            schema_id: None,
        }
    }

    /// Converts each body that has a registered schema to JSON text. Never fails, so that messages
    /// are shown even if the registry is unavailable.
    pub(super) async fn decode(&mut self, mut bodies: Vec<Bytes>) -> Vec<Option<String>> {
        let is_json = |body: &Bytes| serde_json::from_slice::<IgnoredAny>(body).is_ok();
        if self.schema_id.is_none() && !bodies.iter().all(is_json) {
            let found = self.client.queues().details(self.queue).await.ok();
            self.schema_id = Some(found.and_then(|it| it.spec.schema_id).unwrap_or(0) as u32);
        }
        if let Some(id @ 1..) = self.schema_id {
            for body in &mut bodies {
                *body = with_prefix(id, body).into();
            }
        }
        let decoded = self.client.schemas().decode(&bodies).await;
        decoded.unwrap_or_else(|error| {
            // An older node has no registry.
            if !matches!(error, Error::Protocol(_)) {
                warn(&format!("failed to decode the bodies: {error}"));
            }
            vec![None; bodies.len()]
        })
    }
}
