//! The record of administrative acts, naively: all of them.

use quorate_machine::command::{Act, Command, Recorded, Verb};
use quorate_machine::reply::{Outcome, Refusal};

use crate::lawful::lawful;
use crate::naive::Naive;

impl Naive {
    /// Notes a command that somebody in particular asked for.
    pub(crate) fn note_act(&mut self, command: &Command, outcome: &Outcome) {
        let (Some(by), Some(verb)) = (&command.by, &command.verb) else { return };
        if *outcome == Err(Refusal::AccessChanged) || lawful(verb).is_err() {
            return;
        }
        let Some((act, namespace, subject)) = what(verb) else { return };
        let is_told = !matches!(verb, Verb::Note(note) if !note.done);
        let (time_ms, by, act, done) = (self.now_ms, by.clone(), act.into(), is_told && outcome.is_ok());
        self.acts.push(Recorded { time_ms, by, act, namespace, subject, done });
    }
}

fn what(verb: &Verb) -> Option<(Act, String, String)> {
    let here =
        |namespace: &String| if namespace.is_empty() { "default".to_owned() } else { namespace.clone() };
    let sub = |queue: &str, name: &str| match name {
        "" => format!("{queue}/default"),
        name => format!("{queue}/{name}"),
    };
    let nowhere = String::new();
    Some(match verb {
        Verb::CreateQueue(one) => (Act::CreateQueue, here(&one.namespace), one.name.clone()),
        Verb::UpdateQueue(one) => (Act::UpdateQueue, here(&one.namespace), one.name.clone()),
        Verb::DeleteQueue(one) => (Act::DeleteQueue, here(&one.namespace), one.name.clone()),
        Verb::Purge(one) => (Act::PurgeQueue, here(&one.namespace), one.name.clone()),
        Verb::Reschedule(one) => (Act::RescheduleMessage, here(&one.namespace), one.queue.clone()),
        Verb::CreateSub(one) => (Act::CreateSubscription, here(&one.namespace), sub(&one.queue, &one.name)),
        Verb::UpdateSub(one) => (Act::UpdateSubscription, here(&one.namespace), sub(&one.queue, &one.name)),
        Verb::DeleteSub(one) => (Act::DeleteSubscription, here(&one.namespace), sub(&one.queue, &one.name)),
        Verb::Seek(one) => (Act::SeekSubscription, here(&one.namespace), sub(&one.queue, &one.name)),
        Verb::Pause(one) if one.paused => {
            (Act::PauseSubscription, here(&one.namespace), sub(&one.queue, &one.name))
        }
        Verb::Pause(one) => (Act::ResumeSubscription, here(&one.namespace), sub(&one.queue, &one.name)),
        Verb::Unpark(one) if one.action == 1 => {
            (Act::RedriveMessages, here(&one.namespace), sub(&one.queue, &one.subscription))
        }
        Verb::Unpark(one) => (Act::DiscardMessages, here(&one.namespace), sub(&one.queue, &one.subscription)),
        Verb::PutUser(one) if one.user.is_none() => (Act::DeleteUser, nowhere, one.name.clone()),
        Verb::PutUser(one) if one.revision == 0 => (Act::CreateUser, nowhere, one.name.clone()),
        Verb::PutUser(one) => (Act::UpdateUser, nowhere, one.name.clone()),
        Verb::PutNamespace(one) if one.quotas.is_none() => (Act::DeleteNamespace, nowhere, one.name.clone()),
        Verb::PutNamespace(one) if one.revision == 0 => (Act::CreateNamespace, nowhere, one.name.clone()),
        Verb::PutNamespace(one) => (Act::UpdateNamespace, nowhere, one.name.clone()),
        Verb::Note(one) => (one.act(), nowhere, one.subject.clone()),
        Verb::OpenProducer(_)
        | Verb::CloseProducer(_)
        | Verb::Publish(_)
        | Verb::Attach(_)
        | Verb::Credit(_)
        | Verb::Detach(_)
        | Verb::Settle(_)
        | Verb::Transact(_)
        | Verb::Tick(_)
        | Verb::GiveNodeIds(_)
        | Verb::RaiseVersion(_)
        | Verb::BeginEpoch(_) => return None,
    })
}
