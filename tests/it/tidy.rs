//! Style and layering as a test: what can be said about the source without running it.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

// These two count only lines of code, so that nobody saves on comments or blank lines.
const FILE_LINES_MAX: usize = 620;
const FUNCTION_LINES_MAX: usize = 80;
const LINE_CHARS_MAX: usize = 120;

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
    assert!(found.len() > 5, "the test does not see the source");
    found
}

/// The crates of the workspace, lowest first.
pub(crate) fn crates() -> Vec<String> {
    let manifest = fs::read_to_string("Cargo.toml").expect("the workspace has a manifest");
    let names =
        manifest.lines().filter_map(|line| line.strip_prefix("    \"src/")?.strip_suffix("\","));
    // The lines of `default-members` have several names.
    names.filter(|name| !name.contains('"')).map(str::to_owned).collect()
}

/// The crates that hold several subjects. Their roots declare the modules lowest first.
const LAYERED: [&str; 7] =
    ["protocol", "runtime", "network", "objects", "replicas", "share", "requests"];

/// Whether a file is in one of these modules, which are written as paths below `src`.
fn is_in(path: &Path, modules: &[&str]) -> bool {
    modules.iter().any(|module| path.with_extension("").starts_with(Path::new("src").join(module)))
}

fn report(kind: &str, complaints: &[String]) {
    assert!(complaints.is_empty(), "{kind}:\n{}", complaints.join("\n"));
}

#[test]
fn crates_use_only_crates_below() {
    let crates = crates();
    for (at, name) in crates.iter().enumerate() {
        let manifest = fs::read_to_string(format!("src/{name}/Cargo.toml")).expect("a manifest");
        let above = crates[at..].iter().find(|one| manifest.contains(&format!("\nvltava-{one}.")));
        assert_eq!(above, None, "{name} uses a later member of the workspace");
    }
}

#[test]
fn modules_use_only_modules_below() {
    let mut complaints = Vec::new();
    for name in LAYERED {
        let root = fs::read_to_string(format!("src/{name}/lib.rs")).expect("a crate has a root");
        let declared = code_lines(&root).filter_map(|(_, line)| line.split_once("mod "));
        let layers: Vec<&str> = declared.filter_map(|(_, rest)| rest.strip_suffix(';')).collect();
        let rank = |module: &str| layers.iter().position(|layer| *layer == module);
        for (path, text) in sources_in(&[&format!("src/{name}")]) {
            let module = path.iter().nth(2).and_then(|part| part.to_str()).unwrap_or_default();
            let Some(own) = rank(module.trim_end_matches(".rs")) else { continue };
            for (number, line) in code_lines(&text) {
                let paths = line.split("crate::").skip(1);
                let used = paths.filter_map(|path| path.split([':', ';']).next());
                let above = used.filter(|used| rank(used).is_some_and(|used| used > own));
                complaints.extend(above.map(|used| format!("{}:{number}: {used}", path.display())));
            }
        }
    }
    report("modules that use one above them", &complaints);
}

/// `crate::` must lead into the crate itself.
#[test]
fn no_crate_imports_the_modules_of_another_as_its_own() {
    let mut complaints = Vec::new();
    for (path, text) in sources() {
        for (number, line) in code_lines(&text) {
            let path_of = |start| line.strip_prefix(start).and_then(|rest| rest.strip_suffix(';'));
            let is_renamed = path_of("use vltava_").is_some_and(|rest| !rest.contains("::"));
            let is_handed_on = path.ends_with("lib.rs") && path_of("pub use vltava_").is_some();
            if is_renamed || is_handed_on {
                complaints.push(format!("{}:{number}: {line}", path.display()));
            }
        }
    }
    report("imports", &complaints);
}

/// Whether a file has only tests, or helpers for them.
fn is_test(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.ends_with("tests.rs")
        || name == "testing.rs"
        || path.components().any(|part| part.as_os_str() == "tests")
}

/// The numbered lines of a file without comments, and without its module of tests.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    (1..).zip(code.lines().map(|line| line.split("//").next().unwrap_or_default()))
}

/// The features that Kafka lacks and that reach deepest into its paths.
const ADDITIONS: [&str; 6] = ["mirror", "undo", "diskless", "mask", "tenant", "capture"];
/// The files of the core that name one, outside its own folders. This number may only fall.
const CROSSINGS_MAX: usize = 69;

#[test]
fn the_additions_meet_the_core_in_no_more_files() {
    let names_addition = |text: &str| {
        let text = text.to_lowercase().replace("undone", "");
        ADDITIONS.iter().any(|name| text.contains(name))
    };
    let crossings: Vec<_> =
        sources_in(&["src/log", "src/replicas", "src/controller", "src/requests"])
            .into_iter()
            .filter(|(path, _)| !is_test(path) && !names_addition(&path.to_string_lossy()))
            .filter(|(_, text)| code_lines(text).any(|(_, line)| names_addition(line)))
            .map(|(path, _)| path)
            .collect();
    assert!(
        crossings.len() <= CROSSINGS_MAX,
        "put the code into the feature's own folder, and call it from a file that names the feature already: {crossings:#?}"
    );
}

/// Whether a file must be pure: it is in one of the pure modules, or in a folder `machine`, or is called so.
fn must_be_pure(path: &Path) -> bool {
    const PURE: [&str; 8] = [
        "protocol/wire",
        "config",
        "log",
        "metadata",
        "security",
        "quotas",
        "coordinator",
        "groups",
    ];
    let is_machine = path.iter().any(|part| part == "machine" || part == "machine.rs");
    (is_machine || is_in(path, &PURE)) && !is_test(path)
}

#[test]
fn pure_folders_name_no_runtime_and_no_clock() {
    let mut complaints = Vec::new();
    let mut checked = 0;
    for (path, text) in sources().into_iter().filter(|(path, _)| must_be_pure(path)) {
        checked += 1;
        for (number, line) in code_lines(&text) {
            // A pure file may name only the oneshot channel for replies.
            let line = line.replace("tokio::sync::oneshot", "");
            let impure = ["actix", "tokio::", "Instant::now", "SystemTime::now", "Clock::System"];
            if let Some(name) = impure.into_iter().find(|name| line.contains(name)) {
                complaints.push(format!("{}:{number}: names {name}", path.display()));
            }
        }
    }
    assert!(checked > 200, "the test sees only {checked} pure files");
    report("purity", &complaints);
}

/// A simulation replaces `clock` and stops tokio's time. It can do nothing about the standard library's.
#[test]
fn only_the_clock_reads_real_time() {
    // These modules never run in a simulation, or only measure and limit rates that it does not set.
    let outside = [
        "protocol/clock",
        "runtime/logging",
        "runtime/relay",
        "client/producer",
        "cli",
        "tools",
        "kafka_tools",
        "own_tools",
        "observers/traces",
    ];
    let rates = ["client/traffic", "requests/net/listener_actor"];
    let mut complaints = Vec::new();
    for (path, text) in sources() {
        if is_test(&path) || is_in(&path, &outside) || is_in(&path, &rates) {
            continue;
        }
        let imports = |(_, line): (usize, &str)| {
            line.starts_with("use std::time") && line.contains("Instant")
        };
        let has_real_instant = code_lines(&text).any(imports);
        for (number, line) in code_lines(&text) {
            let instant = if has_real_instant { "Instant::now" } else { "std::time::Instant::now" };
            if line.contains("SystemTime::now") || line.contains(instant) {
                complaints.push(format!("{}:{number}: reads the time", path.display()));
            }
        }
    }
    report("time", &complaints);
}

/// CI does not build for macOS, so this keeps the usual mistakes out. `scripts/test-platforms macos` is the proof.
#[test]
fn only_one_module_needs_linux() {
    // `takeover` looks at the process of a Kafka on a server.
    let allowed = ["runtime/system", "testing", "own_tools/takeover"];
    let names = ["/proc/", "target_os", "fadvise(", "fallocate(", "preadv2(", "rustix::thread"];
    let mut complaints = Vec::new();
    for (path, text) in sources() {
        if is_test(&path) || is_in(&path, &allowed) {
            continue;
        }
        for (number, line) in code_lines(&text) {
            let used = names.iter().filter(|name| line.contains(**name));
            complaints.extend(used.map(|name| format!("{}:{number}: {name}", path.display())));
        }
    }
    report("calls of Linux outside runtime::system", &complaints);
}

/// Operators read the log from the level INFO on. `?value` would print `Some(11)`, and `a.b` would name a field so.
#[test]
fn the_log_has_no_notation_of_rust() {
    let mut complaints = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| !is_test(path)) {
        for (at, start) in
            ["info!(", "warn!(", "error!("].iter().flat_map(|it| text.match_indices(it))
        {
            let call = text[at + start.len()..].split(");").next().unwrap_or_default();
            let mut parts = call.split('"');
            let is_wrong = |field: &str| {
                let is_path = field.chars().all(|it| it.is_alphanumeric() || "%._".contains(it));
                field.starts_with('?') || field.contains("= ?") || (is_path && field.contains('.'))
            };
            let mut fields = parts.next().unwrap_or_default().split(',').map(str::trim);
            if fields.any(is_wrong) || parts.next().is_some_and(|message| message.contains("?}")) {
                complaints.push(format!("{}:{}", path.display(), text[..at].lines().count()));
            }
        }
    }
    report("lines of the log in Rust's notation", &complaints);
}

/// The name of the function that a line begins, if any.
fn function_name(line: &str) -> Option<&str> {
    let (before, rest) = line.split_once("fn ")?;
    let is_qualifier = |word: &str| {
        word.starts_with("pub") || ["const", "async"].contains(&word) || word.ends_with(')')
    };
    let name = rest.split(['(', '<']).next()?;
    before.split_whitespace().all(is_qualifier).then_some(name)
}

/// The compiler finds dead code only among the functions that no other crate can see.
#[test]
fn functions_are_public_only_for_other_crates() {
    let all = sources_in(&["src", "tests", "bench"]);
    let folder = |path: &Path| path.iter().take(2).collect::<PathBuf>();
    let mut users: HashMap<&str, HashSet<PathBuf>> = HashMap::new();
    for (path, text) in &all {
        let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        let words = code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
        for word in words.collect::<HashSet<_>>() {
            users.entry(word).or_default().insert(folder(path));
        }
    }
    let mut complaints = Vec::new();
    // The macros of `testing` call its functions from other crates.
    for (path, text) in all.iter().filter(|(path, _)| !path.starts_with("src/testing")) {
        let public = code_lines(text).filter(|(_, line)| line.trim_start().starts_with("pub "));
        for (number, name) in
            public.filter_map(|(number, line)| Some((number, function_name(line)?)))
        {
            if users.get(name).is_some_and(|users| users.len() == 1) {
                complaints.push(format!("{}:{number}: {name} must be pub(crate)", path.display()));
            }
        }
    }
    report("visibility", &complaints);
}

/// Counts the lines that are neither blank nor only a comment.
fn count_code<'a>(lines: impl Iterator<Item = &'a str>) -> usize {
    lines.map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")).count()
}

#[test]
fn files_are_headed_and_short() {
    let mut complaints = Vec::new();
    for (path, text) in sources() {
        if !text.starts_with("//!") {
            complaints.push(format!("{}: does not say what it is for", path.display()));
        }
        let lines = count_code(text.lines());
        let is_table = path.starts_with("src/protocol/wire/messages")
            || path.starts_with("src/protocol/wire/stored")
            || path.starts_with("src/config/keys");
        if lines > FILE_LINES_MAX && !is_table {
            complaints.push(format!("{}: {lines} lines of code", path.display()));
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
    for (path, text) in sources().into_iter().filter(|(path, _)| !is_test(path)) {
        let lines: Vec<&str> = text.lines().collect();
        for (start, line) in lines.iter().enumerate() {
            let code = line.trim_start();
            let is_function = code.starts_with("fn ")
                || (code.contains(" fn ")
                    && (code.starts_with("pub")
                        || code.starts_with("async")
                        || code.starts_with("const")));
            let signature_end = lines[start..].iter().find(|line| line.ends_with([';', '{', '}']));
            if !is_function || signature_end.is_some_and(|line| line.ends_with(';')) {
                continue;
            }

            let indent = &line[..line.len() - code.len()];
            let closing_line = format!("{indent}}}");
            let Some(end) = lines[start..].iter().position(|line| *line == closing_line) else {
                continue;
            };
            let length = count_code(lines[start..=start + end].iter().copied());
            if length > FUNCTION_LINES_MAX {
                complaints.push(format!(
                    "{}:{}: a function of {length} lines of code",
                    path.display(),
                    start + 1
                ));
            }
        }
    }
    report("functions", &complaints);
}

/// Splits `text`, which must begin with `(`, into what the parentheses enclose and what follows.
fn split_parentheses(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix('(')?;
    let mut depth = 0;
    for (at, character) in text.char_indices() {
        match character {
            '(' => depth += 1,
            ')' if depth == 0 => return Some((&text[..at], &text[at + 1..])),
            ')' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Whether `code` begins with a statement that binds or assigns several names at once, to values
/// that it lists itself. Taking apart a tuple that comes from elsewhere is fine.
fn begins_with_packed_binding(code: &str) -> bool {
    let code = code.strip_prefix("let ").unwrap_or(code);
    let Some((names, rest)) = split_parentheses(code) else { return false };
    let Some((annotation, value)) = rest.split_once('=') else { return false };
    // Not a parameter, whose type may be followed by the `=` of the function's first statement.
    let is_type = annotation.starts_with(": (") && annotation.trim_end().ends_with(')');
    let is_binding = annotation == " " || is_type;
    if !is_binding || !names.contains(',') {
        return false;
    }

    // `let (Some(a), Some(b)) = (x, y) else` tests two values at once. No `;` follows its tuple.
    let value = value.trim_start();
    let is_tuple = split_parentheses(value).is_some_and(|(_, rest)| rest.starts_with(';'));
    is_tuple || value.starts_with("Default::default();")
}

#[test]
fn packed_bindings_are_told_from_other_tuples() {
    let packed = [
        "let (a, b) = (x, y);",
        "let (mut a, b): (u8, u8) = (f(x), 0);",
        "let (a, b) =\n    (x, |y| {\n z;\n });",
        "let (a, b) = Default::default();",
        "(self.a, *b) = (x, y);",
    ];
    for code in packed {
        assert!(begins_with_packed_binding(code), "{code}");
    }

    let ordinary = [
        "let (a, b) = pair;",
        "let (a, b) = (x, y).into();",
        "let (Some(a), Some(b)) = (x, y) else { return };",
        "(a, b) => (x, y),",
        "(a, b) == (x, y);",
        "(a, b): (u8, u8),\n) {\n let pair = (a, b);",
    ];
    for code in ordinary {
        assert!(!begins_with_packed_binding(code), "{code}");
    }
}

/// A reader would have to pair each name with its value by counting. Clippy has no such lint.
#[test]
fn a_statement_binds_one_name() {
    let mut complaints = Vec::new();
    for (path, text) in sources_in(&["src", "tests", "bench"]) {
        let mut line_start = 0;
        for (number, line) in (1..).zip(text.split_inclusive('\n')) {
            let code = text[line_start..].trim_start_matches(' ');
            if begins_with_packed_binding(code) {
                complaints.push(format!("{}:{number}", path.display()));
            }
            line_start += line.len();
        }
    }
    report("packed bindings; give each name its own statement", &complaints);
}
