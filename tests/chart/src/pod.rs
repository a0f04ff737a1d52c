//! Resolves a pod template to the configuration that Kubernetes would start it with.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::Object;

/// A standalone pod, or one of a stateful set, deployment or job. Each has one container.
#[derive(Debug, Clone)]
pub struct Pod {
    /// The pod's name, such as `quorate-0`.
    pub name: String,
    /// The pod's `metadata.uid`.
    pub uid: String,
    /// The pod's metadata and spec.
    pub object: Object,
    index: u32,
}

/// The endpoint of a container's health probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    /// `http` or `https`.
    pub scheme: String,
    /// The number of the port.
    pub port: u16,
}

impl Pod {
    /// The pod with this ordinal in a stateful set, or the only pod of another object.
    #[track_caller]
    pub fn of(owner: &Object, index: u32) -> Self {
        let object = owner.pod().expect("it makes pods");
        let name = match owner.kind() {
            "StatefulSet" => format!("{}-{index}", owner.name()),
            _ => owner.name().to_owned(),
        };
        Self {
            uid: format!("uid-of-{name}"),
            name,
            object,
            index,
        }
    }

    /// The value at a JSON pointer within the container, or null.
    pub fn container(&self, pointer: &str) -> &Value {
        self.object.at(&format!("/spec/containers/0{pointer}"))
    }

    /// The container's arguments.
    pub fn arguments(&self) -> Vec<String> {
        let arguments = self.container("/args").as_array().expect("arguments");
        arguments
            .iter()
            .map(|argument| argument.as_str().expect("a text").to_owned())
            .collect()
    }

    /// The container's environment on a host with this address. `$(…)` references to earlier
    /// variables are expanded, and a value from a secret is `SECRET/KEY`.
    #[track_caller]
    pub fn variables(&self, host_ip: &str) -> BTreeMap<String, String> {
        let mut known: BTreeMap<String, String> = BTreeMap::new();
        for variable in self.container("/env").as_array().into_iter().flatten() {
            let name = variable["name"].as_str().expect("a name");
            let secret = Object(variable["valueFrom"]["secretKeyRef"].clone());
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => self.name.clone(),
                Some("metadata.uid") => self.uid.clone(),
                Some("metadata.labels['apps.kubernetes.io/pod-index']") => self.index.to_string(),
                Some("status.hostIP") => host_ip.to_owned(),
                Some(other) => panic!("{name} is the unknown {other}"),
                None if secret.0.is_object() => {
                    format!("{}/{}", secret.text("/name"), secret.text("/key"))
                }
                None => known.iter().fold(
                    variable["value"].as_str().expect("a value").to_owned(),
                    |text, (name, value)| text.replace(&format!("$({name})"), value),
                ),
            };
            known.insert(name.into(), value);
        }
        known
    }

    /// The files that config maps put into the container, by their paths.
    pub fn files(&self, objects: &[Object]) -> BTreeMap<String, String> {
        let mut files = BTreeMap::new();
        for mount in self
            .container("/volumeMounts")
            .as_array()
            .into_iter()
            .flatten()
        {
            let mut volumes = self.object.list("/spec/volumes").iter();
            let map = volumes
                .find(|volume| volume["name"] == mount["name"])
                .map(|v| &v["configMap"]["name"]);
            let map = objects
                .iter()
                .find(|o| o.kind() == "ConfigMap" && Some(o.at("/metadata/name")) == map);
            for (name, text) in map.into_iter().flat_map(|map| map.texts("/data")) {
                files.insert(
                    format!("{}/{name}", mount["mountPath"].as_str().expect("a path")),
                    text,
                );
            }
        }
        files
    }

    /// The probe named `startupProbe`, `readinessProbe` or `livenessProbe`.
    #[track_caller]
    pub fn probe(&self, name: &str) -> Probe {
        let probe = self.container(&format!("/{name}"));
        let get = &probe["httpGet"];
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        let mut ports = self.container("/ports").as_array().expect("ports").iter();
        let port = ports
            .find(|port| port["name"] == get["port"])
            .expect("a port of the container");
        Probe {
            scheme: text(&get["scheme"]).to_lowercase(),
            port: port["containerPort"]
                .as_u64()
                .and_then(|port| port.try_into().ok())
                .expect("a port"),
        }
    }

    /// The seconds from the start of termination until SIGTERM, and until SIGKILL.
    pub fn stop_seconds(&self) -> (i64, i64) {
        let pause = self
            .container("/lifecycle/preStop/sleep/seconds")
            .as_i64()
            .unwrap_or(0);
        (
            pause,
            self.object.number("/spec/terminationGracePeriodSeconds"),
        )
    }
}
