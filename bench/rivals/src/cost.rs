//! Reads from /proc the CPU time of the servers, the load generator and the rest of the machine.

use std::fs;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use tokio::time::Instant;

/// CPU seconds used so far.
pub struct Sample {
    at: Instant,
    servers: f64,
    own: f64,
    machine: f64,
}

impl Sample {
    /// Samples the server processes with these ids, including all their threads.
    pub fn take(servers: &[i32]) -> Result<Self> {
        let mut used = 0.0;
        for pid in servers {
            used += process_cpu_seconds(&pid.to_string())?;
        }
        Ok(Self {
            at: Instant::now(),
            servers: used,
            own: process_cpu_seconds("self")?,
            machine: machine_cpu_seconds()?,
        })
    }

    /// The CPU cost of `messages` messages between an earlier sample and this one.
    pub fn since(&self, before: &Self, messages: u64) -> Value {
        let seconds = (self.at - before.at).as_secs_f64();
        let servers = self.servers - before.servers;
        let own = self.own - before.own;
        let others = self.machine - before.machine - servers - own;
        let per_million =
            |used: f64| (messages > 0).then(|| round_to_hundredths(used * 1e6 / messages as f64));
        json!({
            "server_seconds": round_to_hundredths(servers),
            "server_seconds_per_million": per_million(servers),
            "generator_seconds_per_million": per_million(own),
            // CPU used by other programs during the run, which shows how noisy the machine was.
            "foreign_cores": round_to_hundredths((others / seconds).max(0.0)),
        })
    }
}

fn round_to_hundredths(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

/// User and system time of a process.
fn process_cpu_seconds(pid: &str) -> Result<f64> {
    let path = format!("/proc/{pid}/stat");
    let text = fs::read_to_string(&path).with_context(|| format!("{path}: is the server gone?"))?;
    // The program name is in parentheses and may contain anything, including parentheses.
    let fields = text
        .rsplit_once(')')
        .map(|(_, rest)| rest)
        .unwrap_or_default();
    ticks_to_seconds(fields.split_whitespace().skip(11).take(2))
        .with_context(|| format!("{path} reads {text:?}"))
}

/// Busy time of all processors: user, nice, system, irq and softirq.
fn machine_cpu_seconds() -> Result<f64> {
    let text = fs::read_to_string("/proc/stat").context("/proc/stat")?;
    let fields: Vec<&str> = text
        .lines()
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .skip(1)
        .take(7)
        .collect();
    let busy = fields
        .iter()
        .enumerate()
        .filter(|(index, _)| ![3, 4].contains(index));
    ticks_to_seconds(busy.map(|(_, field)| *field)).context("/proc/stat")
}

fn ticks_to_seconds<'a>(fields: impl Iterator<Item = &'a str>) -> Result<f64> {
    let mut sum = 0;
    for field in fields {
        sum += field.parse::<u64>()?;
    }
    Ok(sum as f64 / rustix::param::clock_ticks_per_second() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_loop_is_measured_as_cpu_time() {
        let before = Sample::take(&[]).unwrap();
        let mut x = 1_u64;
        while process_cpu_seconds("self").unwrap() < before.own + 0.05 {
            x = x.wrapping_mul(3);
        }
        assert!(x != 0);
        let cost = Sample::take(&[]).unwrap().since(&before, 1_000_000);
        assert!(
            cost["generator_seconds_per_million"].as_f64().unwrap() >= 0.04,
            "{cost}"
        );
        assert_eq!(cost["server_seconds"], 0.0);
    }
}
