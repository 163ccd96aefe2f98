//! Has Cargo build the test programs, and learns from its messages where they are.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::Result;

/// The programs with the longest tests. They start first, so that no core waits for them at the end.
const LONGEST: [&str; 3] = ["fuzz", "simulator", "it"];

pub(crate) struct Program {
    /// The crate's folder in `src`, the name of a test in `tests`, or `bench::NAME`.
    pub(crate) name: String,
    pub(crate) executable: PathBuf,
    /// The folder of its crate. Cargo runs tests there, and they rely on that.
    pub(crate) folder: PathBuf,
    /// Whether it has Rust's test harness, which can list its tests and run a single one.
    pub(crate) has_harness: bool,
}

/// Builds the test programs of the workspace, and returns them in the order in which they should start.
pub(crate) fn build(includes_benchmarks: bool) -> Result<Vec<Program>> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let targets = if includes_benchmarks { "--all-targets" } else { "--tests" };
    let output = Command::new(cargo)
        .args(["build", "--workspace", targets, "--message-format=json-render-diagnostics"])
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("cargo cannot be started: {error}"))?;
    if !output.status.success() {
        return Err("the tests cannot be built".into());
    }

    let mut programs = Vec::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let message: Value = serde_json::from_str(line)?;
        if message["reason"] == "compiler-artifact" && message["profile"]["test"] == true {
            programs.push(program_in(&message)?);
        }
    }
    programs.sort_by_key(|program| {
        let rank = LONGEST.iter().position(|name| *name == program.name);
        (rank.unwrap_or(LONGEST.len()), program.name.clone())
    });
    Ok(programs)
}

fn program_in(message: &Value) -> Result<Program> {
    let text = |pointer: &str| {
        let value = message.pointer(pointer).and_then(Value::as_str);
        value.ok_or_else(|| format!("a message of cargo lacks {pointer}: {message}"))
    };
    let target = text("/target/name")?;
    let manifest = Path::new(text("/manifest_path")?);

    let name = match text("/target/kind/0")? {
        "bench" => format!("bench::{target}"),
        _ => target.trim_start_matches("vltava_").to_owned(),
    };
    Ok(Program {
        name,
        executable: text("/executable")?.into(),
        folder: manifest.with_file_name(""),
        has_harness: has_harness(&std::fs::read_to_string(manifest)?, target),
    })
}

/// Cargo's messages do not tell this, so it is read from the target's table in the manifest.
fn has_harness(manifest: &str, target: &str) -> bool {
    let name = format!("\nname = \"{target}\"");
    !manifest.split("\n[").any(|table| table.contains(&name) && table.contains("\nharness = false"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_table_of_a_target_says_whether_it_has_a_harness() {
        let manifest = "[[bin]]\nname = \"vltava\"\n\n[[test]]\nname = \"fuzz\"\nharness = false\n";
        assert!(!has_harness(manifest, "fuzz"));
        assert!(has_harness(manifest, "vltava"));
        assert!(has_harness(manifest, "it"));
    }
}
