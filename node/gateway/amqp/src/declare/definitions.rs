//! Reads and imports RabbitMQ's `definitions.json`.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_client::{Client, Quotas, Reason};
use serde::Deserialize;

use super::arguments::Arguments;
use super::exchange::{ExchangeSpec, binding};
use super::policy::{Policies, Policy};
use super::queue::{QueueSpec, settings};
use super::vhost::{Vhost, namespace_of};
use crate::exception::Exception;

/// What `rabbitmqctl export_definitions` writes.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Definitions {
    vhosts: Vec<Named>,
    users: Vec<Named>,
    parameters: Vec<Named>,
    policies: Vec<Policy>,
    exchanges: Vec<In<ExchangeSpec>>,
    queues: Vec<In<QueueSpec>>,
    bindings: Vec<In<BindingSpec>>,
}

#[derive(Deserialize)]
struct Named {
    name: String,
}

#[derive(Deserialize)]
struct In<T> {
    /// Absent in the export of a single vhost.
    vhost: Option<String>,
    #[serde(flatten)]
    spec: T,
}

#[derive(Deserialize)]
struct BindingSpec {
    source: String,
    destination: String,
    destination_type: Destination,
    #[serde(default)]
    routing_key: String,
    #[serde(default)]
    arguments: Arguments,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Destination {
    Queue,
    Exchange,
}

impl BindingSpec {
    fn resolve(&self) -> Result<quorate_client::Binding, Exception> {
        binding(
            &self.source,
            (&self.destination, self.destination_type == Destination::Exchange),
            &self.routing_key,
            &self.arguments,
        )
    }
}

impl Definitions {
    /// # Errors
    /// What is wrong with the text, and where.
    pub fn parse(text: &str) -> Result<Self, String> {
        let value: serde_json::Value = serde_json::from_str(text).map_err(|why| why.to_string())?;
        if !["vhosts", "queues", "exchanges", "bindings", "policies"]
            .iter()
            .any(|key| value.get(key).is_some())
        {
            return Err("expected an object with vhosts, queues, exchanges, bindings or policies".into());
        }
        serde_json::from_str(text).map_err(|why| why.to_string())
    }

    /// # Errors
    /// The first policy that cannot be applied, and why.
    pub fn policies(&self) -> Result<Policies, String> {
        for policy in &self.policies {
            // A queue may bring the exchange for a policy's dead-letter routing key.
            let arguments = policy.arguments(false);
            let checked = settings(arguments.iter().filter(|one| one.name != "x-dead-letter-routing-key"));
            checked.map_err(|why| format!("policy {:?}: {why}", policy.name))?;
        }
        Policies::new(self.policies.clone())
    }

    /// How many exchanges, queues and bindings there are.
    pub fn counts(&self) -> [usize; 3] {
        [self.exchanges.len(), self.queues.len(), self.bindings.len()]
    }

    /// What an import leaves to the operator.
    pub fn warnings(&self) -> Vec<String> {
        let names =
            |all: &[Named]| all.iter().map(|one| format!("{:?}", one.name)).collect::<Vec<_>>().join(", ");
        let all = [
            (
                self.users.len(),
                format!(
                    "users and permissions are not imported; use `quorate user create` for {}",
                    names(&self.users)
                ),
            ),
            (
                self.parameters.len(),
                format!(
                    "shovels, federation and other parameters are not imported: {}",
                    names(&self.parameters)
                ),
            ),
            (
                self.policies.len(),
                "policies apply to what is imported; for later declarations, pass this file to --amqp-policy"
                    .into(),
            ),
        ];
        all.into_iter().filter(|(count, _)| *count > 0).map(|(_, warning)| warning).collect()
    }

    /// Checks every declaration, then creates what is missing, unless it `is_dry_run`. It can be repeated.
    ///
    /// # Errors
    /// All declarations that are not supported, or the first that the cluster refuses.
    pub async fn import(&self, client: &Client, is_dry_run: bool) -> Result<(), Vec<String>> {
        let mut problems = Vec::new();
        let policies = Arc::new(self.policies().map_err(|why| problems.push(why)).unwrap_or_default());
        let vhost = |name: &Option<String>| {
            let name = name.clone().unwrap_or_else(|| client.namespace());
            Vhost { client: client.in_namespace(namespace_of(&name)), name, policies: Arc::clone(&policies) }
        };
        let of = |kind, name: &str, at, why: Exception| format!("{}: {why}", vhost(at).describe(kind, name));
        let mut vhosts: BTreeSet<_> = self.vhosts.iter().map(|one| &one.name).collect();
        // RabbitMQ's own exchanges are in some exports.
        let exchanges = || {
            self.exchanges
                .iter()
                .filter(|one| !one.spec.name.is_empty() && !one.spec.name.starts_with("amq."))
        };
        for In { vhost: at, spec } in exchanges() {
            problems.extend(spec.resolve(&vhost(at)).err().map(|why| of("exchange", &spec.name, at, why)));
            vhosts.extend(at);
        }
        for In { vhost: at, spec } in &self.queues {
            problems.extend(spec.resolve(&vhost(at)).err().map(|why| of("queue", &spec.name, at, why)));
            vhosts.extend(at);
        }
        for In { vhost: at, spec } in &self.bindings {
            problems.extend(spec.resolve().err().map(|why| of("binding to", &spec.destination, at, why)));
        }
        problems.extend(check_vhosts(&vhosts));
        if !problems.is_empty() || is_dry_run {
            return if problems.is_empty() { Ok(()) } else { Err(problems) };
        }

        for name in vhosts {
            create_namespace(client, namespace_of(name))
                .await
                .map_err(|why| vec![format!("vhost '{name}': {why}")])?;
        }
        for In { vhost: at, spec } in exchanges() {
            spec.declare(&vhost(at)).await.map_err(|why| vec![of("exchange", &spec.name, at, why)])?;
        }
        for In { vhost: at, spec } in &self.queues {
            spec.declare(&vhost(at)).await.map_err(|why| vec![of("queue", &spec.name, at, why)])?;
        }
        for In { vhost: at, spec } in &self.bindings {
            let bound = async { vhost(at).check(vhost(at).client.topology().bind(spec.resolve()?).await) };
            bound.await.map_err(|why| vec![of("binding to", &spec.destination, at, why)])?;
        }
        Ok(())
    }
}

fn check_vhosts(vhosts: &BTreeSet<&String>) -> impl Iterator<Item = String> {
    let mut taken = BTreeSet::new();
    vhosts.iter().filter_map(move |name| match namespace_of(name) {
        namespace if !quorate_terms::names::is_name(namespace) => {
            Some(format!("vhost '{name}': a namespace has only the characters a-z A-Z 0-9 . _ -"))
        }
        namespace => (!taken.insert(namespace))
            .then(|| format!("vhost '{name}': another vhost is also the namespace {namespace}")),
    })
}

async fn create_namespace(client: &Client, name: &str) -> Result<(), quorate_client::Error> {
    match client.namespaces().show(name).await {
        Err(error) if error.reason() == Some(&Reason::UnknownNamespace) => {
            client.namespaces().create(name, Quotas::default()).await
        }
        found => found.map(drop),
    }
}
