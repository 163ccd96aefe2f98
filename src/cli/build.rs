//! The build script: finds the commit that `--version` prints. Outside a clone, the variable `BUILD_COMMIT` gives it.

use std::path::Path;
use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    // An unpacked source may lie inside another project's clone.
    let mut git = Path::new(".git").exists().then(|| Command::new("git"))?;
    let output = git.args(arguments).output().ok().filter(|it| it.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn main() {
    println!("cargo::rerun-if-env-changed=BUILD_COMMIT");
    let given = std::env::var("BUILD_COMMIT").ok().filter(|it| !it.is_empty());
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
