//! Namespaces, and what each may have.

use quorate_proto::v1;

use crate::calls::Caller;
use crate::error::Error;

/// What a namespace may have. 0 of something: as much as there may be in any.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Quotas};
/// # async fn example(client: Client) -> Result<(), Error> {
/// client.namespaces().create("shop", Quotas { queues: 100, ..Quotas::default() }).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Quotas {
    /// Queues.
    pub queues: u64,
    /// Subscriptions of all its queues together.
    pub subscriptions: u64,
    /// Consumer sessions.
    pub consumers: u64,
    /// What is stored, in bytes: messages, and keys and values of the KV.
    pub bytes: u64,
    /// Messages that are published in a second. Producers are slowed down to that.
    pub messages_per_second: u64,
    /// Connections on which producers or consumers are open.
    pub connections: u64,
}

/// A namespace with what it has.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for namespace in client.namespaces().list().await? {
///     println!("{} has {} queues", namespace.name, namespace.queues);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespace {
    /// Its name.
    pub name: String,
    /// Grows with every change of its quotas.
    pub revision: u64,
    /// What it may have.
    pub quotas: Quotas,
    /// Queues.
    pub queues: u64,
    /// Subscriptions of all its queues.
    pub subscriptions: u64,
    /// Consumer sessions.
    pub consumers: u64,
    /// Producer sessions.
    pub producers: u64,
    /// Keys in its KV.
    pub keys: u64,
    /// What is stored, in bytes. Messages of deleted queues count until they are swept.
    pub bytes: u64,
}

/// Administration of namespaces. Which one a client works in is said when it is built:
/// [`crate::ClientBuilder::namespace`].
///
/// ```no_run
/// # use quorate_client::{Client, Error, Quotas};
/// # async fn example() -> Result<(), Error> {
/// let all = Client::from_env()?;
/// all.namespaces().create("shop", Quotas::default()).await?;
/// let shop = Client::builder().namespace("shop").build()?;
/// assert!(shop.queues().list().await?.is_empty());
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Namespaces {
    calls: Caller,
}

impl Namespaces {
    pub(crate) fn new(calls: Caller) -> Self {
        Self { calls }
    }

    /// Creates a namespace.
    ///
    /// # Errors
    /// Reasons `NAMESPACE_EXISTS`, `INVALID`, `PERMISSION_DENIED`, `LIMIT_REACHED`; [`Error::NoLeader`];
    /// [`Error::Unknown`].
    pub async fn create(&self, name: &str, quotas: Quotas) -> Result<(), Error> {
        let request = v1::CreateNamespaceRequest { name: name.to_owned(), quotas: Some(to_wire(quotas)) };
        self.calls.change(request).await.map(drop)
    }

    /// Replaces the quotas of a namespace, if its revision is still this one; `None`: whatever it is. Returns
    /// the new one. What there is beyond a lower quota stays.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_NAMESPACE`, `REVISION_CHANGED`, `PERMISSION_DENIED`; [`Error::NoLeader`];
    /// [`Error::Unknown`].
    pub async fn update(&self, name: &str, quotas: Quotas, revision: Option<u64>) -> Result<u64, Error> {
        let (name, revision) = (name.to_owned(), revision.unwrap_or(0));
        let request = v1::UpdateNamespaceRequest { name, quotas: Some(to_wire(quotas)), revision };
        Ok(self.calls.change(request).await?.revision)
    }

    /// Deletes a namespace that has no queues and no keys. `default` stays.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_NAMESPACE`, `NAMESPACE_IN_USE`, `INVALID`, `PERMISSION_DENIED`; [`Error::NoLeader`];
    /// [`Error::Unknown`].
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let request = v1::DeleteNamespaceRequest { name: name.to_owned() };
        self.calls.change(request).await.map(drop)
    }

    /// The namespaces by name in which this client's user may do something.
    ///
    /// # Errors
    /// [`Error::NoLeader`].
    pub async fn list(&self) -> Result<Vec<Namespace>, Error> {
        let mut found: Vec<Namespace> = Vec::new();
        loop {
            let after = found.last().map(|one| one.name.clone()).unwrap_or_default();
            let page = self.calls.read(v1::ListNamespacesRequest { after, limit: 0 }).await?;
            found.extend(page.namespaces.into_iter().map(namespace_in));
            if !page.more {
                return Ok(found);
            }
        }
    }

    /// One namespace.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_NAMESPACE`, `PERMISSION_DENIED`; [`Error::NoLeader`].
    pub async fn show(&self, name: &str) -> Result<Namespace, Error> {
        let shown = self.calls.read(v1::ShowNamespaceRequest { name: name.to_owned() }).await?;
        Ok(namespace_in(shown.namespace.unwrap_or_default()))
    }
}

fn to_wire(quotas: Quotas) -> v1::Quotas {
    let Quotas { queues, subscriptions, consumers, bytes, messages_per_second, connections } = quotas;
    v1::Quotas { queues, subscriptions, consumers, bytes, messages_per_second, connections }
}

fn namespace_in(found: v1::Namespace) -> Namespace {
    let v1::Namespace { name, revision, quotas, queues, subscriptions, consumers, producers, keys, bytes } =
        found;
    let quotas = quotas.unwrap_or_default();
    let quotas = Quotas {
        queues: quotas.queues,
        subscriptions: quotas.subscriptions,
        consumers: quotas.consumers,
        bytes: quotas.bytes,
        messages_per_second: quotas.messages_per_second,
        connections: quotas.connections,
    };
    Namespace { name, revision, quotas, queues, subscriptions, consumers, producers, keys, bytes }
}
