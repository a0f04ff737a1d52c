//! Fault plans: drawn from a seed, and written as text such as
//! `kill-before-ack@3:1s,kill-leader@1:500ms`.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;

use crate::units::duration;

const DURATION_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// Kill the workers just before an acknowledgement applies
    KillBeforeAck,
    /// Kill the workers just after an acknowledgement has applied
    KillAfterAck,
    /// Commit a publish, and lose its response
    LoseResponse,
    /// Pause the workers past their leases, while replacements take over
    PauseWorker,
    /// Kill the leader before it answers a committed write
    KillLeader,
    /// Cut the leader off from the other nodes during a write
    IsolateLeader,
    /// Refuse publishes as if their queue were full: in a worker's transaction, or to a queue with
    /// a limit
    FillQueue,
    /// Kill the workers just before the result of a workflow's step is recorded
    KillBeforeStep,
    /// Kill the workers just after the result of a workflow's step is recorded
    KillAfterStep,
    /// Replay each workflow run after every journal write, throughout the test
    Replay,
}

impl Kind {
    /// The kinds of fault that a seed draws by default. Adding one would change every seed's plan.
    pub(super) const DRAWN: [Self; 7] = [
        Self::KillBeforeAck,
        Self::KillAfterAck,
        Self::LoseResponse,
        Self::PauseWorker,
        Self::KillLeader,
        Self::IsolateLeader,
        Self::FillQueue,
    ];

    pub(super) fn kills_workers(self) -> bool {
        matches!(self, Self::KillBeforeAck | Self::KillAfterAck) || self.aims_at_steps()
    }

    fn aims_at_steps(self) -> bool {
        matches!(self, Self::KillBeforeStep | Self::KillAfterStep)
    }

    /// The durations that a seed chooses from, in milliseconds. The first is the default.
    fn durations_ms(self) -> &'static [u64] {
        match self {
            Self::KillBeforeAck | Self::KillAfterAck => &[2000, 1000, 0],
            Self::KillBeforeStep | Self::KillAfterStep => &[0, 1000],
            Self::Replay => &[0],
            Self::LoseResponse => &[0, 0, 2000],
            Self::PauseWorker => &[10, 3, 20, 40],
            Self::KillLeader => &[500, 1500],
            Self::IsolateLeader => &[3000, 500],
            Self::FillQueue => &[1000, 2000],
        }
    }

    pub(super) fn name(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub kind: Kind,
    /// Which occurrence of the trigger starts the fault. If another fault is active at that time,
    /// the fault starts at a later occurrence.
    pub at: u64,
    /// Only workflow steps with this name trigger the fault, such as `reserve` or `reserve#2`.
    pub step: Option<String>,
    /// The meaning of the duration depends on the kind of fault: see docs/chaos.md.
    pub duration: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Plan(pub Vec<Fault>);

impl Plan {
    /// Draws three or four faults from a seed. Most trigger early, so that short tests hit them
    /// too.
    pub(super) fn draw(seed: u64, kinds: &[Kind]) -> Self {
        let mut state = seed;
        // This is SplitMix64. It is implemented here because a library's generator could change,
        // and that would change the plan of every seed.
        let mut below = |end: usize| {
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            ((mixed ^ (mixed >> 31)) % end as u64) as usize
        };
        let mut faults = Vec::new();
        for nth in 0..3 + below(2) {
            // The seed selects the first fault's kind directly, so that consecutive seeds cover all
            // kinds.
            let kind = kinds[if nth == 0 {
                (seed % kinds.len() as u64) as usize
            } else {
                below(kinds.len())
            }];
            let latest = if nth == 0 { 2 } else { [3, 8, 20][below(3)] };
            let at = 1 + below(latest) as u64;
            let choices = kind.durations_ms();
            faults.push(Fault {
                kind,
                at: if kind == Kind::Replay { 1 } else { at },
                step: None,
                duration: Duration::from_millis(choices[below(choices.len())]),
            });
        }
        let mut has_replay = false;
        faults.retain(|fault| {
            fault.kind != Kind::Replay || !std::mem::replace(&mut has_replay, true)
        });
        Self(faults)
    }
}

impl Fault {
    pub(super) fn replay() -> Self {
        Self {
            kind: Kind::Replay,
            at: 1,
            step: None,
            duration: Duration::ZERO,
        }
    }

    /// Whether this workflow step triggers the fault. `step` is the step's name, with an optional
    /// occurrence number, as in `reserve#2`.
    pub(super) fn is_aimed_at(&self, step: &str) -> bool {
        let base = step.rsplit_once('#').map_or(step, |(base, _)| base);
        self.step
            .as_deref()
            .is_none_or(|name| name == step || name == base)
    }

    /// Copies of this fault with each of the other possible durations, longest first.
    pub(super) fn with_other_durations(&self) -> Vec<Self> {
        let all = BTreeSet::from_iter(
            self.kind
                .durations_ms()
                .iter()
                .map(|ms| Duration::from_millis(*ms)),
        );
        all.into_iter()
            .rev()
            .filter(|it| *it != self.duration)
            .map(|duration| Self {
                duration,
                ..self.clone()
            })
            .collect()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.kind.name();
        let ms = self.duration.as_millis();
        match &self.step {
            _ if self.kind == Kind::Replay => f.write_str(&name),
            Some(step) => write!(f, "{name}@{step}:{ms}ms"),
            None => write!(f, "{name}@{}:{ms}ms", self.at),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = Vec::from_iter(self.0.iter().map(Fault::to_string));
        f.write_str(&if each.is_empty() {
            "none".into()
        } else {
            each.join(",")
        })
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (rest, given) = text
            .split_once(':')
            .map_or((text, None), |(rest, it)| (rest, Some(it)));
        let (name, at) = rest.split_once('@').unwrap_or((rest, "1"));
        let kind = Kind::from_str(name.trim(), false).map_err(|_| {
            let all = Vec::from_iter(Kind::value_variants().iter().map(|kind| kind.name()));
            format!(
                "there is no fault {name:?}; the faults are {}",
                all.join(", ")
            )
        })?;
        let at = at.trim();
        let is_name = kind.aims_at_steps() && !at.bytes().all(|byte| byte.is_ascii_digit());
        let step = is_name.then(|| at.to_owned());
        let at = if is_name {
            Some(1)
        } else {
            at.parse().ok().filter(|at| *at > 0)
        };
        let at =
            at.ok_or_else(|| format!("in {text:?}, a number of at least 1 must follow the @"))?;
        let default = Duration::from_millis(kind.durations_ms()[0]);
        match given.map_or(Ok(default), |given| duration(given.trim()))? {
            duration if duration <= DURATION_MAX => Ok(Self {
                kind,
                at,
                step,
                duration,
            }),
            _ => Err(format!("in {text:?}, the duration must be at most 60s")),
        }
    }
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let each = text.split(',').filter(|_| text.trim() != "none");
        each.map(str::parse).collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_fault_plan_round_trips_through_its_text_format() {
        for seed in 0..100 {
            let plan = Plan::draw(seed, Kind::value_variants());
            assert_eq!(plan.to_string().parse(), Ok(plan));
        }
        assert_eq!(Plan::default().to_string().parse(), Ok(Plan::default()));
        let aimed: Plan = "kill-before-step@reserve,replay".parse().unwrap();
        assert_eq!(aimed.to_string(), "kill-before-step@reserve:0ms,replay");
        assert!(aimed.0[0].is_aimed_at("reserve#2") && !aimed.0[0].is_aimed_at("undo reserve#2"));
    }

    #[test]
    fn every_fault_kind_starts_a_fault_plan_within_seven_consecutive_seeds() {
        let all = &Kind::DRAWN;
        let first = Vec::from_iter((40..47).map(|seed| Plan::draw(seed, all).0[0].kind));
        assert!(all.iter().all(|kind| first.contains(kind)), "{first:?}");
    }

    #[test]
    fn parse_error_for_a_malformed_fault_plan_names_the_cause() {
        for (text, cause) in [
            ("kill", "the faults are kill-before-ack"),
            ("", "there is no fault"),
            ("kill-leader@0", "at least 1"),
            ("kill-leader@1:5", "a number with a unit"),
            ("kill-leader:2m", "at most 60s"),
        ] {
            assert!(
                text.parse::<Plan>()
                    .is_err_and(|error| error.contains(cause)),
                "{text}"
            );
        }
    }
}
