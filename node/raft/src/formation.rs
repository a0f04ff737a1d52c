//! Bootstraps a cluster from new nodes.
//!
//! Every node started with `--bootstrap` asks the others for their identities. The first node in
//! the list becomes the founder, but only if all nodes are new. It generates the cluster id and
//! numbers the nodes in list order. The founder persists its own identity, then sends each other
//! node an identity, and retries until all have persisted theirs. Only then does the log start. If
//! the founder crashes midway, it reads its stored identity and resumes with the same numbering.
//!
//! A new node that finds an existing cluster joins it as a new member (`joining.rs`). It does so
//! even if a member has its name: the node has then lost its data, and must not reuse its old id.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::peer::v1 as wire;
use quorate_simpoint::{Bug, planted};
use tokio::sync::mpsc;

use crate::hex::hex;
use crate::peers::{self, HELLO_TIMEOUT, Me};
use crate::transport::Transport;
use crate::types::{Peer, versions_from_wire};

/// How often to poll the other nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A bootstrap node's name and hello response.
type Answer = (String, wire::HelloResponse);

/// The last logged error for each bootstrap node, so that it is logged only once.
type LoggedErrors = BTreeMap<String, String>;

/// A node that has no cluster yet, and its `--bootstrap` list.
pub struct Formation {
    /// This node's name.
    pub name: String,
    /// The unique id of this node's data directory.
    pub incarnation: [u8; 16],
    /// The first members, by name, with the addresses of their peer APIs; includes this node.
    pub bootstrap: Vec<(String, String)>,
    /// Opens connections.
    pub transport: Arc<dyn Transport>,
}

/// The outcome of bootstrapping for this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Founding {
    /// All nodes are new and this one is first in the list, so it founds the cluster.
    Found,
    /// There is a cluster already: this node may join it as a new member.
    Late,
    /// The node that founds the cluster assigned this node its identity.
    Adopted {
        /// The cluster.
        cluster_id: [u8; 16],
        /// This node's id.
        node_id: u64,
    },
}

/// Why a node cannot become a member.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FormationError {
    /// The list omits this node or contains a duplicate.
    #[error("--bootstrap must include {name:?} and must not list any node twice")]
    BadList {
        /// This node.
        name: String,
    },
    /// A cluster exists, and this node is not a member.
    #[error(
        "{at} belongs to cluster {cluster}, and {name} is not a member of it: --bootstrap only forms a \
         cluster from new nodes"
    )]
    AlreadyFormed {
        /// This node.
        name: String,
        /// The node that already belongs to the cluster.
        at: String,
        /// The cluster, in hexadecimal.
        cluster: String,
    },
    /// The founding node lost its data before the cluster had started.
    #[error(
        "{at} joined cluster {cluster}, but its founding node was lost before the cluster started; nothing was \
         stored. Empty the data directories of all nodes and start again"
    )]
    FounderLost {
        /// The node that had already received its identity from the founder.
        at: String,
        /// The cluster, in hexadecimal.
        cluster: String,
    },
    /// The bootstrap nodes gave inconsistent responses.
    #[error("cannot form the cluster: {0}")]
    Confused(String),
}

impl Formation {
    fn own_bootstrap_index(&self) -> Result<usize, FormationError> {
        let bad = || FormationError::BadList {
            name: self.name.clone(),
        };
        let mut names: Vec<&str> = self
            .bootstrap
            .iter()
            .map(|(name, _)| name.as_str())
            .collect();
        let position = names
            .iter()
            .position(|name| *name == self.name)
            .ok_or_else(bad)?;
        names.sort_unstable();
        names.dedup();
        if names.len() == self.bootstrap.len() {
            Ok(position)
        } else {
            Err(bad())
        }
    }

    /// Waits until this node receives an identity from the founder, finds an existing cluster, or
    /// may found a cluster itself. Retries forever, because waiting for other nodes to start is not
    /// an error.
    pub async fn decide(
        &self,
        adoptions: &mut mpsc::Receiver<wire::AdoptRequest>,
    ) -> Result<Founding, FormationError> {
        let first = self.own_bootstrap_index()? == 0;
        let mut logged = LoggedErrors::new();
        loop {
            let answers = self.greet_all(&mut logged).await;
            if planted(Bug::AmnesiaAccepted) {
                for (_, answer) in answers.iter().flatten() {
                    if let Some(member) = answer.members.iter().find(|m| m.name == self.name) {
                        let cluster_id = answer.cluster_id.clone();
                        let node_id = member.id;
                        return parse_adopt_request(&wire::AdoptRequest {
                            cluster_id,
                            node_id,
                            ..Default::default()
                        });
                    }
                }
            }
            if let Some(founding) = decide_from_responses(&answers, first)? {
                return Ok(founding);
            }
            match tokio::time::timeout(POLL_INTERVAL, adoptions.recv()).await {
                Ok(Some(adoption)) => return parse_adopt_request(&adoption),
                Ok(None) => {
                    return Err(FormationError::Confused("the peer API has stopped".into()));
                }
                Err(_) => {}
            }
        }
    }

    /// Sends each of the first `count` nodes its identity, and retries until all have persisted
    /// theirs. Returns the members.
    pub async fn adopt_first(
        &self,
        me: &Me,
        client_addr: &str,
        count: usize,
    ) -> Result<BTreeMap<u64, Peer>, FormationError> {
        self.own_bootstrap_index()?;
        let mut logged = LoggedErrors::new();
        loop {
            let answers = self.greet_all(&mut logged).await;
            let mut members = BTreeMap::new();
            for (index, answer) in answers.iter().enumerate().take(count) {
                let id = index as u64 + 1;
                let (name, peer_addr) = self.bootstrap[index].clone();
                if name == me.name {
                    let client_addr = client_addr.to_owned();
                    let incarnation = me.incarnation;
                    let versions = me.versions;
                    members.insert(
                        id,
                        Peer {
                            name,
                            peer_addr,
                            client_addr,
                            incarnation,
                            versions,
                        },
                    );
                    continue;
                }
                let Some((_, hello)) = answer else { continue };
                if hello.cluster_id.is_empty() {
                    self.send_identity(me, id, &peer_addr, hello).await;
                } else if hello.cluster_id.as_ref() == me.cluster_id && hello.node_id == id {
                    let incarnation = hello.incarnation.as_ref().try_into();
                    let incarnation = incarnation
                        .map_err(|_| FormationError::Confused("invalid incarnation id".into()))?;
                    let client_addr = hello.client_addr.clone();
                    let versions = versions_from_wire(hello.versions)
                        .map_err(|why| FormationError::Confused(format!("{name}: {why}")))?;
                    members.insert(
                        id,
                        Peer {
                            name,
                            peer_addr,
                            client_addr,
                            incarnation,
                            versions,
                        },
                    );
                } else {
                    let at = name;
                    let name = me.name.clone();
                    return Err(FormationError::AlreadyFormed {
                        name,
                        at,
                        cluster: hex(&hello.cluster_id),
                    });
                }
            }
            if members.len() == self.bootstrap.len().min(count) {
                return Ok(members);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn send_identity(&self, me: &Me, node_id: u64, addr: &str, hello: &wire::HelloResponse) {
        let request = wire::AdoptRequest {
            cluster_id: Bytes::copy_from_slice(&me.cluster_id),
            node_id,
            incarnation: hello.incarnation.clone(),
            members: Vec::new(),
        };
        let mut client = peers::client(&self.transport, addr);
        let asked = tokio::time::timeout(HELLO_TIMEOUT, client.adopt(request)).await;
        if let Ok(Err(status)) = asked {
            tracing::warn!(
                "{} at {addr} has not accepted its cluster identity yet: {}",
                hello.name,
                status.message()
            );
        }
    }

    /// Sends a hello to each bootstrap node, and returns the responses in list order. This node's
    /// own response is made up locally. An unreachable node's response is `None`.
    async fn greet_all(&self, logged: &mut LoggedErrors) -> Vec<Option<Answer>> {
        let asked = self
            .bootstrap
            .iter()
            .map(|(name, addr)| self.greet_node(name, addr));
        let mut answers = Vec::new();
        for ((name, addr), answer) in self
            .bootstrap
            .iter()
            .zip(futures::future::join_all(asked).await)
        {
            match &answer {
                Ok(_) if logged.remove(name).is_some() => {
                    tracing::info!("{name} at {addr} is reachable")
                }
                Err(why) if logged.get(name) != Some(why) => {
                    tracing::info!("waiting for {name} at {addr}: {why}");
                    logged.insert(name.clone(), why.clone());
                }
                _ => {}
            }
            answers.push(answer.ok().map(|hello| (name.clone(), hello)));
        }
        answers
    }

    async fn greet_node(&self, name: &str, addr: &str) -> Result<wire::HelloResponse, String> {
        if name == self.name {
            return Ok(wire::HelloResponse {
                name: name.to_owned(),
                ..Default::default()
            });
        }
        let request = wire::HelloRequest {
            name: self.name.clone(),
            incarnation: Bytes::copy_from_slice(&self.incarnation),
            ..Default::default()
        };
        let answer = peers::greet(&self.transport, addr, request).await?;
        if answer.name != name {
            return Err(format!(
                "found node {:?} at that address; check --bootstrap",
                answer.name
            ));
        }
        Ok(answer)
    }
}

/// Decides what a new node should do, from the hello responses of the `--bootstrap` nodes in list
/// order. `first` is whether this node is first in that list. `None` means poll again.
///
/// One response proves that a cluster exists. Proving that none exists takes all of them.
fn decide_from_responses(
    answers: &[Option<Answer>],
    first: bool,
) -> Result<Option<Founding>, FormationError> {
    if answers
        .iter()
        .flatten()
        .any(|(_, hello)| !hello.members.is_empty() || hello.is_data_node)
    {
        return Ok(Some(Founding::Late));
    }
    if !first {
        return Ok(None);
    }
    let mut left_behind = None;
    for (place, answer) in (1..).zip(answers) {
        match answer {
            Some((_, hello)) if hello.cluster_id.is_empty() => {}
            // The responding node already has an id. If that is its list position and its log is
            // empty, a founder assigned the id and was then lost. Any other id came from a running
            // cluster.
            Some((at, hello)) if hello.node_id == place && has_empty_log(hello) => {
                let at = at.clone();
                let cluster = hex(&hello.cluster_id);
                left_behind.get_or_insert(FormationError::FounderLost { at, cluster });
            }
            _ => return Ok(None),
        }
    }
    left_behind.map_or(Ok(Some(Founding::Found)), Err)
}

/// Whether the node has opened its log and found it empty. A response without a log or member list
/// does not count: a starting node briefly reports neither, even if it has stored data.
fn has_empty_log(hello: &wire::HelloResponse) -> bool {
    !hello.tails.is_empty() && hello.tails.iter().all(|tail| tail.last.is_none())
}

fn parse_adopt_request(request: &wire::AdoptRequest) -> Result<Founding, FormationError> {
    let cluster_id = request.cluster_id.as_ref().try_into();
    let cluster_id =
        cluster_id.map_err(|_| FormationError::Confused("invalid cluster id".into()))?;
    Ok(Founding::Adopted {
        cluster_id,
        node_id: request.node_id,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new() -> Option<Answer> {
        Some(Answer::default())
    }

    /// The hello response of a node that has an identity but reports no members. `entries` is
    /// `None` if its log is not open yet.
    fn node(node_id: u64, entries: Option<u64>) -> Option<Answer> {
        let last = |index| {
            (index > 0).then_some(wire::LogId {
                term: 1,
                node: 1,
                index,
            })
        };
        let tails = Vec::from_iter(entries.map(|index| wire::ShardTail {
            shard: 0,
            last: last(index),
        }));
        let cluster_id = Bytes::from_static(&[7; 16]);
        Some((
            String::new(),
            wire::HelloResponse {
                node_id,
                cluster_id,
                tails,
                ..Default::default()
            },
        ))
    }

    fn member(node_id: u64) -> Option<Answer> {
        let (name, hello) = node(node_id, Some(9))?;
        Some((
            name,
            wire::HelloResponse {
                members: vec![wire::Member::default()],
                ..hello
            },
        ))
    }

    /// What the first node concludes from the answers of the second and the third.
    fn first_node_decision(
        second: Option<Answer>,
        third: Option<Answer>,
    ) -> Result<Option<Founding>, FormationError> {
        decide_from_responses(&[new(), second, third], true)
    }

    #[test]
    fn only_the_first_node_bootstraps_and_only_if_all_nodes_are_new() {
        assert_eq!(
            first_node_decision(new(), new()).unwrap(),
            Some(Founding::Found)
        );
        assert_eq!(
            decide_from_responses(&[new(), new(), new()], false).unwrap(),
            None
        );
        assert_eq!(
            first_node_decision(new(), None).unwrap(),
            None,
            "one is silent"
        );
        assert_eq!(
            first_node_decision(new(), node(3, None)).unwrap(),
            None,
            "one is starting"
        );
        assert_eq!(
            first_node_decision(None, member(3)).unwrap(),
            Some(Founding::Late)
        );
    }

    #[test]
    fn data_node_proves_that_the_cluster_exists() {
        let mut data_node = node(3, None);
        data_node.as_mut().unwrap().1.is_data_node = true;
        assert_eq!(
            first_node_decision(None, data_node).unwrap(),
            Some(Founding::Late)
        );
    }

    /// `FounderLost` tells the operator to empty all data directories, so it must never be wrong.
    #[test]
    fn cluster_counts_as_unformed_only_if_every_node_reports_empty_storage() {
        let adopted = || node(2, Some(0));
        assert!(
            first_node_decision(adopted(), new()).is_err()
                && first_node_decision(adopted(), node(3, Some(0))).is_err()
        );
        assert_eq!(
            decide_from_responses(&[new(), adopted(), new()], false).unwrap(),
            None,
            "the founder may be at it"
        );
        assert_eq!(
            first_node_decision(adopted(), member(3)).unwrap(),
            Some(Founding::Late),
            "the second only lags"
        );
        for (third, why) in [
            (None, "it is silent"),
            (node(3, None), "it is opening its log"),
            (node(3, Some(9)), "it is about to name its members"),
            (node(5, Some(0)), "it joins as a new member"),
        ] {
            assert_eq!(
                first_node_decision(adopted(), third).unwrap(),
                None,
                "{why}"
            );
        }
    }
}
