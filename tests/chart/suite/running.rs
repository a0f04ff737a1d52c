//! The chart runs: pods as Kubernetes makes them of what Helm renders, under load, through all that happens
//! to them in their life.

use std::fs;
use std::time::Duration;

use chart::Release;
use quorate_client::{Client, ClientBuilder, Tls};
use serde_json::Value;
use tokio::time::Instant;

use crate::kubernetes::{Issuer, Kubernetes, certificate, inside, until};
use crate::load::{ByName, Load};

/// What clients connect to.
const SERVICE: &str = "quorate.default.svc.cluster.local";
/// Members that scaling down removes. They end by themselves, before their pods are told to, and once more
/// when they come back, to begin anew.
const REMOVED: [&str; 2] = ["quorate-3", "quorate-4"];

/// A release under load.
struct Trial {
    kubernetes: Kubernetes,
    load: Load,
    begun: Instant,
}

impl Trial {
    /// Begins the load; the client has everything but the way to the pods.
    async fn start(kubernetes: &Kubernetes, client: ClientBuilder) -> Self {
        let client = client.connector(ByName(kubernetes.clone())).build().expect("a client");
        let load = Load::start(client).await;
        kubernetes.take_seen();
        Self { kubernetes: kubernetes.clone(), load, begun: Instant::now() }
    }

    /// Waits until every node is as it should be, and looks at how it went: so many may have been away at
    /// once.
    async fn phase(&mut self, what: &str, away_max: usize) {
        self.kubernetes.until(what, |state| state.is_settled().then_some(())).await;
        let (seen, longest) = (self.kubernetes.take_seen(), self.load.take_longest());
        let took = std::mem::replace(&mut self.begun, Instant::now()).elapsed();
        println!("{what}: {took:.1?}, longest publish {longest:.3?}, {seen:.1?}");
        assert!(seen.away <= away_max, "{what}: {seen:?}");
    }

    async fn finish(self) {
        let (count, unsure) = self.load.finish().await;
        println!("{count} messages, {unsure} of them acknowledged without an answer");
        let mut disorder = self.kubernetes.look(|state| state.disorder.clone());
        disorder.retain(|(pod, _)| !REMOVED.contains(&pod.as_str()));
        assert!(disorder.is_empty(), "containers ended that should not, or not so: {disorder:?}");
    }
}

async fn install(kubernetes: &Kubernetes, release: &Release) {
    let begun = Instant::now();
    kubernetes.install(release);
    kubernetes.until("the installation", |state| state.is_settled().then_some(())).await;
    println!("installation: {:.1?}", begun.elapsed());
}

/// The members with a vote, the leader first, as a node tells it.
async fn voters(kubernetes: &Kubernetes) -> Vec<Value> {
    let said = kubernetes.exec("quorate-0", &["cluster", "status", "-o", "json"]).await;
    let members = said.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let mut voters: Vec<Value> = members.filter(|member| member["role"] != "learner").collect();
    voters.sort_by_key(|member| member["role"] != "leader");
    voters
}

#[test]
#[ignore = "full tier: needs root"]
fn nodes_are_updated_and_their_number_changes() {
    inside::kubernetes("running::nodes_are_updated_and_their_number_changes", async |kubernetes| {
        let release = Release::new("quorate").set(&["minReadySeconds=1"]);
        install(&kubernetes, &release).await;
        let client = Client::builder().endpoints([format!("http://{SERVICE}:7400")]);
        let mut trial = Trial::start(&kubernetes, client).await;
        kubernetes.test(&release).await;
        trial.phase("helm test", 0).await;

        let newer = release.set(&["image.tag=next"]);
        kubernetes.upgrade(&newer.clone().set(&["updateStrategy.partition=2"])).await;
        trial.phase("upgrade of the last node", 1).await;
        kubernetes.upgrade(&newer).await;
        trial.phase("upgrade of the others", 1).await;

        let five = newer.clone().set(&["replicaCount=5"]);
        kubernetes.upgrade(&five).await;
        trial.phase("three to five", 2).await;
        assert_eq!(voters(&kubernetes).await.len(), 5);
        let said = kubernetes.upgrade(&newer).await;
        assert_eq!(said, "quorate-4 was removed from the cluster\nquorate-3 was removed from the cluster\n");
        trial.phase("five to three", 2).await;
        assert_eq!(voters(&kubernetes).await.len(), 3);
        kubernetes.upgrade(&five).await;
        trial.phase("three to five, with the volumes of before", 2).await;
        assert_eq!(voters(&kubernetes).await.len(), 5);
        trial.finish().await;
    });
}

/// The certificates that the nodes show to clients.
async fn shown(kubernetes: &Kubernetes) -> Vec<Vec<u8>> {
    let mut shown = Vec::new();
    for address in kubernetes.resolve("quorate-headless.default.svc.cluster.local").expect("nodes") {
        shown.push(certificate(address, 7400).await.expect("a certificate"));
    }
    shown
}

#[test]
#[ignore = "full tier: needs root"]
fn secured_nodes_outlive_hosts_volumes_and_certificates() {
    inside::kubernetes("running::secured_nodes_outlive_hosts_volumes_and_certificates", async |kubernetes| {
        kubernetes.secret("quorate-token", &[("token", &"0123456789abcdef".repeat(4))]);
        let values = ["tls.issuerRef.name=issuer", "auth.existingSecret=quorate-token", "insecure=false"];
        let release = Release::new("quorate").set(&values).set(&["minReadySeconds=1"]);
        let (issuer, ca) = (Issuer::new(), kubernetes.dir().join("ca.crt"));
        fs::write(&ca, &issuer.ca).expect("a file");
        issuer.issue(&kubernetes, &release.objects());
        install(&kubernetes, &release).await;
        let token = ["user", "create", "operator", "--admin", "--token", "kubernetes"];
        let token = kubernetes.exec("quorate-0", &token).await;
        kubernetes.secret("quorate-token", &[("token", &token)]);
        let client = Client::builder().endpoints([format!("https://{SERVICE}:7400")]);
        let client = client.tls(Tls::new().ca(ca)).token(token.trim());
        let mut trial = Trial::start(&kubernetes, client).await;
        kubernetes.test(&release).await;
        trial.phase("helm test", 0).await;

        let before = shown(&kubernetes).await;
        issuer.issue(&kubernetes, &release.objects());
        until("new certificates", Duration::from_secs(30), async || {
            let now = shown(&kubernetes).await;
            (now.len() == 3 && now.iter().all(|certificate| !before.contains(certificate))).then_some(())
        })
        .await;
        trial.phase("new certificates", 0).await;

        kubernetes.delete_claim("data-quorate-1");
        kubernetes.delete("quorate-1");
        trial.phase("a volume is lost", 1).await;
        let mut ids: Vec<Value> = voters(&kubernetes).await.iter().map(|voter| voter["id"].clone()).collect();
        ids.sort_by_key(Value::as_u64);
        assert_eq!(ids, [1, 3, 4], "one is another member than before");

        let address = |pod: &str| kubernetes.look(|state| state.pods[pod].address);
        let before = ["quorate-0", "quorate-2"].map(address);
        assert!(kubernetes.evict("quorate-0"), "all are well");
        assert!(!kubernetes.evict("quorate-2"), "one is away already");
        kubernetes.until("the second eviction", |state| state.may_evict("quorate-2").then_some(())).await;
        assert!(kubernetes.evict("quorate-2"));
        trial.phase("a host with two nodes is drained", 1).await;
        let after = ["quorate-0", "quorate-2"].map(address);
        assert!(before.iter().zip(after).all(|(before, after)| *before != after), "they are elsewhere");

        let leader = voters(&kubernetes).await[0]["name"].as_str().expect("a name").to_owned();
        kubernetes.lose_host_of(&leader).await;
        kubernetes.delete(&leader);
        trial.phase("the leader's host is lost", 1).await;
        trial.finish().await;
    });
}
