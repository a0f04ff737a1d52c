//! Sends workflow steps, signals, cancels and resumes in the reference model.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{Address, AddressKind, Cancel, Entry, EntryKind};
use quorate_machine::message::Message;
use quorate_machine::reply::{PositionRun, Refusal};
use quorate_terms::workflows::RunState;

use super::compare::finished_state;
use super::{Retention, Run, journal_limits};
use crate::fields::require;
use crate::naive::{At, Naive, Queue};
use crate::partitions::{Source, partition};

fn decode_body(message: &Bytes) -> Bytes {
    Message::decode(message.clone()).unwrap_or_default().body
}

fn check_unfinished(run: &Run) -> Result<(), Refusal> {
    let id = run.id.clone();
    finished_state(run).map_or(Ok(()), |state| Err(Refusal::RunFinished { id, state }))
}

impl Naive {
    /// Runs `work`, which publishes one message, with that message linked to a workflow run by
    /// `address`.
    pub(crate) fn with_address<T>(
        &mut self,
        address: Option<Address>,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.transit.address = address;
        let result = work(self);
        self.transit.address = None;
        result
    }

    /// Publishes a workflow step, signal, cancel or resume, as `address` describes.
    pub(crate) fn publish_addressed(
        &mut self,
        namespace: &str,
        name: &str,
        messages: &[Bytes],
        attributes: u32,
        address: &Address,
    ) -> Result<Vec<PositionRun>, Refusal> {
        let is_relayed = self.transit.source != Source::Client;
        let queue = self.queue_in_any_partition(namespace, name)?;
        match address.kind() {
            AddressKind::Step => {
                queue.check_messages(messages, attributes)?;
                self.publish_step(namespace, name, messages, address)
            }
            // The relayed signal was already confirmed to its sender, so it must not be lost. If a
            // plain queue has replaced the workflow, store the signal as an ordinary message.
            AddressKind::Signal if is_relayed && !queue.settings.workflow() => self
                .with_address(None, |own| {
                    own.place_in_partitions(namespace, name, messages)
                }),
            _ if is_relayed && !queue.settings.workflow() => Ok(Vec::new()),
            _ => {
                require(queue.settings.workflow(), "workflow")?;
                require(
                    is_relayed || decode_body(&messages[0]).len() <= 1 << 20,
                    "value",
                )?;
                self.place_in_partitions(namespace, name, messages)
            }
        }
    }

    /// Handles a message for a workflow run, once it has reached the run's partition.
    pub(crate) fn send_to_run(
        &mut self,
        namespace: &str,
        workflow: &str,
        message: &Bytes,
        address: &Address,
    ) -> Result<Vec<PositionRun>, Refusal> {
        self.collect_finished();
        let now_ms = self.now_ms;
        let can_refuse =
            self.transit.source == Source::Client && address.kind() != AddressKind::CancelChild;
        let queue = self.queue_in_any_partition(namespace, workflow)?;
        let position = queue.find_run(&address.run);
        let signal = Entry {
            name: address.name.clone(),
            id: address.id.clone(),
            value: decode_body(message),
            ..Entry::of(EntryKind::Signal)
        };
        let is_new = match (position, address.kind()) {
            (None, _) if can_refuse => {
                let workflow = workflow.into();
                let id = address.run.clone();
                return Err(Refusal::UnknownRun { workflow, id });
            }
            (None, AddressKind::Signal) => {
                let argument = address.run.clone();
                queue.keep_orphan_signal(
                    partition(namespace),
                    Entry { argument, ..signal },
                    now_ms,
                )?;
                true
            }
            (None, _) => false,
            (Some(position), AddressKind::Signal) => {
                queue.append_signal(position, signal, can_refuse, now_ms)?
            }
            (Some(position), _) => {
                self.cancel_or_resume_run(namespace, workflow, position, address, can_refuse)?
            }
        };
        Ok(vec![PositionRun {
            first_position: position.unwrap_or(0),
            count: 1,
            duplicate: !is_new,
        }])
    }

    /// Whether a relayed message may be accepted ahead of blocked ones. It must have reached its
    /// workflow's partition, and either start a child run or be addressed to an unfinished run.
    pub(crate) fn may_overtake(
        &mut self,
        namespace: &str,
        workflow: &str,
        address: &Address,
    ) -> bool {
        self.collect_finished();
        let is_passing = self.is_passing_through();
        let Ok(queue) = self.queue_in_any_partition(namespace, workflow) else {
            return false;
        };
        let stays = !is_passing || queue.partitioning.is_none();
        if !queue.settings.workflow() || !stays {
            return false;
        }
        if address.kind() == AddressKind::Step {
            return true;
        }
        let run = queue.find_run(&address.run);
        let Some(position) = run.filter(|it| finished_state(&queue.runs[it]).is_none()) else {
            return false;
        };
        let (queue, sub) = queue.default_sub_mut().ids();
        let parent = self.awaited_step_at(queue, sub, position);
        address.kind() != AddressKind::CancelChild
            || parent.map(|call| call.outcome.caller.clone()) == address.caller
    }

    /// Cancels or resumes a run. Returns false if that changes nothing.
    fn cancel_or_resume_run(
        &mut self,
        namespace: &str,
        workflow: &str,
        position: u64,
        address: &Address,
        can_refuse: bool,
    ) -> Result<bool, Refusal> {
        let now_ms = self.now_ms;
        let kind = address.kind();
        let (queue, sub) = self
            .queue_in_any_partition(namespace, workflow)?
            .default_sub_mut()
            .ids();
        let parent = self
            .awaited_step_at(queue, sub, position)
            .map(|call| call.outcome.caller.clone());
        let queue = self.queue_in_any_partition(namespace, workflow)?;
        let run = &queue.runs[&position];
        if let Some(state) = finished_state(run) {
            let is_repeat = state == RunState::Cancelled && kind != AddressKind::Resume;
            return if can_refuse && !is_repeat {
                check_unfinished(run).map(|()| false)
            } else {
                Ok(false)
            };
        }
        let row = queue.subs["default"].row(position);
        let has_begun = run.records > 0 || row.leases > 0;
        match kind {
            AddressKind::CancelChild if parent != address.caller => return Ok(false),
            AddressKind::Resume => {
                let entry = Entry {
                    ignores_arguments: address.ignores_arguments,
                    republishes: address.republishes,
                    ..Entry::of(EntryKind::Resume)
                };
                let was_resumed = run.entries.last().is_some_and(|it| {
                    Entry {
                        time_ms: 0,
                        ..it.clone()
                    } == entry
                });
                match was_resumed {
                    true => queue.wake(position, true),
                    false => queue.deliver_entry(position, entry, now_ms),
                }
            }
            _ if kind == AddressKind::ForceCancel || !has_begun && row.at != At::Unseen => {
                let cancel = Cancel {
                    queue: workflow.into(),
                    position,
                    ..Cancel::default()
                };
                let bound = quorate_terms::partitions::bind(namespace, partition(namespace));
                self.cancel_in_any_state(&bound, &cancel)?;
            }
            _ if run.has_entry(EntryKind::Cancel) => {
                queue.wake(position, true);
                return Ok(false);
            }
            _ => queue.deliver_entry(position, Entry::of(EntryKind::Cancel), now_ms),
        }
        Ok(true)
    }
}

impl Queue {
    /// Appends a signal to a workflow run's journal. Returns false if the run already has a signal
    /// with this id.
    fn append_signal(
        &mut self,
        position: u64,
        signal: Entry,
        can_refuse: bool,
        now_ms: u64,
    ) -> Result<bool, Refusal> {
        let (entries, bytes) = journal_limits(&self.settings);
        let expires_ms = now_ms + self.run_retention_ms();
        let run = self.run_mut(position);
        let start = run
            .entries
            .iter()
            .rposition(|it| it.kind() == EntryKind::Started)
            .unwrap_or(0) as u64;
        if run
            .signal_ids
            .get(&signal.id)
            .is_some_and(|(number, until_ms)| *number >= start || *until_ms > now_ms)
        {
            return Ok(false);
        }
        if can_refuse {
            check_unfinished(run)?;
            run.check_capacity(|_| true, entries, bytes)?;
        }
        if !signal.id.is_empty() {
            run.signal_ids
                .insert(signal.id.clone(), (run.entries.len() as u64, expires_ms));
        }
        match run.ended_ms {
            Some(_) => run.push(signal, now_ms),
            None => self.deliver_entry(position, signal, now_ms),
        }
        Ok(true)
    }

    /// Keeps a relayed signal even though its workflow run does not exist. The signal is recorded
    /// in a failed placeholder run at position 0.
    fn keep_orphan_signal(
        &mut self,
        partition: u32,
        signal: Entry,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        match self.runs.get_mut(&0) {
            Some(run) if run.retention == Retention::Expiring => return Err(Refusal::Postponed),
            Some(run) if run.retention == Retention::Kept => {
                run.push(signal, now_ms);
                run.ended_ms = Some(now_ms);
            }
            _ => {
                let mut run = Run::new(format!("@{partition}.0"), &Message::default(), now_ms);
                run.push(signal, now_ms);
                let last = Entry {
                    error: "signals arrived for runs that do not exist".into(),
                    ..Entry::of(EntryKind::Failed)
                };
                run.end(last, now_ms);
                self.runs.insert(0, run);
            }
        }
        Ok(())
    }
}
