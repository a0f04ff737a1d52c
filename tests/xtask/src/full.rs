//! Runs `cargo xtask full`: every check that CI leaves out. It records the steps that pass, so that
//! it can resume.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use crate::run::{self, PRODUCT, SIMULATOR, cargo, command, root, shell_output};
use crate::summary::{record_skip, run_tests, step};
use crate::tiers::{build, has_nextest, soak, test_command};
use crate::{clients, fuzz, lint, tools};

type Step = (&'static str, fn() -> bool);

const STEPS: [Step; 17] = [
    ("lints", lint::run_full_tier_lints),
    ("benchmarks", run_benchmarks),
    ("site", || clients::check("docs", "site")),
    ("product", || run_ignored_tests(PRODUCT)),
    ("conformance", || {
        clients::build() && clients::check(clients::CONFORMANCE, "full")
    }),
    ("amqp", || {
        clients::build() && clients::check(clients::AMQP, "full")
    }),
    ("kafka", run_kafka_suites),
    ("chaos", || {
        clients::build() && clients::check(clients::CHAOS, "full")
    }),
    ("relays", || {
        clients::build() && clients::check(clients::RELAYS, "full")
    }),
    ("overload", || {
        clients::build() && clients::check(clients::OVERLOAD, "test")
    }),
    ("kubernetes", || {
        clients::build() && clients::check(clients::KUBERNETES, "test")
    }),
    ("packages", clients::check_packages),
    ("release", run_release_checks),
    ("model", run_more_model_cases),
    ("simulator", || run_ignored_tests(SIMULATOR)),
    ("seeds", || soak(&fresh_seeds(40))),
    ("fuzzers", || fuzz::run("10")),
];

#[derive(Default)]
pub struct Options<'a> {
    resume: bool,
    skip: Vec<&'a str>,
}

impl<'a> Options<'a> {
    pub fn parse(args: &[&'a str]) -> Result<Self, String> {
        let mut options = Self::default();
        let mut args = args.iter();
        let names = STEPS.map(|(name, _)| name);
        while let Some(arg) = args.next() {
            match *arg {
                "--resume" => options.resume = true,
                "--skip" => options.skip.extend(args.next().unwrap_or(&"").split(',')),
                _ => return Err(format!("unknown argument {arg:?}")),
            }
        }
        match options.skip.iter().find(|name| !names.contains(name)) {
            Some(name) => Err(format!(
                "unknown step {name:?}; the steps are {}",
                names.join(", ")
            )),
            None => Ok(options),
        }
    }
}

pub fn run(options: &Options<'_>) -> bool {
    // Recorded passes are valid only for a clean checkout of the same commit. The fuzz corpus is
    // exempt, because fuzzing adds files to it.
    let commit = || {
        shell_output(
            r#"test -z "$(git status --porcelain -- ':!tests/fuzz/corpus')" && git rev-parse HEAD"#,
        )
    };
    step("tools", tools::install) && run_steps(&STEPS, options, &root().join("target/full"), commit)
}

/// Runs the steps. Each one that passes writes the commit hash to its own file in `records`.
fn run_steps(
    steps: &[Step],
    options: &Options<'_>,
    records: &Path,
    commit: impl Fn() -> Option<String>,
) -> bool {
    let mut done = true;
    for (name, work) in steps {
        let record = records.join(name);
        let before = commit();
        if options.skip.contains(name) {
            record_skip(name, "--skip");
        } else if options.resume && before.is_some() && fs::read_to_string(&record).ok() == before {
            record_skip(name, "passed on this commit");
        } else {
            let passed = step(name, work);
            let tested = commit()
                .filter(|after| passed && before.as_ref() == Some(after))
                .unwrap_or_default();
            fs::create_dir_all(records)
                .and_then(|()| fs::write(record, tested))
                .expect("target/ is writable");
            done &= passed;
        }
    }
    done
}

fn run_ignored_tests(manifest: &str) -> bool {
    let only = if has_nextest() {
        "--run-ignored only"
    } else {
        "--tests -- --ignored --skip ::how_"
    };
    build(manifest) && run_tests(test_command(manifest, "full", only))
}

fn run_benchmarks() -> bool {
    let check = |name| {
        cargo(
            &format!("check --locked --all-targets --manifest-path bench/{name}/Cargo.toml"),
            &[],
        )
    };
    check("micro") & check("rivals")
}

/// Runs the Kafka suites with an optimised server. An unoptimised server exceeds the time limit of
/// librdkafka's test 174. `run_release_checks` reuses this build.
fn run_kafka_suites() -> bool {
    step("optimised server", || {
        cargo("build --locked --package quorate-cli --profile dist", &[])
    }) && clients::check_with("dist", clients::KAFKA, "full")
}

/// Runs the release checks with an optimised server. They include the container image's size limit,
/// which the ordinary tests cannot check with their unoptimised build.
fn run_release_checks() -> bool {
    let server = clients::profile_dir("dist").join("quorate");
    let image = || run::run(command("helm/image/test.sh").arg(&server));
    clients::build_release(&[]) && clients::check("tests/release", "test") & step("image", image)
}

fn run_more_model_cases() -> bool {
    let mut tests = test_command(PRODUCT, "full", "--test model");
    tests.env("QUORATE_CASES", "1000");
    run_tests(tests)
}

/// A range of simulator seeds that no earlier run has used.
fn fresh_seeds(count: u64) -> String {
    let first = SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |time| time.as_secs())
        * count;
    format!("{first}..{}", first + count)
}

#[test]
fn resumed_test_run_skips_only_steps_that_passed_on_the_same_commit() {
    let records = std::env::temp_dir().join(format!("quorate-full-{}", std::process::id()));
    let run = |work: fn() -> bool, resume, commit: Option<&str>| {
        run_steps(
            &[("step", work)],
            &Options {
                resume,
                skip: Vec::new(),
            },
            &records,
            || commit.map(Into::into),
        )
    };
    // Detect skipping with a step that always fails: the run passes only if that step is skipped.
    for (resume, commit, is_skipped) in [
        (true, Some("a"), true),
        (false, Some("a"), false),
        (true, Some("b"), false),
        (true, None, false),
    ] {
        assert!(run(|| true, false, Some("a")));
        assert_eq!(run(|| false, resume, commit), is_skipped);
        assert_eq!(run(|| false, true, Some("a")), is_skipped);
    }
    fs::remove_dir_all(&records).expect("the records");
}
