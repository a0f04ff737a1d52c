//! Bookkeeping for comparing recursive schemas with bounded work.
//!
//! A claim is a statement such as "this type can read that one". A claim is assumed to be true
//! while it is being checked, which ends the recursion. If it turns out to be false, all claims
//! proved in the meantime are forgotten, because they may depend on it.

use std::collections::{BTreeMap, BTreeSet};

use crate::Incompatible;
use crate::limits::COMPARISON_STEPS_MAX;

/// The maximum recursion depth of a schema comparison. References can nest types far deeper than
/// the schema's text does.
const NESTED_CLAIMS_MAX: usize = 200;
/// The steps charged for each new pair of types to compare. A pair may be stored, together with an
/// error, so this charge also bounds memory use.
const CLAIM_STEPS: usize = 16;

pub(crate) struct Proofs<Claim> {
    held: BTreeSet<Claim>,
    /// The compatibility claims in `held`, oldest first. When a claim fails, the later claims are
    /// forgotten, because they may have relied on it.
    trail: Vec<Claim>,
    refuted: BTreeMap<Claim, Incompatible>,
    depth: usize,
    steps: usize,
}

/// A handle to a compatibility claim that is being checked: its index in `Proofs::trail`.
pub(crate) struct Attempt(usize);

impl<Claim> Default for Proofs<Claim> {
    fn default() -> Self {
        Self {
            held: BTreeSet::new(),
            trail: Vec::new(),
            refuted: BTreeMap::new(),
            depth: 0,
            steps: 0,
        }
    }
}

impl<Claim: Clone + Ord> Proofs<Claim> {
    /// Adds `steps` to the comparison's work. Once the limit is exceeded, every call fails.
    pub(crate) fn charge(&mut self, steps: usize) -> Result<(), Incompatible> {
        self.steps = self.steps.saturating_add(steps);
        (self.steps <= COMPARISON_STEPS_MAX).ok_or_else(Incompatible::too_costly)
    }

    /// Starts checking a claim, such as "this type reads that one". Returns `None` if it is already
    /// proved or being checked. Otherwise the caller checks it, and passes the verdict to
    /// [`Self::end`].
    pub(crate) fn begin(&mut self, claim: Claim) -> Result<Option<Attempt>, Incompatible> {
        self.charge(1)?;
        if let Some(failure) = self.refuted.get(&claim) {
            return Err(failure.clone());
        }
        if self.held.contains(&claim) {
            return Ok(None);
        }
        self.charge(match self.depth {
            NESTED_CLAIMS_MAX.. => usize::MAX,
            _ => CLAIM_STEPS,
        })?;
        self.depth += 1;
        self.held.insert(claim.clone());
        self.trail.push(claim);
        Ok(Some(Attempt(self.trail.len() - 1)))
    }

    pub(crate) fn end(
        &mut self,
        Attempt(position): Attempt,
        verdict: Result<(), Incompatible>,
    ) -> Result<(), Incompatible> {
        self.depth -= 1;
        if let Err(failure) = &verdict {
            self.refuted
                .insert(self.trail[position].clone(), failure.clone());
            for claim in self.trail.drain(position..) {
                self.held.remove(&claim);
            }
        }
        verdict
    }

    /// Returns the comparison's final verdict. If the work limit was exceeded, returns the work
    /// limit error instead, because any other failure may only be a consequence of the limit.
    pub(crate) fn conclude(
        mut self,
        verdict: Result<(), Incompatible>,
    ) -> Result<(), Incompatible> {
        self.charge(0).and(verdict)
    }
}

#[test]
fn what_was_proved_under_a_failed_assumption_is_forgotten() {
    let mut proofs = Proofs::default();
    let outer = proofs.begin("outer").unwrap().unwrap();
    let inner = proofs.begin("inner").unwrap().unwrap();
    assert!(proofs.begin("outer").unwrap().is_none());
    proofs.end(inner, Ok(())).unwrap();
    assert!(proofs.begin("inner").unwrap().is_none());

    let failure = Incompatible::new("differs");
    proofs.end(outer, Err(failure.clone())).unwrap_err();
    assert_eq!(proofs.begin("outer").err(), Some(failure));
    assert!(proofs.begin("inner").unwrap().is_some());
}
