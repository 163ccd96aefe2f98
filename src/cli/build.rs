//! The build script: finds the commit that `--version` prints. Outside a clone, the variable `BUILD_COMMIT` gives it.
//! It also names the kind of the build.
//!
//! An optimised program names the exact commit. A debug build names the commit at which its source last changed, so
//! that a commit which touches only a page compiles nothing.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs git and returns its output, or `None` if it fails or the source is no clone.
fn git(arguments: &[&str]) -> Option<String> {
    // An unpacked source may lie inside another project's clone.
    if !Path::new(".git").exists() {
        return None;
    }
    let output = Command::new("git").args(arguments).output().ok()?;
    if !output.status.success() {
        return None;
    }
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn kind() -> String {
    if env::var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.contains("profile-use")) {
        return "profile-guided".to_owned();
    }
    env::var("PROFILE").unwrap_or_default()
}

/// The files and folders from which the program is built.
fn source() -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::from("Cargo.toml"), PathBuf::from("Cargo.lock")];
    for entry in fs::read_dir("src").into_iter().flatten().flatten() {
        // The packages for other languages are no part of it, and their tests write into that folder.
        if entry.file_name() != "packages" {
            paths.push(entry.path());
        }
    }
    paths
}

/// The files of git that change with each commit.
fn head() -> Vec<PathBuf> {
    let files = git(&["rev-parse", "--git-path", "HEAD", "--git-path", "logs/HEAD"]);
    files.unwrap_or_default().lines().map(PathBuf::from).collect()
}

/// Returns the present commit, and tells Cargo when to ask again.
fn commit(kind: &str) -> Option<String> {
    println!("cargo::rerun-if-env-changed=BUILD_COMMIT");
    if let Ok(given) = env::var("BUILD_COMMIT")
        && !given.is_empty()
    {
        return Some(given);
    }

    let watched = if kind == "debug" { source() } else { head() };
    // For a missing file Cargo would build the program every time.
    for path in watched.iter().filter(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn main() {
    let kind = kind();
    let commit = commit(&kind);
    println!("cargo::rustc-env=BUILT_AS={kind}");
    println!("cargo::rustc-env=BUILT_FROM={}", commit.as_deref().unwrap_or("unknown"));
}
