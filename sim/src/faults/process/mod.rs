//! Process faults: crashes, pauses, restarts, address changes and member removal.

mod change_address;
mod crash;
mod crash_all;
mod crash_at_start;
mod crash_installing;
mod depose;
mod pause;
mod pause_client;
mod remove;
mod rolling;

pub(super) use change_address::Move;
pub(super) use crash::Crash;
pub(super) use crash_all::CrashAll;
pub(super) use crash_at_start::CrashAtStart;
pub(super) use crash_installing::CrashInstalling;
pub(super) use depose::Depose;
pub(super) use pause::Pause;
pub(super) use pause_client::PauseClient;
pub(super) use remove::Remove;
pub(super) use rolling::Rolling;

use super::FaultContext;
use crate::disk::{Failure, Loss};

/// Schedules a crash `ops` disk operations from now. If `after` is set, that operation completes
/// first. A crash with torn writes ignores `after`, and always happens during the operation.
fn schedule_crash(site: &FaultContext<'_>, node: usize, ops: u64, after: bool, loss: Loss) {
    let medium = site.world.nodes[node].medium();
    let mut medium = medium.borrow_mut();
    let op = medium.ops() + ops;
    medium.trouble.failure = Some(Failure {
        op,
        after: after && loss != Loss::Torn,
        loss,
    });
}
