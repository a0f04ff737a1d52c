//! Manages exchanges, bindings, and the queues that have [`QueueOptions`].

mod types;

use bytes::Bytes;
use quorate_proto::v1;

use crate::answers::QueueInfo;
use crate::calls::Caller;
use crate::error::Error;
use crate::partitioned::read_all;
use crate::queues::create_request;
use crate::settings::{NewQueue, QueueSpec};

pub use types::{
    Binding, DeadLetter, DeclaredQueue, Exchange, ExchangeKind, QueueOptions, ReadyLimit,
};

/// Manages exchanges, bindings, and the queues that have [`QueueOptions`]. Besides the errors that
/// it lists, any call may fail with [`Error::NoLeader`]. A call that changes something may also
/// fail with [`Error::Unknown`].
///
/// ```no_run
/// # use quorate_client::{Binding, Client, Error, Exchange, ExchangeKind, Message};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let topology = client.topology();
/// topology.declare_exchange(Exchange::new("events", ExchangeKind::Topic)).await?;
/// topology.bind(Binding::new("events", "audit", "orders.#")).await?;
/// let message = Message::new("{}".into()).subject("orders.eu.created");
/// client.transaction().publish_via("events", message, "application/json").commit().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Topology {
    calls: Caller,
}

impl Topology {
    pub(crate) fn new(calls: Caller) -> Self {
        Self { calls }
    }

    /// Creates a queue. If the queue exists, this only restarts its expiry timer, even if its
    /// settings and options differ.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `INVALID` or `QUOTA_REACHED`.
    pub async fn declare_queue(
        &self,
        name: &str,
        new: impl Into<NewQueue>,
        options: QueueOptions,
    ) -> Result<(), Error> {
        self.declare_queue_from(name, &new.into().into(), options)
            .await
    }

    /// Like [`Self::declare_queue`], but takes the settings as a [`QueueSpec`]. The spec must not
    /// have partitions.
    ///
    /// # Errors
    /// Same as [`Self::declare_queue`]; [`Error::Config`] if it has partitions.
    pub async fn declare_queue_from(
        &self,
        name: &str,
        spec: &QueueSpec,
        options: QueueOptions,
    ) -> Result<(), Error> {
        if spec.partitions > 1 {
            let problem = "create a partitioned queue first, and then replace its options";
            return Err(Error::Config(problem.into()));
        }
        if spec.workflow == Some(true) {
            crate::runs::check_support(&self.calls, name).await?;
        }
        let queue = Some(create_request(&self.calls, name, spec)?);
        let request = v1::DeclareQueueRequest {
            queue,
            options: Some(options.into_wire()?),
            replace: false,
        };
        self.calls.write(request).await.map(drop)
    }

    /// Replaces the options of an existing queue, except `single_active`. Needs format version 6.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `INVALID`.
    pub async fn replace_options(&self, name: &str, options: QueueOptions) -> Result<(), Error> {
        let queue = Some(create_request(&self.calls, name, &QueueSpec::new())?);
        let request = v1::DeclareQueueRequest {
            queue,
            options: Some(options.into_wire()?),
            replace: true,
        };
        self.calls.write(request).await.map(drop)
    }

    /// Returns a queue with its options.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`.
    pub async fn queue(&self, name: &str) -> Result<DeclaredQueue, Error> {
        let request = |namespace| v1::GetDeclaredQueueRequest {
            namespace,
            name: name.into(),
        };
        let mut all = read_all(&self.calls, request).await?.into_iter();
        let v1::DeclaredQueue {
            queue,
            options,
            mut consumers,
            applied_index,
        } = all.next().unwrap_or_default();
        let mut info = QueueInfo::from_required_wire(queue, applied_index)?;
        for other in all {
            let stat = QueueInfo::from_required_wire(other.queue, 0)?
                .stat
                .unwrap_or_default();
            info.stat = info.stat.map(|sum| sum.plus(stat));
            consumers = consumers.max(other.consumers);
        }
        Ok(DeclaredQueue {
            info,
            options: QueueOptions::from_wire(options.unwrap_or_default()),
            consumers,
        })
    }

    /// Restarts the queue's expiry timer; see [`QueueOptions::expires`].
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`.
    pub async fn renew_queue(&self, name: &str) -> Result<(), Error> {
        let request = v1::RenewQueueRequest {
            namespace: self.calls.namespace(),
            name: name.into(),
        };
        self.calls.write(request).await.map(drop)
    }

    /// Deletes a queue. With `if_unused`, it must have no consumers. With `if_empty`, it must have
    /// no messages other than parked ones.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `IN_USE`.
    pub async fn remove_queue(
        &self,
        name: &str,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<(), Error> {
        let request = v1::RemoveQueueRequest {
            namespace: self.calls.namespace(),
            name: name.into(),
            if_unused,
            if_empty,
        };
        self.calls.remove(request).await.map(drop)
    }

    /// Creates an exchange. An existing exchange stays as it is.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `INVALID` or `LIMIT_REACHED`.
    pub async fn declare_exchange(&self, exchange: Exchange) -> Result<(), Error> {
        self.put_exchange(exchange, false).await
    }

    /// Replaces the alternate exchange and the labels of an existing exchange. Needs format
    /// version 6.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_EXCHANGE` or `INVALID`.
    pub async fn replace_exchange(&self, exchange: Exchange) -> Result<(), Error> {
        self.put_exchange(exchange, true).await
    }

    async fn put_exchange(&self, exchange: Exchange, replace: bool) -> Result<(), Error> {
        let request = v1::DeclareExchangeRequest {
            namespace: self.calls.namespace(),
            exchange: Some(exchange.into_wire()),
            replace,
        };
        self.calls.write(request).await.map(drop)
    }

    /// Returns an exchange.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_EXCHANGE`.
    pub async fn exchange(&self, name: &str) -> Result<Exchange, Error> {
        let request = v1::ListExchangesRequest {
            namespace: self.calls.namespace(),
            after: String::new(),
            name: Some(name.into()),
        };
        let found = self.calls.read(request).await?.exchanges.pop();
        found
            .map(Exchange::from_wire)
            .ok_or_else(|| Error::Protocol("the response has no exchange".into()))
    }

    /// Lists the exchanges, sorted by name.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_NAMESPACE`.
    pub async fn exchanges(&self) -> Result<Vec<Exchange>, Error> {
        let deadline = self.calls.deadline();
        let mut all = Vec::<Exchange>::new();
        loop {
            let after = all.last().map(|last| last.name.clone()).unwrap_or_default();
            let request = v1::ListExchangesRequest {
                namespace: self.calls.namespace(),
                after,
                name: None,
            };
            let page = self.calls.read_with_deadline(deadline, request).await?;
            all.extend(page.exchanges.into_iter().map(Exchange::from_wire));
            if !page.more {
                return Ok(all);
            }
        }
    }

    /// Deletes an exchange and all bindings from or to it. With `if_unused`, this fails if the
    /// exchange is the source of any binding.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_EXCHANGE` or `IN_USE`.
    pub async fn remove_exchange(&self, name: &str, if_unused: bool) -> Result<(), Error> {
        let request = v1::RemoveExchangeRequest {
            namespace: self.calls.namespace(),
            name: name.into(),
            if_unused,
        };
        self.calls.remove(request).await.map(drop)
    }

    /// Adds a binding, unless it exists.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_EXCHANGE`, `UNKNOWN_QUEUE` or `LIMIT_REACHED`.
    pub async fn bind(&self, binding: Binding) -> Result<(), Error> {
        self.bind_or_unbind(binding, false).await
    }

    /// Removes a binding, if it exists.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `INVALID`.
    pub async fn unbind(&self, binding: Binding) -> Result<(), Error> {
        self.bind_or_unbind(binding, true).await
    }

    /// Lists the bindings from an exchange.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_EXCHANGE`.
    pub async fn bindings_from(&self, exchange: &str) -> Result<Vec<Binding>, Error> {
        self.bindings(exchange, false, false).await
    }

    /// Lists an exchange's stopped bindings. A binding stops routing when none of the users who own
    /// it has the required permissions.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_EXCHANGE`.
    pub async fn stopped_bindings(&self, exchange: &str) -> Result<Vec<Binding>, Error> {
        self.bindings(exchange, false, true).await
    }

    /// Lists the bindings to a queue.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`.
    pub async fn bindings_to(&self, queue: &str) -> Result<Vec<Binding>, Error> {
        self.bindings(queue, true, false).await
    }

    async fn bind_or_unbind(&self, binding: Binding, remove: bool) -> Result<(), Error> {
        let request = v1::BindRequest {
            namespace: self.calls.namespace(),
            binding: Some(binding.into_wire()),
            remove,
        };
        match remove {
            true => self.calls.remove(request).await.map(drop),
            false => self.calls.write(request).await.map(drop),
        }
    }

    async fn bindings(
        &self,
        name: &str,
        to_queue: bool,
        only_stopped: bool,
    ) -> Result<Vec<Binding>, Error> {
        let deadline = self.calls.deadline();
        let mut all = Vec::new();
        let mut cursor = Bytes::new();
        loop {
            let request = v1::ListBindingsRequest {
                namespace: self.calls.namespace(),
                name: name.into(),
                to_queue,
                cursor,
                only_stopped,
            };
            let page = self.calls.read_with_deadline(deadline, request).await?;
            if page.only_stopped != only_stopped {
                return Ok(Vec::new()); // an older server
            }
            all.extend(page.bindings.into_iter().map(Binding::from_wire));
            cursor = page.cursor;
            if cursor.is_empty() {
                all.sort();
                return Ok(all);
            }
        }
    }
}
