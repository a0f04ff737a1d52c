//! A message whose frames are still arriving, and its memory.

use amq_protocol::protocol::basic;
use bytes::Bytes;
use quorate_budget::upload::{Interleaving, Size, Upload, UploadError};
use quorate_gateway::Memory;

use crate::limits::REQUEST_OVERHEAD_BYTES;
use crate::message::Published;

/// A partly received message. Its bytes are copied, so that they do not pin the read buffer.
pub(super) struct Partial {
    method: basic::Publish,
    /// The encoded properties, until they are moved to `upload`.
    properties: Bytes,
    /// The latest body frame, until it is moved to `upload`.
    part: Bytes,
    /// Accumulates the properties and the body. `None` for a message with a single body frame.
    upload: Option<Box<Upload>>,
    property_bytes: usize,
    /// The announced size of the body.
    body_bytes: usize,
    missing_bytes: usize,
}

impl Partial {
    pub(super) fn new(method: basic::Publish, properties: &[u8], body_bytes: usize) -> Self {
        Self {
            method,
            properties: Bytes::copy_from_slice(properties),
            part: Bytes::new(),
            upload: None,
            property_bytes: properties.len(),
            body_bytes,
            missing_bytes: body_bytes,
        }
    }

    /// The total size of the message's properties and body, including what has not arrived yet.
    pub(super) fn announced_bytes(&self) -> usize {
        self.property_bytes + self.body_bytes
    }

    pub(super) fn upload(&mut self) -> Option<&mut Upload> {
        self.upload.as_deref_mut()
    }

    pub(super) fn fits(&self, part: &[u8]) -> bool {
        part.len() <= self.missing_bytes
    }

    /// Accepts a body frame. Only one frame is held, so call [`Self::store`] before pushing
    /// another.
    pub(super) fn push(&mut self, part: Bytes) {
        self.missing_bytes -= part.len();
        self.part = part;
    }

    /// Stores what has arrived, and returns the message if it is complete. The caller passes
    /// `others` if the connection has other partly received messages.
    pub(super) async fn store(
        &mut self,
        memory: &Memory,
        others: Option<&mut Interleaving>,
    ) -> Result<Option<Published>, UploadError> {
        let is_complete = self.missing_bytes == 0;
        // An incomplete message is charged to the upload budget, with one exception: the
        // connection's only incomplete message is not charged until body bytes arrive. Until then,
        // its content header counts as part of the read buffer.
        let must_keep = !is_complete && (others.is_some() || !self.part.is_empty());
        if must_keep || self.upload.is_some() {
            Box::pin(self.move_to_upload(memory, others)).await?;
        }
        if !is_complete {
            return Ok(None);
        }
        let bytes = self.announced_bytes() + REQUEST_OVERHEAD_BYTES;
        let permit = memory.publish_budget(bytes).acquire(bytes).await;
        let (properties, body) = match self.upload.take() {
            Some(upload) => {
                let mut whole = Bytes::from(Box::pin(upload.finish()).await?);
                (whole.split_to(self.property_bytes), whole)
            }
            None => (
                std::mem::take(&mut self.properties),
                Bytes::copy_from_slice(&self.part),
            ),
        };
        Ok(Some(Published {
            method: std::mem::take(&mut self.method),
            properties,
            body,
            memory: Some(permit),
        }))
    }

    async fn move_to_upload(
        &mut self,
        memory: &Memory,
        mut others: Option<&mut Interleaving>,
    ) -> Result<(), UploadError> {
        let size = Size::Exactly(self.announced_bytes());
        let upload = (self.upload).get_or_insert_with(|| Box::new(memory.uploads.begin(size)));
        for data in [&mut self.properties, &mut self.part].map(std::mem::take) {
            (upload.append_interleaved(&data, others.as_deref_mut())).await?;
        }
        Ok(())
    }
}
