//! The build script: finds the commit that `--version` prints. Outside a clone, the variable `BUILD_COMMIT` gives it.
//! It also names the kind of the build.

use std::env;
use std::path::Path;
use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    // An unpacked source may lie inside another project's clone.
    let mut git = Path::new(".git").exists().then(|| Command::new("git"))?;
    let output = git.args(arguments).output().ok().filter(|it| it.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn kind() -> String {
    match env::var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.contains("profile-use")) {
        true => "profile-guided".to_owned(),
        false => env::var("PROFILE").unwrap_or_default(),
    }
}

fn main() {
    println!("cargo::rustc-env=BUILT_AS={}", kind());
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
