//! Per-component memory accounting, which lets the simulator check memory limits.

/// A component whose memory use depends on how fast another party sends or reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Component {
    /// Client requests that were read and are awaiting a response, as admission counts them.
    Admitted,
    /// Commands waiting to be packed into a log entry.
    Waiting,
    /// Raft entries that were proposed and whose outcome is not known yet.
    Proposed,
    /// Frames queued for sending to consumers.
    Outbox,
    /// Messages that a client has received and the application has not taken yet.
    Client,
}

impl Component {
    /// Every component.
    pub const ALL: &[Component] = &[
        Component::Admitted,
        Component::Waiting,
        Component::Proposed,
        Component::Outbox,
        Component::Client,
    ];

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Component::Admitted => "admitted",
            Component::Waiting => "waiting",
            Component::Proposed => "proposed",
            Component::Outbox => "outbox",
            Component::Client => "client",
        }
    }
}

/// A guard that charges bytes to a component of this host until the guard is dropped. It is
/// zero-sized outside a simulation.
#[derive(Debug)]
#[must_use = "the memory is accounted for only while this value is alive"]
pub struct Holding {
    #[cfg(feature = "simulation")]
    of: Option<(Component, u64, u64)>,
}

impl Holding {
    /// Charges `bytes` to `component`.
    #[inline(always)]
    #[cfg_attr(not(feature = "simulation"), allow(unused_variables))]
    pub fn new(component: Component, bytes: usize) -> Self {
        #[cfg(feature = "simulation")]
        {
            let bytes = bytes as u64;
            let host = crate::probe::with_probe(|probe| probe.holds(component, bytes));
            Self {
                of: host.map(|host| (component, host, bytes)),
            }
        }
        #[cfg(not(feature = "simulation"))]
        Self {}
    }
}

#[cfg(feature = "simulation")]
impl Drop for Holding {
    fn drop(&mut self) {
        if let Some((component, host, bytes)) = self.of {
            crate::probe::with_probe(|probe| probe.lets_go(component, host, bytes));
        }
    }
}
