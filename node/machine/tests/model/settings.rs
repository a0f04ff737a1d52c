//! Generates random settings and filters, both valid and contradictory.

use proptest::prelude::*;
use quorate_machine::command::{
    Filter, Forward, OnExhausted, OnFull, Order, QueueSettings, Settings,
};
use quorate_machine::message::Header;

/// The defect, if any, to inject into settings, a filter or a name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Defect {
    No,
    Settings(usize),
    Filter(usize),
    Forward(usize),
    Name,
    Namespace,
    /// Leaves a field at zero, which selects its default and so is valid.
    Defaults,
}

/// A subscription's filter.
#[derive(Clone, Copy, Debug)]
pub enum Filtered {
    No,
    /// A filter without conditions.
    Empty,
    Some(usize),
}

pub fn defect() -> impl Strategy<Value = Defect> {
    prop_oneof![
        14 => Just(Defect::No),
        2 => (0usize..14).prop_map(Defect::Settings),
        1 => (0usize..7).prop_map(Defect::Filter),
        1 => (0usize..3).prop_map(Defect::Forward),
        1 => prop_oneof![Just(Defect::Name), Just(Defect::Namespace)],
        1 => Just(Defect::Defaults),
    ]
}

pub fn filtered() -> impl Strategy<Value = Filtered> {
    prop_oneof![8 => Just(Filtered::No), 1 => Just(Filtered::Empty), 3 => (0usize..6).prop_map(Filtered::Some)]
}

fn build(
    order: Order,
    per_key_inflight: u32,
    max_attempts: u32,
    on_exhausted: OnExhausted,
) -> Settings {
    Settings {
        order: order.into(),
        lease_ms: 300,
        backoff_first_ms: 40,
        backoff_last_ms: 150,
        jitter_percent: Some(50),
        max_attempts,
        on_exhausted: on_exhausted.into(),
        per_key_inflight,
        auto_ack: false,
        max_lag: 0,
        on_lag: 0,
        max_deaths: 3,
    }
}

/// The subscription settings that tests choose from. The first four have order `none`, the next
/// four `total`, and the next eight `key`. The last four limit the lag.
fn settings_presets() -> Vec<Settings> {
    use OnExhausted::{Block, Discard, Park, ParkKey, Unspecified};
    vec![
        Settings {
            jitter_percent: None,
            ..build(Order::Unspecified, 0, 0, Unspecified)
        },
        build(Order::None, 1, 2, Discard),
        build(Order::None, 0, 3, Park),
        Settings {
            jitter_percent: Some(100),
            lease_ms: 200,
            ..build(Order::None, 0, 0, Unspecified)
        },
        Settings {
            jitter_percent: Some(0),
            ..build(Order::Total, 0, 0, Unspecified)
        },
        build(Order::Total, 0, 2, Block),
        build(Order::Total, 0, 2, Unspecified),
        build(Order::Total, 1, 1, Discard),
        build(Order::Key, 3, 2, ParkKey),
        build(Order::Key, 1, 2, Block),
        build(Order::Key, 0, 0, Unspecified),
        build(Order::Key, 3, 3, Block),
        build(Order::Key, 1, 1, ParkKey),
        Settings {
            jitter_percent: Some(7),
            ..build(Order::Key, 3, 2, Park)
        },
        build(Order::Key, 3, 2, Discard),
        Settings {
            lease_ms: 150,
            auto_ack: true,
            ..build(Order::Key, 3, 0, Unspecified)
        },
        Settings {
            max_lag: 4,
            ..build(Order::None, 0, 3, Park)
        },
        Settings {
            max_lag: 6,
            on_lag: OnFull::DropOldest.into(),
            ..build(Order::Key, 3, 2, ParkKey)
        },
        Settings {
            max_lag: 5,
            on_lag: OnFull::DropOldest.into(),
            ..build(Order::Total, 0, 2, Block)
        },
        Settings {
            max_deaths: 0,
            max_lag: 3,
            on_lag: OnFull::Reject.into(),
            ..build(Order::Key, 1, 2, Block)
        },
    ]
}

pub fn shape(at: usize) -> Settings {
    let shapes = settings_presets();
    shapes[at % shapes.len()]
}

/// Picks preset subscription settings with the given `order`. Updates need this, because an update
/// cannot change a subscription's order.
pub fn shape_of(order: Order, at: usize) -> Settings {
    let is_same =
        |shape: &Settings| shape.order() == order || (shape.order == 0 && order == Order::None);
    let shapes: Vec<Settings> = settings_presets().into_iter().filter(is_same).collect();
    shapes[at % shapes.len()]
}

/// A subscription's default settings.
pub fn default_settings(queue: usize, sub: usize) -> Settings {
    let shape = match queue % 3 {
        0 => [0, 1, 2, 3],
        1 => [4, 5, 6, 2],
        _ => [8, 13, 12, 15],
    };
    self::shape(shape[sub])
}

pub fn queue_settings(queue: usize) -> QueueSettings {
    QueueSettings {
        ttl_ms: if queue == 3 { 900 } else { 0 },
        priorities: queue == 0,
        // One queue has tracing disabled.
        trace_bytes: if queue == 2 { 0 } else { 1 << 30 },
        ..QueueSettings::default()
    }
}

impl Filtered {
    pub fn filter(self) -> Option<Filter> {
        let header = |value: &'static str| Header {
            name: "kind".into(),
            value: value.into(),
        };
        let build = |subject: &str, headers: Vec<Header>| {
            Some(Filter {
                subject: subject.into(),
                headers,
            })
        };
        match self {
            Filtered::No => None,
            Filtered::Empty => build("", vec![]),
            Filtered::Some(0) => build("orders.>", vec![]),
            Filtered::Some(1) => build("*.eu", vec![]),
            Filtered::Some(2) => build("", vec![header("a")]),
            Filtered::Some(3) => build("orders.*.new", vec![]),
            Filtered::Some(4) => build(">", vec![header("b"), header("a")]),
            Filtered::Some(_) => build("bills.eu", vec![]),
        }
    }
}

impl Defect {
    pub fn settings(self, good: Settings) -> Settings {
        let max_attempts = 2;
        let on_exhausted = |one: OnExhausted| one.into();
        match self {
            Defect::Settings(0) => Settings { order: 9, ..good },
            Defect::Settings(12) => Settings {
                on_lag: OnFull::Reject.into(),
                max_lag: 0,
                ..good
            },
            Defect::Settings(13) => Settings {
                on_lag: 3,
                max_lag: 1,
                ..good
            },
            Defect::Settings(1) => Settings {
                lease_ms: 99,
                ..good
            },
            Defect::Settings(2) => Settings {
                backoff_first_ms: u64::MAX,
                ..good
            },
            Defect::Settings(3) => Settings {
                backoff_first_ms: 151,
                ..good
            },
            Defect::Settings(4) => Settings {
                jitter_percent: Some(101),
                ..good
            },
            Defect::Settings(5) => Settings {
                on_exhausted: on_exhausted(OnExhausted::Park),
                max_attempts: 0,
                ..good
            },
            Defect::Settings(6) => Settings {
                on_exhausted: 77,
                max_attempts,
                ..good
            },
            Defect::Settings(7) => Settings {
                order: Order::Total.into(),
                per_key_inflight: 0,
                max_attempts,
                on_exhausted: on_exhausted(OnExhausted::ParkKey),
                ..good
            },
            Defect::Settings(8) => Settings {
                order: Order::None.into(),
                per_key_inflight: 0,
                max_attempts,
                on_exhausted: on_exhausted(OnExhausted::Block),
                ..good
            },
            Defect::Settings(9) => Settings {
                per_key_inflight: 257,
                ..good
            },
            Defect::Settings(10) => Settings {
                order: Order::Total.into(),
                per_key_inflight: 2,
                max_attempts: 0,
                on_exhausted: 0,
                ..good
            },
            Defect::Settings(_) => Settings {
                lease_ms: 301,
                ..good
            },
            Defect::Defaults
                if good.max_attempts > 0 && good.on_exhausted() == OnExhausted::Park =>
            {
                Settings {
                    on_exhausted: 0,
                    ..good
                }
            }
            _ => good,
        }
    }

    pub fn filter(self, good: Option<Filter>) -> Option<Filter> {
        let subject = |subject: &str| {
            Some(Filter {
                subject: subject.into(),
                headers: Vec::new(),
            })
        };
        let header = |name: &str| Header {
            name: name.into(),
            value: Default::default(),
        };
        match self {
            Defect::Filter(0) => subject("orders..new"),
            Defect::Filter(1) => subject(">.new"),
            Defect::Filter(2) => subject("orders*"),
            Defect::Filter(3) => subject(&"o".repeat(257)),
            Defect::Filter(4) => Some(Filter {
                subject: String::new(),
                headers: vec![header("kind"); 17],
            }),
            Defect::Filter(5) => Some(Filter {
                subject: String::new(),
                headers: vec![header("")],
            }),
            Defect::Filter(_) => subject("orders."),
            _ => good,
        }
    }

    /// Injects this defect into the valid forward rules `good`, if it is a defect of forward rules.
    /// `queue` is the subscription's own queue.
    pub fn forward(self, good: Forward, queue: &str) -> Forward {
        match self {
            Defect::Forward(0) => Forward {
                dropped: queue.into(),
                ..good
            },
            Defect::Forward(1) => Forward {
                expired: "a b".into(),
                ..good
            },
            Defect::Forward(_) => Forward {
                parked: "nowhere".into(),
                ..good
            },
            _ => good,
        }
    }

    pub fn routes(self, good: Vec<String>) -> Vec<String> {
        match self {
            Defect::Filter(0) => vec!["orders..eu".into()],
            Defect::Filter(1) => vec![String::new()],
            Defect::Filter(2) => (0..17).map(|at| format!("orders.{at}")).collect(),
            _ => good,
        }
    }

    pub fn name(self, good: &str) -> String {
        if self == Defect::Name {
            "-".into()
        } else {
            good.into()
        }
    }

    pub fn namespace(self) -> String {
        if self == Defect::Namespace {
            "elsewhere".into()
        } else {
            "default".into()
        }
    }
}
