//! The client-facing form of errors that concern shards and the catalogue.

use quorate_machine::limits::NODE_NAME_BYTES_MAX;

use super::describe::{Describe, Description, truncate};
use super::reason::Reason;
use super::{CatalogueError, CommandError, LeadError, Unfit};
use crate::shards::{FIRST, ShardId};

pub(crate) fn wrong_shard(right: ShardId) -> Description {
    Description::new(
        Reason::WrongShard,
        format!("the namespace is in shard {right}"),
    )
    .with([("shard", &right)])
}

pub(crate) fn client_too_old(shard: ShardId) -> Description {
    let message = match shard {
        FIRST => "the cluster has data shards, which this client does not know of".into(),
        _ => format!("the namespace is in shard {shard}, and this client knows only shard 0"),
    };
    Description::new(Reason::ClientTooOld, message).with([("shard", &shard)])
}

pub(crate) fn partitioned(queue: &str) -> Description {
    let message = format!(
        "queue {queue:?} is partitioned, and this client would see only one of its partitions"
    );
    Description::new(Reason::ClientTooOld, message).with([("queue", &queue)])
}

pub(crate) fn no_partitions() -> Description {
    Description::new(Reason::Invalid, "partitions need format version 6")
        .action("run `quorate cluster upgrade finalize`")
}

pub(crate) fn in_transit(why: &str) -> Description {
    Description::new(
        Reason::InTransit,
        format!("the request is committed, but {why}"),
    )
}

pub(crate) fn unknown_shard(id: ShardId) -> Description {
    let message = match id {
        FIRST => "shard 0 is not a data shard: its replicas are the voting members".into(),
        _ => format!("shard {id} not found"),
    };
    Description::new(Reason::UnknownShard, message).with([("shard", &id)])
}

pub(crate) fn shard_down(id: ShardId) -> Description {
    Description::new(
        Reason::NoQuorum,
        format!("shard {id} has no leader, or it does not answer"),
    )
    .with([("shard", &id)])
}

/// The error for a namespace that a split is moving. Its reason code is `NO_QUORUM`, because
/// released clients retry on that code. The retry tells them the namespace's new shard.
pub(crate) fn namespace_moving() -> Description {
    Description::new(Reason::NoQuorum, "the namespace is moving to another shard")
        .with([("cause", &"split")])
        .action("retry after the split; if `quorate shard list` shows no progress, check that its shards have leaders")
}

pub(crate) fn catalogue_outdated() -> Description {
    let message = "this node has not reached the leader of shard 0 within --catalogue-max-age, so its users may be \
                   out of date";
    Description::new(Reason::NoQuorum, message)
        .with([("setting", &"catalogue-max-age")])
        .action("restore the majority of shard 0, or the network to it")
}

impl Describe for CatalogueError {
    fn describe(&self) -> Description {
        match self {
            Self::Shard(e) => CommandError::from(e.clone()).describe(),
            Self::NeedsUpgrade => {
                Description::new(Reason::Invalid, "data shards need format version 6")
                    .action("run `quorate cluster upgrade finalize`")
            }
            Self::NeedsVersion(version) => Description::new(
                Reason::Invalid,
                format!("this needs format version {version}"),
            )
            .action("run `quorate cluster upgrade finalize`"),
            Self::UnknownNode(name) => LeadError::UnknownMember(name.clone()).describe(),
            Self::UnknownShard(id) => unknown_shard(*id),
            Self::Unfit { name, problem } => LeadError::Unfit(Unfit::new(
                &truncate(name.clone(), NODE_NAME_BYTES_MAX),
                problem,
            ))
            .describe(),
            Self::Busy(why) => Description::new(Reason::Overloaded, why)
                .action("check `quorate shard list`, then retry"),
            Self::Lagging(shards) => {
                let shards = shards
                    .iter()
                    .map(ShardId::to_string)
                    .collect::<Vec<_>>()
                    .join(",");
                let message = format!(
                    "the change is committed, but these shards have not confirmed it: {shards}"
                );
                Description::new(Reason::ShardsLagging, message).with([("shards", &shards)])
            }
        }
    }
}
