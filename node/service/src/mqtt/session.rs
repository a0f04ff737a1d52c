//! Reads and writes one MQTT session, while its lock is held.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{Condition, Put, QuotaUse, Require, RequireVersion, Transact};
use quorate_machine::read::{self, KvEntry};
use quorate_machine::reply::Refusal;
use quorate_terms::mqtt::{
    CLIENT_PREFIXES, COPIES_PREFIX, PACKETS_PREFIX, SESSION_PREFIX, client_queue,
};
use tokio::sync::OwnedMutexGuard;

use super::row::{Copies, Row};
use crate::access::Need;
use crate::error::CommandError;
use crate::served::mqtt_sessions::SessionId;
use crate::{Context, Service};

pub(super) struct Session {
    pub(super) service: Service,
    /// A context that skips permission checks, because the caller has already made them.
    pub(super) context: Context,
    pub(super) client_id: String,
    pub(super) row: Row,
    /// The version of the KV key that stores `row`. 0 means that there is no session.
    pub(super) version: u64,
    /// The gateway's stored record of unfinished QoS 2 exchanges.
    pub(super) packets: Bytes,
    pub(super) copies: Copies,
    /// The version of the KV key that stores `copies`.
    copies_version: u64,
    pub(super) lock: OwnedMutexGuard<()>,
}

impl Session {
    pub(super) async fn load(
        service: &Service,
        context: &Context,
        client_id: &str,
    ) -> Result<Self, CommandError> {
        let namespace = context.namespace();
        let sessions = &context.served()?.mqtt_sessions;
        let lock = sessions.lock(namespace, &client_queue(client_id)).await;
        let keys = CLIENT_PREFIXES.map(|prefix| format!("{prefix}{client_id}"));
        let (found, _) = service
            .query(context, [Need::Nothing], |state| {
                read::kv(state, namespace, &keys)
            })
            .await?;
        let [row, packets, copies] = keys.map(|key| found.iter().find(|entry| entry.key == key));
        let value = |entry: Option<&KvEntry>| entry.map(|it| it.value.clone()).unwrap_or_default();
        let copies_version = copies.map_or(0, |it| it.version);
        let mut copies = Copies::decode(value(copies)).unwrap_or_default();
        for cursor in (copies.cursors.values_mut()).filter(|it| it.newest_version == 0) {
            cursor.newest_version = copies_version;
        }
        Ok(Self {
            service: service.clone(),
            context: context.preauthorized(false),
            client_id: client_id.into(),
            row: Row::decode(value(row)).map_err(|e| CommandError::Internal(e.to_string()))?,
            version: row.map_or(0, |it| it.version),
            packets: value(packets),
            copies,
            copies_version,
            lock,
        })
    }

    /// Reads the record of unfinished QoS 2 exchanges again.
    pub(super) async fn reload_packets(&mut self) -> Result<(), CommandError> {
        let keys = [format!("{PACKETS_PREFIX}{}", self.client_id)];
        let read = self.service.query(&self.context, [Need::Nothing], |state| {
            read::kv(state, self.context.namespace(), &keys)
        });
        let (mut found, _) = read.await?;
        self.packets = found.pop().map(|it| it.value).unwrap_or_default();
        Ok(())
    }

    pub(super) fn id(&self) -> SessionId {
        (self.context.namespace().into(), self.client_id.clone())
    }

    pub(super) fn now_ms(&self) -> Result<u64, CommandError> {
        Ok(self.service.shard(&self.context)?.time.now_ms())
    }

    /// Refuses a request of a connection that has lost the session.
    pub(super) fn check_holder(&self, connection: u64) -> Result<(), Refusal> {
        match self.row.connection == connection {
            true => Ok(()),
            false => Err(Refusal::Invalid {
                field: "holder",
                problem: "the connection no longer holds the session".into(),
            }),
        }
    }

    /// A precondition that fails a transaction if the stored session has changed since it was read.
    pub(super) fn require_unchanged(&self) -> Require {
        require_version(format!("{SESSION_PREFIX}{}", self.client_id), self.version)
    }

    /// Builds the KV write that stores the session.
    pub(super) fn to_put(&self) -> Put {
        Put {
            key: format!("{SESSION_PREFIX}{}", self.client_id),
            value: self.row.encode_to_vec().into(),
            ..Put::default()
        }
    }

    /// Stores the session. An existing session can be stored even at a quota or on a full disk, so
    /// that subscribers can reconnect and drain their queues.
    pub(super) async fn save(&mut self) -> Result<(), CommandError> {
        self.version = self.write_keys(vec![self.to_put()]).await?;
        Ok(())
    }

    /// Builds the KV write that stores `copies`, and the precondition that their key is unchanged.
    pub(super) fn put_copies(&self, copies: &Copies) -> (Put, Require) {
        let key = format!("{COPIES_PREFIX}{}", self.client_id);
        let put = Put {
            key: key.clone(),
            value: copies.encode_to_vec().into(),
            delete: copies.cursors.is_empty(),
            ..Put::default()
        };
        (put, require_version(key, self.copies_version))
    }

    /// Stores the cursors for copying retained messages, like [`Self::save`].
    pub(super) async fn save_copies(&mut self) -> Result<(), CommandError> {
        self.copies_version = self
            .write_keys(vec![self.put_copies(&self.copies).0])
            .await?;
        Ok(())
    }

    /// Deletes the session's keys.
    pub(super) async fn delete(&mut self) -> Result<(), CommandError> {
        let delete = |prefix| Put {
            key: format!("{prefix}{}", self.client_id),
            delete: true,
            ..Put::default()
        };
        self.write_keys(CLIENT_PREFIXES.map(delete).into()).await?;
        let sessions = &self.context.served()?.mqtt_sessions;
        sessions.remember_ended(self.id(), self.row.connected_ms, self.now_ms()?);
        (self.row, self.version, self.packets) = Default::default();
        (self.copies, self.copies_version) = Default::default();
        Ok(())
    }

    /// Commits KV writes if the stored session is unchanged. Returns the new version of the first
    /// key.
    async fn write_keys(&self, put: Vec<Put>) -> Result<u64, CommandError> {
        let quota_use = match self.version {
            0 => QuotaUse::Normal,
            _ => QuotaUse::Reserve,
        };
        let command = Transact {
            quota_use: quota_use.into(),
            namespace: self.context.namespace().into(),
            require: vec![self.require_unchanged()],
            put,
            ..Transact::default()
        };
        let done = self.service.propose(&self.context, command).await?;
        Ok(done.versions.first().copied().unwrap_or_default())
    }
}

pub(super) fn require_version(key: String, version: u64) -> Require {
    Require {
        condition: Some(Condition::Version(RequireVersion { key, version })),
    }
}
