//! Reads and imports RabbitMQ's `definitions.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_client::{Client, Quotas, Reason};
use serde::Deserialize;

use super::arguments::Arguments;
use super::exchange::{ExchangeSpec, binding};
use super::policy::{Policies, Policy};
use super::queue::QueueSpec;
use super::reconcile;
use super::vhost::{Vhost, namespace_of};
use crate::exception::{ACCESS_REFUSED, Exception};

/// The contents of a file written by `rabbitmqctl export_definitions`.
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
    /// The object's vhost. An export of a single vhost omits it.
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
    fn resolve(&self, vhost: &Vhost) -> Result<quorate_client::Binding, Exception> {
        binding(
            vhost,
            &self.source,
            &self.destination,
            self.destination_type == Destination::Exchange,
            &self.routing_key,
            &self.arguments,
        )
    }
}

impl Definitions {
    /// Parses the JSON of a definitions file.
    ///
    /// # Errors
    /// The text is invalid; the error says what is wrong, and where.
    pub fn parse(text: &str) -> Result<Self, String> {
        let value: serde_json::Value = serde_json::from_str(text).map_err(|why| why.to_string())?;
        if !["vhosts", "queues", "exchanges", "bindings", "policies"]
            .iter()
            .any(|key| value.get(key).is_some())
        {
            return Err(
                "expected an object with vhosts, queues, exchanges, bindings or policies".into(),
            );
        }
        serde_json::from_str(text).map_err(|why| why.to_string())
    }

    /// Validates the file's policies, and returns them.
    ///
    /// # Errors
    /// The first policy that cannot be applied, and why.
    pub fn policies(&self) -> Result<Policies, String> {
        Policies::checked(&self.policies)
    }

    /// How many exchanges, queues and bindings there are.
    pub fn counts(&self) -> [usize; 3] {
        [self.exchanges.len(), self.queues.len(), self.bindings.len()]
    }

    /// How many policies there are.
    pub fn policy_count(&self) -> usize {
        self.policies.len()
    }

    /// Warnings about what the import skips and leaves to the operator.
    pub fn warnings(&self) -> Vec<String> {
        let names = |all: &[Named]| {
            all.iter()
                .map(|one| format!("{:?}", one.name))
                .collect::<Vec<_>>()
                .join(", ")
        };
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
        ];
        let ignored = self.policies.iter().filter_map(|policy| {
            let keys = policy.unsupported_keys().join(", ");
            (!keys.is_empty()).then(|| {
                format!(
                    "policy {:?}: these keys have no effect: {keys}",
                    policy.name
                )
            })
        });
        all.into_iter()
            .filter(|(count, _)| *count > 0)
            .map(|(_, warning)| warning)
            .chain(ignored)
            .collect()
    }

    /// Validates every declaration. Unless `is_dry_run` is set, it then stores the policies,
    /// creates missing objects and applies the policies to existing ones. Idempotent. Returns
    /// additional warnings.
    ///
    /// # Errors
    /// All declarations that are not supported, or the first that the cluster refuses.
    pub async fn import(
        &self,
        client: &Client,
        is_dry_run: bool,
    ) -> Result<Vec<String>, Vec<String>> {
        let mut problems = Vec::new();
        let policies = Arc::new(
            self.policies()
                .map_err(|why| problems.push(why))
                .unwrap_or_default(),
        );
        let places = self.vhost_names();
        let mut vhosts = BTreeMap::new();
        for place in &places {
            let vhost = Vhost::new(
                place.clone().unwrap_or_else(|| client.namespace()),
                client,
                Arc::clone(&policies),
            );
            // A dry run works without a cluster.
            match is_dry_run {
                true => vhost.assume_current_format(),
                false => vhost
                    .refresh_format()
                    .await
                    .map_err(|why| vec![why.to_string()])?,
            }
            vhosts.insert(place, vhost);
        }
        let of = |kind, name: &str, at, why: Exception| {
            format!("{}: {why}", vhosts[&at].describe(kind, name))
        };
        let none = Policies::default();
        for In { vhost: at, spec } in self.exchanges() {
            problems.extend(
                spec.resolve(&vhosts[at], &none)
                    .err()
                    .map(|why| of("exchange", &spec.name, at, why)),
            );
        }
        for In { vhost: at, spec } in &self.queues {
            problems.extend(
                spec.resolve(&vhosts[at], &none)
                    .err()
                    .map(|why| of("queue", &spec.name, at, why)),
            );
        }
        for In { vhost: at, spec } in &self.bindings {
            problems.extend(
                spec.resolve(&vhosts[at])
                    .err()
                    .map(|why| of("binding to", &spec.destination, at, why)),
            );
        }
        problems.extend(vhost_name_problems(&places.iter().flatten().collect()));
        if !problems.is_empty() {
            return Err(problems);
        }
        if is_dry_run {
            return Ok(Vec::new());
        }

        let mut warnings = Vec::new();
        for (place, vhost) in &vhosts {
            if let Some(name) = place {
                let created = create_namespace(client, namespace_of(name)).await;
                created.map_err(|why| vec![format!("vhost '{name}': {why}")])?;
            }
            warnings.extend(self.apply_policies(vhost).await?);
        }
        for In { vhost: at, spec } in self.exchanges() {
            spec.declare(&vhosts[at])
                .await
                .map_err(|why| vec![of("exchange", &spec.name, at, why)])?;
        }
        for In { vhost: at, spec } in &self.queues {
            spec.declare(&vhosts[at])
                .await
                .map_err(|why| vec![of("queue", &spec.name, at, why)])?;
        }
        for In { vhost: at, spec } in &self.bindings {
            let vhost = &vhosts[at];
            let bound =
                async { vhost.check(vhost.client.topology().bind(spec.resolve(vhost)?).await) };
            bound
                .await
                .map_err(|why| vec![of("binding to", &spec.destination, at, why)])?;
        }
        Ok(warnings)
    }

    /// Every vhost that the file mentions. `None` stands for the client's own namespace.
    fn vhost_names(&self) -> BTreeSet<Option<String>> {
        let places = self
            .exchanges()
            .map(|one| &one.vhost)
            .chain(self.queues.iter().map(|one| &one.vhost));
        let places = places.chain(self.bindings.iter().map(|one| &one.vhost));
        let places = places
            .chain(self.policies.iter().map(|one| &one.vhost))
            .cloned();
        places
            .chain(self.vhosts.iter().map(|one| Some(one.name.clone())))
            .collect()
    }

    /// The exchanges, except RabbitMQ's built-in ones, which some exports include.
    fn exchanges(&self) -> impl Iterator<Item = &In<ExchangeSpec>> {
        self.exchanges
            .iter()
            .filter(|one| !one.spec.name.is_empty() && !one.spec.name.starts_with("amq."))
    }

    /// Stores and applies a vhost's policies. Returns warnings if the policies cannot be stored, or
    /// if partitioned queues reject the new settings.
    async fn apply_policies(&self, vhost: &Vhost) -> Result<Vec<String>, Vec<String>> {
        let is_here = |name: &str| namespace_of(name) == namespace_of(&vhost.name);
        let own: Vec<_> = self
            .policies
            .iter()
            .filter(|it| it.vhost.as_deref().is_none_or(is_here))
            .cloned()
            .collect();
        let needs = match own.is_empty() {
            true => return Ok(Vec::new()),
            false if !vhost.has_current_format() => "format version 6",
            false => match vhost.store_policies(&[], &own).await {
                Ok(()) => {
                    return reconcile::reconcile_vhost(vhost)
                        .await
                        .map(|(_, refusals)| refusals);
                }
                Err(why) if why.code == ACCESS_REFUSED => "the admin permission",
                Err(why) => return Err(vec![format!("policies of vhost '{}': {why}", vhost.name)]),
            },
        };
        let name = &vhost.name;
        Ok(vec![format!(
            "the policies of vhost '{name}' apply only to what is imported: storing them needs {needs}"
        )])
    }
}

fn vhost_name_problems(vhosts: &BTreeSet<&String>) -> impl Iterator<Item = String> {
    let mut taken = BTreeSet::new();
    vhosts
        .iter()
        .filter_map(move |name| match namespace_of(name) {
            namespace if !quorate_terms::names::is_name(namespace) => Some(format!(
                "vhost '{name}': a namespace has only the characters a-z A-Z 0-9 . _ -"
            )),
            namespace => (!taken.insert(namespace)).then(|| {
                format!("vhost '{name}': another vhost is also the namespace {namespace}")
            }),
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
