//! One test: how it is found in its program, and how it is run.

use std::io::{self, Read, Seek};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::Result;
use crate::programs::Program;

/// How much of a test's output is kept, from its end.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

pub(crate) struct Test<'a> {
    program: &'a Program,
    /// Its name in the program. A program without a harness is one test, which has no name.
    name: Option<String>,
    /// Whether it has the attribute `#[ignore]`.
    pub(crate) is_ignored: bool,
}

pub(crate) struct Outcome {
    pub(crate) has_passed: bool,
    pub(crate) took: Duration,
    /// Its standard output and standard error.
    pub(crate) output: String,
}

/// Returns the tests of a program.
pub(crate) fn list(program: &Program) -> Result<Vec<Test<'_>>> {
    if !program.has_harness {
        return Ok(vec![Test { program, name: None, is_ignored: false }]);
    }

    let ignored = names(program, &["--ignored"])?;
    let mut tests = Vec::new();
    for name in names(program, &[])? {
        tests.push(Test { program, is_ignored: ignored.contains(&name), name: Some(name) });
    }
    Ok(tests)
}

fn names(program: &Program, options: &[&str]) -> Result<Vec<String>> {
    let output = command(program).args(["--list", "--format=terse"]).args(options).output()?;
    if !output.status.success() {
        return Err(format!("{} does not list its tests: {}", program.name, output.status).into());
    }
    let text = String::from_utf8(output.stdout)?;
    Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Starts a program as `cargo test` would.
fn command(program: &Program) -> Command {
    let mut command = Command::new(&program.executable);
    command
        .current_dir(&program.folder)
        .env("CARGO_MANIFEST_DIR", &program.folder)
        .stdin(Stdio::null());
    command
}

impl Test<'_> {
    /// The name that the report shows, and by which the command line selects it: `log::tests::crash`.
    pub(crate) fn full_name(&self) -> String {
        match &self.name {
            Some(name) => format!("{}::{name}", self.program.name),
            None => self.program.name.clone(),
        }
    }

    pub(crate) fn run(&self) -> Outcome {
        let began = Instant::now();
        let result = self.run_process();
        let (has_passed, output) =
            result.unwrap_or_else(|error| (false, format!("it cannot be run: {error}\n")));
        Outcome { has_passed, took: began.elapsed(), output }
    }

    /// Returns whether the test has passed, and its output.
    fn run_process(&self) -> io::Result<(bool, String)> {
        // A pipe would stay open for as long as a server runs that the test has left behind.
        let mut file = tempfile::tempfile()?;
        let mut command = command(self.program);
        if let Some(name) = &self.name {
            command.args(["--exact", name, "--color=never"]);
        }
        let status = command.stdout(file.try_clone()?).stderr(file.try_clone()?).status()?;

        let length = file.metadata()?.len();
        file.seek(io::SeekFrom::Start(length.saturating_sub(OUTPUT_BYTES_MAX)))?;
        let mut bytes = Vec::new();
        file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
        let output = String::from_utf8_lossy(&bytes);

        // The harness also succeeds if no test has the name, and so does a test that ends its process.
        let has_run = self.name.is_none() || output.contains("test result: ok. 1 passed;");
        Ok((status.success() && has_run, format!("{output}The process ended with {status}.\n")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(executable: impl Into<std::path::PathBuf>, has_harness: bool) -> Program {
        let name = "program".to_owned();
        Program { name, executable: executable.into(), folder: ".".into(), has_harness }
    }

    fn passes(program: &Program, name: Option<&str>) -> bool {
        Test { program, name: name.map(str::to_owned), is_ignored: false }.run().has_passed
    }

    #[test]
    fn a_program_without_a_harness_is_judged_by_its_exit_code() {
        assert!(passes(&program("true", false), None));
        assert!(!passes(&program("false", false), None));
        assert!(!passes(&program("/no/such/program", false), None));
    }

    #[test]
    fn a_test_passes_only_if_it_has_run() {
        let own = program(std::env::current_exe().unwrap(), true);
        let other = "test_case::tests::a_program_without_a_harness_is_judged_by_its_exit_code";
        let listed = list(&own).unwrap();
        assert!(listed.iter().any(|test| test.full_name() == format!("program::{other}")));

        assert!(passes(&own, Some(other)));
        assert!(!passes(&own, Some("no_such_test")));
    }
}
