//! Records the faults and events of one run in which a user's application is simulated. If the run
//! fails, the record is used to minimise the faults and to print what led to the failure.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use crate::history::History;

/// The environment variable that lists the only faults to inject, separated by commas.
pub(super) const FAULTS: &str = "QUORATE_SIM_FAULTS";

thread_local! {
    /// The record of the latest simulation on this thread.
    static LATEST: RefCell<Option<Rc<Record>>> = const { RefCell::new(None) };
}

pub(super) struct Record {
    pub history: Rc<History>,
    pub injected: RefCell<Vec<String>>,
    only: Option<BTreeSet<String>>,
}

impl Record {
    pub(super) fn begin() -> Rc<Self> {
        let only = std::env::var(FAULTS)
            .ok()
            .map(|list| list.split(',').map(|it| it.trim().into()).collect());
        let record = Rc::new(Self {
            history: Rc::default(),
            injected: RefCell::default(),
            only,
        });
        LATEST.set(Some(Rc::clone(&record)));
        record
    }

    pub(super) fn latest() -> Option<Rc<Self>> {
        LATEST.take()
    }

    /// Whether to inject a fault that the seed has drawn.
    pub(super) fn should_inject_fault(&self, kind: &str, name: &str, number: u64) -> bool {
        // Sanitize the name, because it appears in a comma-separated list and in a shell command.
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
        let fault = format!("{kind}:{name}:{number}");
        let is_allowed = self.only.as_ref().is_none_or(|only| only.contains(&fault));
        self.injected
            .borrow_mut()
            .extend(is_allowed.then_some(fault));
        is_allowed
    }
}
