//! The build script: finds the commit that `--version` prints. Outside a clone, the variable `BUILD_COMMIT` gives it.
//!
//! It also has the linker put the functions that each record passes side by side. A small record finds the processor's
//! caches cold, and would otherwise touch four times as many pages of code.

use std::env;
use std::path::Path;
use std::process::Command;

/// Written by `bench/hot-functions`.
const HOT_FUNCTIONS: &str = "src/cli/hot-functions.ld";

fn git(arguments: &[&str]) -> Option<String> {
    // An unpacked source may lie inside another project's clone.
    let mut git = Path::new(".git").exists().then(|| Command::new("git"))?;
    let output = git.args(arguments).output().ok().filter(|it| it.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Whether the linker takes `argument`. Those of macOS, gold and mold cannot add to their own script.
fn links_with(argument: &str) -> Option<bool> {
    let (out, flags) = (env::var("OUT_DIR").ok()?, env::var("CARGO_ENCODED_RUSTFLAGS").ok()?);
    let source = Path::new(&out).join("empty.rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(env::var("RUSTC").ok()?);
    rustc.arg(source).args(["--out-dir", &out, "--target", &env::var("TARGET").ok()?]);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(flags.split_terminator('\x1f')).arg(format!("-Clink-arg={argument}"));
    Some(rustc.output().ok()?.status.success())
}

fn place_hot_functions() {
    println!("cargo::rerun-if-changed={HOT_FUNCTIONS}");
    let argument =
        format!("-T{}/{HOT_FUNCTIONS}", env::var("CARGO_MANIFEST_DIR").unwrap_or_default());
    if env::var("PROFILE").is_ok_and(|it| it == "release") && links_with(&argument) == Some(true) {
        println!("cargo::rustc-link-arg-bins={argument}");
    }
}

fn main() {
    place_hot_functions();
    println!("cargo::rerun-if-env-changed=BUILD_COMMIT");
    let given = env::var("BUILD_COMMIT").ok().filter(|it| !it.is_empty());
    let commit = given.or_else(|| {
        let files = git(&["rev-parse", "--git-path", "HEAD", "--git-path", "logs/HEAD"])?;
        // For a missing file Cargo would build the program every time.
        for file in files.lines().filter(|file| Path::new(file).exists()) {
            println!("cargo::rerun-if-changed={file}");
        }
        git(&["rev-parse", "--short=8", "HEAD"])
    });
    println!("cargo::rustc-env=BUILT_FROM={}", commit.as_deref().unwrap_or("unknown"));
}
