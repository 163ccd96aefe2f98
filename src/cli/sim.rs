//! `vltava sim`: simulates clusters with faults, and looks for violated invariants.
//!
//! A run is determined by its *seed*, and a violated invariant is a *finding*. To *plant* a bug is to
//! switch on a deliberate mistake in the code, to show that the simulator finds it.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;

use tracing_subscriber::EnvFilter;

use super::help::SIM;
use super::{complain, say};
use vltava_runtime::faults::PLANTED;
use vltava_simulator::{
    Counts, Finding, Plan, find_planted, run as simulate, run_disaster, run_hub, run_mirrors,
    run_switches, run_tables, run_undo,
};

/// The number of seeds that `--plant all` tries for each deliberately injected bug.
const SEEDS_FOR_EACH: u64 = 1_000;

/// The command line of `vltava sim`.
#[derive(Default)]
struct Options {
    first_seed: u64,
    /// The number of seeds.
    count: u64,
    steps: usize,
    jobs: usize,
    /// Whether each step is printed.
    is_loud: bool,
    has_mirrors: bool,
    has_switches: bool,
    has_hub: bool,
    only_disasters: bool,
    has_undo: bool,
    has_tables: bool,
    /// The name of the bug to inject.
    planted: Option<&'static str>,
    plants_all: bool,
}

/// A kind of run, and the option that repeats it.
type Run = (fn(Plan) -> Result<Counts, Finding>, &'static str);

impl Options {
    /// The runs of each seed.
    fn runs(&self) -> &'static [Run] {
        const DISASTER: Run = (run_disaster, " --disasters");
        if self.has_mirrors {
            &[(run_mirrors, " --mirrors")]
        } else if self.only_disasters {
            &[DISASTER]
        } else if self.has_hub {
            &[(run_hub, " --hub")]
        } else if self.has_switches {
            &[(run_switches, " --switches")]
        } else if self.has_tables {
            &[(run_tables, " --tables")]
        } else if self.has_undo {
            &[(run_undo, " --undo"), DISASTER]
        } else {
            &[(simulate, ""), DISASTER]
        }
    }

    /// The plan (seed and options) of simulation run `number`.
    const fn plan(&self, number: u64) -> Plan {
        let seed = self.first_seed.wrapping_add(number);
        Plan { seed, steps: self.steps, is_loud: self.is_loud, planted: self.planted }
    }
}

/// Runs a simulation for each seed, on several threads. Returns the exit code: 1 if there are findings.
pub(super) fn run(arguments: &[String]) -> i32 {
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        say(&SIM.help().to_string());
        return 0;
    }
    // `--plans` simulates nothing, but benchmarks the planner of reassignments.
    if arguments.iter().any(|argument| argument == "--plans") {
        return super::plans::run();
    }
    let options = match parse(arguments) {
        Ok(options) => options,
        Err(why) => {
            complain(&format!("vltava sim: {why}\n{}", SIM.help().usage()));
            return 2;
        }
    };

    if std::env::var_os("RUST_LOG").is_some() {
        tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::from_default_env())
            .without_time()
            .with_ansi(false)
            .with_writer(std::io::stderr)
            .init();
    }
    // `--plant all` checks that the simulator finds each of the deliberate bugs.
    if options.plants_all {
        return plant_all(&options);
    }

    // Each thread takes the next seed until none is left.
    let next_seed = AtomicU64::new(0);
    let findings = AtomicUsize::new(0);
    let mut counts = Counts::default();
    thread::scope(|scope| {
        let jobs: Vec<_> = (0..options.jobs)
            .map(|_| scope.spawn(|| work(&options, &next_seed, &findings)))
            .collect();
        for job in jobs {
            counts.add(&job.join().expect("a panic of a run stays in the run's own thread"));
        }
    });

    let findings = findings.into_inner();
    say(&format!("{counts}sim: {} seeds, {findings} findings\n", options.count));
    if findings > 0 { 1 } else { 0 }
}

/// Checks that the simulator detects each bug that can be injected on purpose. Returns the exit code.
fn plant_all(options: &Options) -> i32 {
    let next = AtomicUsize::new(0);
    let missed = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..options.jobs {
            scope.spawn(|| search_planted(options, &next, &missed));
        }
    });

    let missed = missed.into_inner();
    say(&format!("sim: {} planted mistakes, {missed} not found\n", PLANTED.len()));
    i32::from(missed > 0)
}

/// A worker thread of `--plant all`: takes the next bug until none is left, and prints the first
/// seed that finds it. Counts the bugs that no seed finds in `missed`.
fn search_planted(options: &Options, next: &AtomicUsize, missed: &AtomicUsize) {
    while let Some(name) = PLANTED.get(next.fetch_add(1, Ordering::Relaxed)).copied() {
        let seeds = (0..options.count).map(|number| options.plan(number).seed);
        match find_planted(Plan { planted: Some(name), ..options.plan(0) }, seeds) {
            Some(Finding { seed, findings, .. }) => {
                say(&format!("{name}: seed {seed}: {}\n", findings[0].trim_start()));
            }
            None => {
                missed.fetch_add(1, Ordering::Relaxed);
                say(&format!("{name}: NOT FOUND in {} seeds\n", options.count));
            }
        }
    }
}

/// A worker thread: simulates the next free seed until none is left. Returns the counts of its runs.
fn work(options: &Options, next: &AtomicU64, findings: &AtomicUsize) -> Counts {
    let mut counts = Counts::default();
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if number >= options.count {
            return counts;
        }
        let plan = options.plan(number);
        for (run, option) in options.runs() {
            match run(plan) {
                Ok(more) => counts.add(&more),
                Err(finding) => {
                    findings.fetch_add(1, Ordering::Relaxed);
                    say(&report(&finding, option, options));
                }
            }
        }
    }
}

/// Describes a failed run, and the command that repeats it. `kind` is the option for its kind of run.
fn report(finding: &Finding, kind: &str, options: &Options) -> String {
    let mut text = format!("seed {}:\n", finding.seed);
    // With `--verbose` the steps have been printed already.
    if !options.is_loud {
        for step in &finding.steps {
            text += &format!("  {step}\n");
        }
    }
    for problem in &finding.findings {
        text += &format!("  WRONG {problem}\n");
    }

    let plant = options.planted.map(|name| format!(" --plant {name}")).unwrap_or_default();
    text + &format!(
        "  repeat: vltava sim{kind}{plant} --seed {} --steps {}\n",
        finding.seed, options.steps
    )
}

/// Parses the command line. An option's value is the next argument, or follows `=`.
fn parse(arguments: &[String]) -> Result<Options, String> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let mut options = Options { steps: 60, jobs: cores, ..Options::default() };
    let mut count = None;

    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let (name, inline_value) = match argument.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (argument.as_str(), None),
        };
        // These two consume the next argument, so they are called only for an option that has a value.
        let mut value = || {
            inline_value
                .clone()
                .or_else(|| rest.next().cloned())
                .ok_or(format!("{name} needs a value"))
        };
        let mut number = || -> Result<u64, String> {
            let value = value()?;
            value.parse().map_err(|_| format!("{name} needs a number, not {value}"))
        };
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        match name {
            "--seed" => options.first_seed = number()?,
            "--seeds" => count = Some(number()?),
            "--steps" => options.steps = size(number()?),
            "--jobs" => options.jobs = size(number()?).clamp(1, 1_024),
            "--verbose" | "-v" => options.is_loud = true,
            "--hub" => options.has_hub = true,
            "--switches" => options.has_switches = true,
            "--mirrors" => options.has_mirrors = true,
            "--tables" => options.has_tables = true,
            "--undo" => options.has_undo = true,
            "--disasters" => options.only_disasters = true,
            "--plant" => {
                let bug_name = value()?;
                options.planted = PLANTED.iter().copied().find(|bug| *bug == bug_name);
                options.plants_all = bug_name == "all" && !PLANTED.is_empty();
                if options.planted.is_none() && !options.plants_all {
                    return Err(format!(
                        "--plant {bug_name}: this build has no deliberate bug of that name. \
                         Only a debug build, or one with the feature faults, has any"
                    ));
                }
            }
            other => return Err(format!("there is no option {other}")),
        }
    }

    // Each of these options selects another kind of simulation.
    let kinds = [
        options.has_mirrors,
        options.has_switches,
        options.has_hub,
        options.only_disasters,
        options.has_undo,
        options.has_tables,
    ];
    if kinds.into_iter().filter(|is_chosen| *is_chosen).count() > 1 {
        return Err(
            "--tables, --undo, --mirrors, --switches, --hub and --disasters exclude each other"
                .to_owned(),
        );
    }
    options.count = count.unwrap_or(if options.plants_all { SEEDS_FOR_EACH } else { 1 });
    Ok(options)
}
