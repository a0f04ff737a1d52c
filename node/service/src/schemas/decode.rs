//! Converts bodies in Confluent's wire format to JSON, for display.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_machine::limits::PAGE_MAX;
use quorate_machine::reply::Refusal;
use quorate_schema::{InvalidSchema, Prefixed};

use super::SchemaError;
use super::registry::{Bundle, Registry, Result};
use crate::{Context, Service};

/// Bodies are left undecoded once the JSON of a response has this size.
const JSON_BYTES_MAX: usize = 8 << 20;

impl Service {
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
            let decoded = registry.compute(move || decode_all(&bundle, bodies, bytes_left));
            for (index, text) in decoded.await?? {
                bytes_left -= text.len();
                texts[index] = Some(text);
            }
        }
        Ok(texts)
    }
}

fn decode_all(
    bundle: &Bundle,
    bodies: Vec<(usize, Bytes)>,
    mut bytes_left: usize,
) -> std::result::Result<Vec<(usize, String)>, InvalidSchema> {
    let schema = bundle.parse()?;
    let mut texts = Vec::new();
    for (index, body) in bodies {
        let Ok(value) = Prefixed::of(&body).and_then(|body| schema.decode_prefixed(body)) else {
            continue;
        };
        let text = value.to_string();
        let Some(left) = bytes_left.checked_sub(text.len()) else {
            break;
        };
        bytes_left = left;
        texts.push((index, text));
    }
    Ok(texts)
}
