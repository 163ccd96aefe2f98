//! The command line of `scripts/test`, whose header describes it, and the tests that it selects.

use std::num::NonZeroUsize;

use crate::Result;

/// The tests that check our other tests and measurements, and not the product, by the start and a part of their names.
/// They are slow, so they run only with `--all`, or when the command line names them.
const SELF_CHECKS: [(&str, &str); 2] = [("simulator::", "::planted_"), ("bench::", "")];

#[derive(Debug)]
pub(crate) struct Options {
    /// How many tests run at once.
    pub(crate) jobs: usize,
    pub(crate) only_builds: bool,
    includes_self_checks: bool,
    /// A test runs only if its name has one of these, unless there is none.
    wanted: Vec<String>,
    skipped: Vec<String>,
}

impl Options {
    pub(crate) fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let mut options = Self {
            // Many tests wait for their nodes, so one more than the cores keeps those busy.
            jobs: cores + 1,
            only_builds: false,
            includes_self_checks: false,
            wanted: Vec::new(),
            skipped: Vec::new(),
        };

        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--all" => options.includes_self_checks = true,
                "--no-run" => options.only_builds = true,
                "--skip" => {
                    let text = arguments.next().ok_or("--skip needs a part of a test's name")?;
                    options.skipped.push(text);
                }
                "--jobs" => {
                    let number = arguments.next().and_then(|it| it.parse::<NonZeroUsize>().ok());
                    options.jobs = number.ok_or("--jobs needs a whole number above 0")?.get();
                }
                _ if argument.starts_with('-') => {
                    return Err(format!("there is no option {argument}").into());
                }
                _ => options.wanted.push(argument),
            }
        }
        Ok(options)
    }

    /// Whether the benchmarks must be built, because one of them may be selected.
    pub(crate) fn includes_benchmarks(&self) -> bool {
        self.includes_self_checks || self.wanted.iter().any(|text| text.starts_with("bench"))
    }

    pub(crate) fn selects(&self, name: &str) -> bool {
        if self.skipped.iter().any(|text| name.contains(text)) {
            return false;
        }
        if !self.wanted.is_empty() {
            return self.wanted.iter().any(|text| name.contains(text));
        }

        let is_self_check =
            SELF_CHECKS.iter().any(|(start, part)| name.starts_with(start) && name.contains(part));
        self.includes_self_checks || !is_self_check
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "log::tests::crash";
    const PLANTED: &str = "simulator::tests::planted_journal_without_syncs_is_found";
    const BENCHMARK: &str = "bench::codec";

    fn parse(line: &str) -> Result<Options> {
        Options::parse(line.split_whitespace().map(str::to_owned))
    }

    fn selected(line: &str) -> Vec<&'static str> {
        let options = parse(line).unwrap();
        [PLAIN, PLANTED, BENCHMARK].into_iter().filter(|name| options.selects(name)).collect()
    }

    #[test]
    fn self_checks_run_only_when_they_are_asked_for() {
        assert_eq!(selected(""), [PLAIN]);
        assert_eq!(selected("--all"), [PLAIN, PLANTED, BENCHMARK]);
        assert_eq!(selected("planted_ bench::"), [PLANTED, BENCHMARK]);
        assert!(parse("bench::codec").unwrap().includes_benchmarks());
    }

    #[test]
    fn skip_wins_over_a_name() {
        assert_eq!(selected("tests:: --skip simulator"), [PLAIN]);
    }

    #[test]
    fn a_wrong_option_is_refused() {
        for line in ["--every", "--jobs 0", "--jobs", "--skip"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
