//! Converts bodies in Confluent's wire format to JSON, for display.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_machine::command::PREFIX_RULE;
use quorate_machine::limits::PAGE_MAX;
use quorate_machine::reply::Refusal;
use quorate_schema::{InvalidSchema, Prefixed};
use quorate_terms::schemas::with_prefix;

use super::SchemaError;
use super::enforce::local_rule;
use super::registry::{Bundle, Registry, Result};
use crate::{Context, Service};

/// Bodies are left undecoded once the JSON of a response has this size.
const JSON_BYTES_MAX: usize = 8 << 20;
/// The bytes charged against `JSON_BYTES_MAX` for a body that fails to decode. A failure yields no
/// JSON, but may take as long as decoding a large body.
const FAILURE_BYTES: usize = 128 << 10;

impl Service {
    /// If the queue has a `schema_id`, prefixes the body with it, so that [`Self::decode_bodies`]
    /// can find the schema.
    ///
    /// # Errors
    /// See [`SchemaError`].
    pub fn with_queue_prefix(
        &self,
        context: &Context,
        queue: &str,
        body: Vec<u8>,
    ) -> Result<Vec<u8>> {
        let rule = local_rule(context.served()?, context.namespace(), queue)?;
        Ok(match rule.filter(|it| it.rule != PREFIX_RULE) {
            Some(rule) => with_prefix(rule.rule, &body),
            None => body,
        })
    }

    /// The JSON text of each body that starts with the id of a registered schema and fits it.
    ///
    /// # Errors
    /// See [`SchemaError`].
    pub async fn decode_bodies(
        &self,
        context: &Context,
        bodies: Vec<Bytes>,
    ) -> Result<Vec<Option<String>>> {
        Refusal::unless_at_most("bodies", bodies.len(), PAGE_MAX as usize, "")?;
        let mut registry = Registry::lock(self, context).await?;
        let mut texts = vec![None; bodies.len()];
        let mut by_id = BTreeMap::<u32, Vec<_>>::new();
        for (index, body) in bodies.into_iter().enumerate() {
            if let Ok(Prefixed { id, .. }) = Prefixed::of(&body) {
                by_id.entry(id).or_default().push((index, body));
            }
        }
        let mut bytes_left = JSON_BYTES_MAX;
        for (id, bodies) in by_id {
            let bundle = match registry.stored_bundle(id) {
                Err(SchemaError::UnknownId(_)) => continue,
                bundle => bundle?,
            };
            let decoded = registry.run_on_thread(move || decode_all(&bundle, bodies, bytes_left));
            let found;
            (found, bytes_left) = decoded.await??;
            for (index, text) in found {
                texts[index] = Some(text);
            }
        }
        Ok(texts)
    }
}

/// Decodes bodies to JSON until `bytes_left` is used up. Returns each text with its body's index,
/// and the remaining bytes.
fn decode_all(
    bundle: &Bundle,
    bodies: Vec<(usize, Bytes)>,
    mut bytes_left: usize,
) -> std::result::Result<(Vec<(usize, String)>, usize), InvalidSchema> {
    let schema = bundle.parse()?;
    let mut texts = Vec::new();
    for (index, body) in bodies {
        if bytes_left == 0 {
            break;
        }
        let value = Prefixed::of(&body).and_then(|body| schema.decode_prefixed(body));
        let text = value.ok().map(|value| value.to_string());
        bytes_left = bytes_left.saturating_sub(text.as_ref().map_or(FAILURE_BYTES, String::len));
        texts.extend(text.filter(|_| bytes_left > 0).map(|text| (index, text)));
    }
    Ok((texts, bytes_left))
}
