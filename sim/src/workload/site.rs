//! Places the queues and actors of a workload in the namespaces and partitions of a layout.

use std::fmt;

use quorate_client::Client;

use super::plan::{Role, WorkloadPlan};
use crate::seed::Rng;

/// The namespace or partition in which an actor's calls run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Site {
    pub(crate) namespace: &'static str,
    /// The partition that the actor's client is bound to.
    pub(crate) partition: Option<u32>,
}

impl Site {
    /// A whole namespace, without binding to one partition.
    pub(crate) fn whole(namespace: &'static str) -> Self {
        Self {
            namespace,
            partition: None,
        }
    }

    /// One partition of the same namespace.
    pub(crate) fn at(self, partition: u32) -> Self {
        Self {
            partition: Some(partition),
            ..self
        }
    }

    /// Derives a client for this namespace or partition from a client for the namespace `default`.
    pub(crate) fn client(self, client: Client) -> Client {
        let whole = if self.namespace == "default" {
            client
        } else {
            client.in_namespace(self.namespace)
        };
        match self.partition {
            Some(partition) => whole.partition(partition),
            None => whole,
        }
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.namespace)?;
        self.partition
            .map_or(Ok(()), |partition| write!(f, "@{partition}"))
    }
}

impl WorkloadPlan {
    /// The namespace and partition of the plan's `nth` queue. The queue uses only one partition,
    /// because the history identifies messages by position alone.
    pub(crate) fn site_of_queue(&self, nth: usize) -> Site {
        let namespaces = &self.layout.namespaces;
        let whole = Site::whole(namespaces[nth % namespaces.len()]);
        match self.layout.partitions {
            count @ 2.. if !self.queues[nth].total => {
                whole.at(1 + (self.seed % 64 + nth as u64) as u32 % (count - 1))
            }
            _ => whole,
        }
    }

    pub(crate) fn site_of_actor(&self, nth: usize) -> Site {
        // Actors with the same role share their queues, so derive the namespace from the role.
        let any = |role: &str| {
            Site::whole(Rng::new(self.seed, role).pick::<&str>(&self.layout.namespaces))
        };
        match &self.actors[nth].role {
            Role::Producer(plan) => self.site_of_queue(plan.queue),
            Role::Consumer(plan) => self.site_of_queue(plan.queue),
            Role::Reader(_) => {
                self.single_partition_site(self.site_of_queue(nth % self.queues.len()))
            }
            Role::Flows(_) => Site::whole(self.layout.busiest_namespace()),
            Role::Admin(_) => any("site/admin"),
            Role::AllFeatures(_) => any("site/all-features"),
            Role::Recreate(_) => any("site/recreate"),
            Role::Bulk(_) => any("site/bulk"),
            Role::Users(_) => any("site/users"),
            Role::Scheduling(_) => any("site/schedules"),
            Role::Copying(_) => any("site/copy"),
            Role::Routing(_) => any("site/exchanges"),
        }
    }

    /// Narrows a partitioned namespace to one partition. Use it for reads that must reflect a
    /// single log index, rather than a sum over partitions.
    pub(crate) fn single_partition_site(&self, site: Site) -> Site {
        if self.layout.partitions > 0 {
            site.at(site.partition.unwrap_or(0))
        } else {
            site
        }
    }

    /// Every namespace, and each partition that stores one of the plan's queues.
    pub(crate) fn sites(&self) -> Vec<Site> {
        let whole = self.layout.namespaces.iter().copied().map(Site::whole);
        let mut sites =
            Vec::from_iter(whole.chain((0..self.queues.len()).map(|nth| self.site_of_queue(nth))));
        sites.sort();
        sites.dedup();
        sites
    }

    /// The namespace and partition of the plan's queue with this name.
    pub(crate) fn find_queue(&self, name: &str) -> Option<Site> {
        self.queues
            .iter()
            .position(|queue| queue.name == name)
            .map(|nth| self.site_of_queue(nth))
    }
}
