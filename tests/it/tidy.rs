//! Style and layering as a test: what can be said about the source without running it.

use std::fs;
use std::path::{Path, PathBuf};

/// Tables and the like may be long; code may not.
const FILE_LINES_MAX: usize = 620;
const FUNCTION_LINES_MAX: usize = 70;
const LINE_CHARS_MAX: usize = 120;
/// Comments that still begin with "Who" or "What" as a noun. This number may only fall: lower it after each
/// rewrite to the count that is left, and never raise it.
const VAGUE_COMMENTS_MAX: usize = 2;

fn sources() -> Vec<(PathBuf, String)> {
    sources_in(&["src"])
}

fn sources_in(roots: &[&str]) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut folders: Vec<_> = roots.iter().map(PathBuf::from).collect();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a source folder can be read") {
            let path = entry.expect("a source folder can be read").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|ending| ending == "rs") {
                let text = fs::read_to_string(&path).expect("a source file is text");
                found.push((path, text));
            }
        }
    }
    found.sort();
    assert!(found.len() > 50, "the test does not see the source");
    found
}

/// The crates of the workspace, lowest first.
pub(crate) fn crates() -> Vec<String> {
    let manifest = fs::read_to_string("Cargo.toml").expect("the workspace has a manifest");
    let names =
        manifest.lines().filter_map(|line| line.strip_prefix("    \"src/")?.strip_suffix("\","));
    names.map(str::to_owned).collect()
}

/// The modules of all crates, lowest first.
pub(crate) fn modules() -> Vec<String> {
    let mut found = Vec::new();
    for name in crates() {
        let lib = fs::read_to_string(format!("src/{name}/lib.rs")).expect("a crate has a root");
        let names = lib.lines().filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';'));
        found.extend(names.map(str::to_owned));
    }
    found
}

/// The module of a file: `log` for `src/storage/log/open.rs`, `cli` for `src/cli/dev.rs`.
fn layer_of(path: &Path) -> Option<String> {
    let depth = if path.starts_with("src/cli") { 1 } else { 2 };
    let name = path.components().nth(depth)?.as_os_str().to_str()?;
    Some(name.trim_end_matches(".rs").to_owned())
}

fn report(kind: &str, complaints: &[String]) {
    assert!(complaints.is_empty(), "{kind}:\n{}", complaints.join("\n"));
}

#[test]
fn modules_use_only_modules_below() {
    let layers = modules();
    let rank = |name: &str| layers.iter().position(|layer| layer == name);
    let mut complaints = Vec::new();
    for (path, text) in sources() {
        let Some(own) = layer_of(&path).and_then(|layer| rank(&layer)) else { continue };
        for (number, line) in text.lines().enumerate() {
            if line.trim_start().starts_with("//") {
                continue;
            }
            for used in line.split("crate::").skip(1) {
                let name: String =
                    used.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
                if rank(&name).is_some_and(|used| used > own) {
                    complaints.push(format!(
                        "{}:{}: uses {name}, which is above it",
                        path.display(),
                        number + 1
                    ));
                }
            }
        }
    }
    report("layering", &complaints);
}

#[test]
fn only_shells_know_actors_and_the_runtime() {
    let shells = ["supervision", "client", "net", "node", "cli", "api"];
    let mut complaints = Vec::new();
    for (path, text) in sources() {
        let file = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let layer = layer_of(&path).unwrap_or_default();
        let is_shell =
            shells.contains(&layer.as_str()) || file == "actor.rs" || file.ends_with("_actor.rs");
        let is_test =
            file == "tests.rs" || path.components().any(|part| part.as_os_str() == "tests");
        // Handles, and the channels that an answer comes through, are all that a pure file may name.
        let names = |line: &str| {
            let code = line.split("//").next().unwrap_or_default();
            (code.contains("actix") || code.contains("tokio::"))
                && !code.contains("tokio::sync::oneshot")
        };
        if is_shell || is_test || path.ends_with("main.rs") {
            continue;
        }
        let machine = file == "machine.rs"
            || ["wire", "config", "metadata", "security", "log"].contains(&&*layer);
        for (number, line) in
            text.lines().enumerate().take_while(|(_, line)| !line.contains("#[cfg(test)]"))
        {
            if machine && names(line) {
                complaints.push(format!(
                    "{}:{}: a pure file names the runtime",
                    path.display(),
                    number + 1
                ));
            }
        }
    }
    report("purity", &complaints);
}

#[test]
fn only_the_clock_reads_the_time() {
    let mut complaints = Vec::new();
    for (path, text) in sources() {
        let layer = layer_of(&path).unwrap_or_default();
        if ["clock", "net", "client", "cli", "supervision"].contains(&layer.as_str()) {
            continue;
        }
        for (number, line) in
            text.lines().enumerate().take_while(|(_, line)| !line.contains("#[cfg(test)]"))
        {
            if line.contains("SystemTime::now") || line.contains("std::time::Instant::now") {
                complaints.push(format!("{}:{}: reads the time", path.display(), number + 1));
            }
        }
    }
    report("time", &complaints);
}

#[test]
fn files_are_headed_and_short() {
    let mut complaints = Vec::new();
    for (path, text) in sources() {
        if !text.starts_with("//!") {
            complaints.push(format!("{}: does not say what it is for", path.display()));
        }
        let lines = text.lines().count();
        let is_table = path.starts_with("src/protocol/wire/messages")
            || path.starts_with("src/protocol/wire/stored")
            || path.starts_with("src/runtime/config/keys");
        if lines > FILE_LINES_MAX && !is_table {
            complaints.push(format!("{}: {lines} lines", path.display()));
        }
        for (number, line) in text.lines().enumerate() {
            let is_text =
                line.contains('"') || line.contains("\\n") || path.ends_with("cli/mod.rs");
            if line.chars().count() > LINE_CHARS_MAX && !is_text {
                complaints.push(format!(
                    "{}:{}: a line of {}",
                    path.display(),
                    number + 1,
                    line.chars().count()
                ));
            }
            if ["todo!(", "unimplemented!(", "FIXME", "XXX"].iter().any(|mark| line.contains(mark))
            {
                complaints.push(format!("{}:{}: unfinished", path.display(), number + 1));
            }
        }
    }
    report("files", &complaints);
}

/// Tests tell a story and may be longer; the rule is for what runs. A function begins at a line with `fn` and ends at a
/// closing brace of the same indentation, as rustfmt lays it out.
#[test]
fn functions_fit_a_screen() {
    let mut complaints = Vec::new();
    let is_test = |path: &Path| {
        path.ends_with("tests.rs") || path.components().any(|part| part.as_os_str() == "tests")
    };
    for (path, text) in sources().into_iter().filter(|(path, _)| !is_test(path)) {
        let lines: Vec<&str> = text.lines().collect();
        for (start, line) in lines.iter().enumerate() {
            let code = line.trim_start();
            let is_function = code.starts_with("fn ")
                || (code.contains(" fn ")
                    && (code.starts_with("pub")
                        || code.starts_with("async")
                        || code.starts_with("const")));
            if !is_function || code.ends_with(';') {
                continue;
            }
            let indent = &line[..line.len() - code.len()];
            let end = lines[start..].iter().position(|line| *line == format!("{indent}}}"));
            let length = end.map_or(0, |end| end + 1);
            if length > FUNCTION_LINES_MAX {
                complaints.push(format!(
                    "{}:{}: a function of {length} lines",
                    path.display(),
                    start + 1
                ));
            }
        }
    }
    report("functions", &complaints);
}

/// "What the caller waits for" describes a thing without naming it; "The response" names it. A question may begin so.
fn is_vague(line: &str) -> bool {
    let Some(comment) = line.trim_start().strip_prefix("//") else { return false };
    let text = comment.trim_start_matches(['/', '!']).trim_start();
    let is_number = |mark: &str| mark.strip_suffix('.').is_some_and(|n| n.parse::<u8>().is_ok());
    let text = match text.split_once(' ') {
        Some((mark, rest)) if mark == "*" || mark == "-" || is_number(mark) => rest.trim_start(),
        _ => text,
    };
    let first = text.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
    (first == "Who" || first == "What") && !text.ends_with('?')
}

#[test]
fn comments_name_what_they_describe() {
    for vague in ["/// What is left.", "    //! * Who asks.", "// 2. What's next"] {
        assert!(is_vague(vague), "{vague}");
    }
    for plain in
        ["/// The rest.", "// What if the disk is full?", "let a = \"// What\";", "/// Whole."]
    {
        assert!(!is_vague(plain), "{plain}");
    }
    let mut found = Vec::new();
    for (path, text) in sources_in(&["src", "tests", "bench"]) {
        for (number, line) in text.lines().enumerate().filter(|(_, line)| is_vague(line)) {
            found.push(format!("{}:{}: {}", path.display(), number + 1, line.trim()));
        }
    }
    let count = found.len();
    assert!(
        count <= VAGUE_COMMENTS_MAX,
        "{count} comments begin with \"Who\" or \"What\" as a noun, {VAGUE_COMMENTS_MAX} are allowed. Name the thing \
         instead (\"The caller\", \"The response\"), and lower VAGUE_COMMENTS_MAX when fewer are left:\n{}",
        found.join("\n")
    );
}
