//! `quorate-sim meta`: checks determinism by running each seed twice and comparing the output byte
//! for byte.

use std::io::Read;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, ExitCode};

use memchr::memmem;

use super::process::Task;
use super::{fail, parse_seeds};
use crate::summary::Verdict;

const CHUNK: usize = 1 << 16;

/// Checks determinism: runs seeds twice and compares their output and files byte for byte.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The seed
    #[arg(long, conflicts_with = "seeds", required_unless_present = "seeds")]
    seed: Option<u64>,
    /// A range of seeds, such as 0..10
    #[arg(long, value_parser = parse_seeds, value_name = "A..B")]
    seeds: Option<Range<u64>>,
    /// Simulated seconds of load before all faults are healed
    #[arg(long, default_value_t = 10)]
    seconds: u64,
}

pub(super) fn run(args: Args) -> ExitCode {
    let seeds = args
        .seeds
        .clone()
        .or_else(|| args.seed.map(|seed| seed..seed + 1))
        .unwrap_or(0..0);
    for seed in seeds {
        match run_twice(seed, args.seconds) {
            Ok(Same { lines, code }) => {
                println!("seed {seed}: {lines} lines of trace are the same, exit code {code}")
            }
            Err(Differs::At { line, one, other }) => {
                println!("seed {seed}: the two runs differ at line {line}\n  {one}\n  {other}");
                return ExitCode::from(Verdict::Nondeterminism.exit_code());
            }
            Err(Differs::Failed(e)) => return fail(e),
        }
    }
    ExitCode::SUCCESS
}

struct Same {
    lines: usize,
    code: i32,
}

enum Differs {
    At {
        line: usize,
        one: String,
        other: String,
    },
    Failed(std::io::Error),
}

impl From<std::io::Error> for Differs {
    fn from(e: std::io::Error) -> Self {
        Differs::Failed(e)
    }
}

/// Runs a seed twice and compares the traces. A trace includes the history, and ends with hashes of
/// the run and of the data files.
fn run_twice(seed: u64, seconds: u64) -> Result<Same, Differs> {
    let scratch = crate::scratch()?;
    // Nodes log their disk paths. Give both runs the same directory layout, so that their logs
    // differ only in the root path.
    let task = |name: &str| Task {
        seed,
        seconds,
        scratch: scratch.path().join(name),
        ..Task::default()
    };
    let mut one = task("a").start_traced()?;
    let mut other = task("b").start_traced()?;
    let places = [scratch.path().join("a"), scratch.path().join("b")];
    let compared = compare(&mut one, &mut other, &places);
    if compared.is_err() {
        one.kill()?;
        other.kill()?;
    }
    let codes = (one.wait()?.code(), other.wait()?.code());
    let lines = compared?;
    match codes {
        (Some(a), Some(b)) if a == b => Ok(Same { lines, code: a }),
        (a, b) => Err(Differs::At {
            line: lines,
            one: format!("exit {a:?}"),
            other: format!("exit {b:?}"),
        }),
    }
}

fn compare(one: &mut Child, other: &mut Child, places: &[PathBuf; 2]) -> Result<usize, Differs> {
    let missing = || std::io::Error::other("the child process has no stdout pipe");
    let mut readers = [
        one.stdout.take().ok_or_else(missing)?,
        other.stdout.take().ok_or_else(missing)?,
    ];
    let mut rests = [Vec::new(), Vec::new()];
    let mut lines = 0;
    loop {
        let mut ended = [false; 2];
        for i in 0..2 {
            ended[i] = !read_chunk(&mut readers[i], &mut rests[i], &places[i])?;
        }
        let whole = |rest: &[u8]| memchr::memrchr(b'\n', rest).map_or(0, |at| at + 1);
        let is_end = ended == [true; 2];
        let common = if is_end {
            rests[0].len().max(rests[1].len())
        } else {
            whole(&rests[0]).min(whole(&rests[1]))
        };
        let parts = [0, 1].map(|i: usize| &rests[i][..common.min(rests[i].len())]);
        if parts[0] != parts[1] {
            return Err(first_difference(lines, parts[0], parts[1]));
        }
        lines += memchr::memchr_iter(b'\n', parts[0]).count();
        for rest in &mut rests {
            rest.drain(..common.min(rest.len()));
        }
        if is_end {
            return Ok(lines);
        }
    }
}

/// Reads the next chunk and masks the disks' root path in it. Returns `false` at end of file.
fn read_chunk(
    from: &mut impl Read,
    into: &mut Vec<u8>,
    place: &std::path::Path,
) -> std::io::Result<bool> {
    let mut chunk = vec![0; CHUNK];
    let read = from.read(&mut chunk)?;
    let place = place.as_os_str().as_encoded_bytes();
    // Also search the end of the previous chunk, because the path may span both chunks.
    let mut searched = into.len().saturating_sub(place.len());
    into.extend_from_slice(&chunk[..read]);
    while let Some(at) = memmem::find(&into[searched..], place) {
        let at = searched + at;
        into.splice(at..at + place.len(), *b"<disks>");
        searched = at;
    }
    Ok(read > 0)
}

fn first_difference(before: usize, one: &[u8], other: &[u8]) -> Differs {
    let lines = |bytes: &[u8]| {
        String::from_utf8_lossy(bytes)
            .lines()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let one = lines(one);
    let other = lines(other);
    let at = one.iter().zip(&other).take_while(|(a, b)| a == b).count();
    let line = |lines: &[String]| lines.get(at).cloned().unwrap_or_else(|| "(the end)".into());
    Differs::At {
        line: before + at + 1,
        one: line(&one),
        other: line(&other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries every chunk size, so that the path is split at every possible point.
    #[test]
    fn disk_path_in_output_is_masked_even_when_split_across_reads() {
        let text = b"at /a/b/x and /a/b/y, not /a/c".as_slice();
        for size in 1..text.len() {
            let mut into = Vec::new();
            let mut from = text;
            while !from.is_empty() {
                let (part, rest) = from.split_at(size.min(from.len()));
                read_chunk(&mut &*part, &mut into, std::path::Path::new("/a/b"))
                    .expect("it is in memory");
                from = rest;
            }
            assert_eq!(
                String::from_utf8_lossy(&into),
                "at <disks>/x and <disks>/y, not /a/c",
                "{size}"
            );
        }
    }
}
