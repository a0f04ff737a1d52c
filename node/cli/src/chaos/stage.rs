//! The cluster, gateways and processes of one chaos trial. Faults act on these.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::command::Detach;
use quorate_machine::read;
use quorate_node::shards::ShardId;
use quorate_testing::Nodes;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::gateway::Gateway;
use super::process::{self, Environment, Group};

pub(super) const POLL: Duration = Duration::from_millis(20);
/// A running client reconnects within this time. A consumer session that is still disconnected
/// afterwards belongs to a dead worker.
const RECONNECT: Duration = Duration::from_millis(700);

pub(super) struct Stage {
    pub nodes: Nodes,
    /// The workers' own AMQP gateway. It is separate from the check's gateway, so that it can be
    /// killed together with the workers.
    pub workers_gateway: Gateway,
    pub checks_gateway: Gateway,
    pub workers: Mutex<Vec<Worker>>,
    pub check: Mutex<Option<Group>>,
    pub setup: Mutex<Option<Group>>,
    commands: Vec<String>,
    /// A scratch directory for the user's commands, new for each trial.
    scratch: PathBuf,
    logs: Option<PathBuf>,
}

pub(super) struct Worker {
    /// Index of the `--worker` command that this process runs.
    pub index: usize,
    pub group: Group,
    /// Whether this worker took over from a paused one. Replacements are not restarted.
    pub is_replacement: bool,
}

/// Consumer sessions, by shard.
pub(super) struct Sessions(Vec<(ShardId, u64)>);

impl Stage {
    pub(super) fn new(
        nodes: Nodes,
        commands: &[String],
        scratch: &Path,
        logs: Option<&Path>,
    ) -> io::Result<Self> {
        Ok(Self {
            workers_gateway: Gateway::new("workers", nodes.endpoints())?,
            checks_gateway: Gateway::new("check", nodes.endpoints())?,
            nodes,
            workers: Mutex::default(),
            check: Mutex::default(),
            setup: Mutex::default(),
            commands: commands.into(),
            scratch: scratch.into(),
            logs: logs.map(Into::into),
        })
    }

    /// Kills the user's processes, and stops the cluster.
    pub(super) async fn stop(&self) {
        drop((
            self.check.lock().take(),
            std::mem::take(&mut *self.workers.lock()),
            self.setup.lock().take(),
        ));
        self.workers_gateway.kill();
        self.checks_gateway.kill();
        self.nodes.stop().await;
    }

    /// Starts the setup command or the check. Its output goes to `NAME.log`.
    pub(super) fn start(&self, name: &str, command: &[OsString]) -> io::Result<Group> {
        self.start_command_with_gateway(&self.checks_gateway, name, command)
    }

    fn start_command_with_gateway(
        &self,
        gateway: &Gateway,
        name: &str,
        command: &[OsString],
    ) -> io::Result<Group> {
        let env: Environment = vec![
            ("QUORATE_ENDPOINT", self.nodes.endpoints().join(",").into()),
            ("QUORATE_HTTP_URL", self.nodes.http_url().into()),
            ("QUORATE_AMQP_URL", gateway.url()?.into()),
            ("QUORATE_CHAOS_DIR", self.scratch.clone().into()),
            // Disable Python's output buffering, since a killed worker would lose its buffered
            // output.
            ("PYTHONUNBUFFERED", "1".into()),
        ];
        Group::start(
            command,
            &env,
            self.logs
                .as_ref()
                .map(|logs| logs.join(format!("{name}.log")))
                .as_deref(),
        )
    }

    /// Starts each worker that is not running. With `as_replacements`, starts a second instance of
    /// each.
    pub(super) fn start_workers(&self, as_replacements: bool) -> io::Result<()> {
        self.workers_gateway.start()?;
        let mut workers = self.workers.lock();
        for (index, command) in self.commands.iter().enumerate() {
            if as_replacements
                || workers
                    .iter()
                    .all(|it| it.index != index || it.is_replacement)
            {
                let name = format!("worker-{}", index + 1);
                let group = self.start_command_with_gateway(
                    &self.workers_gateway,
                    &name,
                    &process::shell_command(command),
                )?;
                workers.push(Worker {
                    index,
                    group,
                    is_replacement: as_replacements,
                });
            }
        }
        Ok(())
    }

    pub(super) fn has_workers(&self) -> bool {
        !self.commands.is_empty()
    }

    pub(super) fn signal_workers(&self, signal: Signal) {
        self.workers
            .lock()
            .iter()
            .for_each(|worker| worker.group.signal(signal));
    }

    pub(super) fn signal_check(&self, signal: Signal) {
        self.check
            .lock()
            .iter()
            .for_each(|check| check.signal(signal));
    }

    pub(super) fn sessions(&self) -> Sessions {
        let of_shard = |(_, shard): (usize, quorate_node::shards::Shard)| {
            let consumers = read::consumers(&shard.state().read()).unwrap_or_default();
            consumers
                .into_iter()
                .map(move |it| (shard.id(), it.consumer))
        };
        Sessions(
            self.nodes
                .leaders()
                .into_iter()
                .flat_map(of_shard)
                .collect(),
        )
    }

    /// Ends each session in `sessions` that is still disconnected `RECONNECT` after `since`,
    /// without waiting for the session timeout. This does not count as a failed attempt for the
    /// session's messages. The session of an HTTP receive is never marked as disconnected, so its
    /// leases run until they expire.
    pub(super) async fn end_abandoned_sessions(&self, sessions: &Sessions, since: Instant) {
        sleep(RECONNECT.saturating_sub(since.elapsed())).await;
        for (_, shard) in self.nodes.leaders() {
            let consumers = read::consumers(&shard.state().read()).unwrap_or_default();
            for one in consumers
                .iter()
                .filter(|it| sessions.0.contains(&(shard.id(), it.consumer)))
            {
                if one.is_away {
                    let detach = Detach {
                        consumer: one.consumer,
                        generation: one.generation,
                        died: false,
                    };
                    // If this fails, the session ends by its timeout.
                    drop(shard.proposer.propose(detach.into()).await);
                }
            }
        }
    }
}
