//! The documentation names files, modules and functions: whatever it names must be in the repository.

use std::fs;
use std::path::{Path, PathBuf};

use crate::tidy::crates;

/// The pages at the top of the repository and in `docs`, and those of `scripts`, `tests` and crates.
fn pages() -> Vec<String> {
    let mut pages = vec!["scripts/README.md".to_owned(), "tests/README.md".to_owned()];
    let of_crates = crates().into_iter().map(|name| format!("src/{name}/README.md"));
    pages.extend(of_crates.filter(|page| Path::new(page).exists()));
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(Path::new(".").join(&folder)).expect("a folder can be read") {
            let entry = entry.expect("a folder can be read");
            let path = format!("{folder}{}", entry.file_name().display());
            if path.ends_with(".md") {
                pages.push(path);
            } else if path.starts_with("docs") && entry.path().is_dir() {
                folders.push(format!("{path}/"));
            }
        }
    }
    pages
}

fn read(path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The text between backquotes on each line, with the line's number.
fn quoted(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = page.lines().enumerate().filter(|(_, line)| !line.starts_with("    "));
    lines.flat_map(|(number, line)| {
        line.split('`').skip(1).step_by(2).map(move |text| (number + 1, text))
    })
}

/// The folders in which the names of the documentation may begin: the repository, `src`, and each crate.
fn roots() -> impl Iterator<Item = PathBuf> {
    let crates = crates().into_iter().map(|name| Path::new("src").join(name));
    [PathBuf::from("."), PathBuf::from("src")].into_iter().chain(crates)
}

/// Whether the text is a path in this repository or in a crate: `scripts/check`, `partition/actor.rs`.
fn is_path(text: &str) -> bool {
    let Some((top, _)) = text.split_once('/') else { return false };
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    let is_here = roots().any(|root| root.join(top).is_dir());
    is_plain && !top.is_empty() && top != "." && (text.ends_with(".rs") || is_here)
}

fn exists(path: &str) -> bool {
    roots().any(|root| root.join(path).exists())
}

/// Finds `a::b::c`: `a/b.rs` or `a/b/mod.rs` must mention `c`, or `a/b/c.rs` must exist.
fn is_item(text: &str) -> bool {
    roots().any(|root| is_item_below(root, text))
}

fn is_item_below(mut place: PathBuf, text: &str) -> bool {
    let mut parts = text.split("::").peekable();
    while let Some(part) = parts.peek() {
        let next = place.join(part);
        if !next.is_dir() && !next.with_extension("rs").is_file() {
            break;
        }
        place = next;
        parts.next();
    }
    let file = [place.with_extension("rs"), place.join("mod.rs"), place.join("lib.rs")]
        .into_iter()
        .find(|one| one.is_file());
    let Some(file) = file else { return false };
    let source = read(file);
    parts.all(|name| source.contains(&format!(" {name}")))
}

#[test]
fn files_and_modules_in_the_documentation_exist() {
    let mut complaints = Vec::new();
    let mut checked = 0;
    for page in &pages() {
        let text = read(page);
        // The rows of the map have a test of their own.
        let is_in_map = |number: usize| {
            page == "ARCHITECTURE.md"
                && text.lines().nth(number - 1).is_some_and(|line| line.starts_with("| `"))
        };
        for (number, name) in quoted(&text).filter(|(number, _)| !is_in_map(*number)) {
            let is_module = name.contains("::")
                && name.chars().all(|c| c.is_ascii_lowercase() || "_:".contains(c))
                && !name.starts_with("vltava::");
            // Commands fill these folders, so what they hold depends on what has run before.
            let is_generated = name.starts_with("vltava-data/") || name.starts_with("target/");
            if is_module || (is_path(name) && !is_generated) {
                checked += 1;
                if !(if is_module { is_item(name) } else { exists(name) }) {
                    complaints.push(format!("{page}:{number}: there is no {name}"));
                }
            }
        }
    }
    assert!(checked > 50, "the test finds only {checked} names");
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

/// The texts of a page's headings. A `#` in a block of code begins a comment, not a heading.
fn headings(page: &str) -> Vec<&str> {
    let outside_code = page.split("```").step_by(2).flat_map(str::lines);
    let headings = outside_code.filter(|line| line.starts_with('#'));
    headings.map(|line| line.trim_start_matches('#').trim()).collect()
}

/// Whether a page has a heading with this anchor. GitHub and mdBook make it from the heading's text
/// in lower case, without punctuation, and with dashes for spaces.
fn has_anchor(page: &str, anchor: &str) -> bool {
    headings(page).into_iter().any(|heading| {
        let mut text = heading.to_lowercase().replace(' ', "-");
        text.retain(|character| character.is_alphanumeric() || "-_".contains(character));
        text == anchor
    })
}

#[test]
fn links_between_pages_lead_somewhere() {
    let mut complaints = Vec::new();
    for page in &pages() {
        let text = read(page);
        let folder = Path::new(page).parent().expect("a page is in a folder");
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.into() } else { folder.join(file) };
            if !target.exists() || (!anchor.is_empty() && !has_anchor(&read(target), anchor)) {
                complaints.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(complaints.is_empty(), "links to nowhere:\n{}", complaints.join("\n"));
}

/// The path and the text of each text file in these folders, without links and the packages of npm.
fn text_files(roots: &[&str]) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    let mut paths: Vec<_> = roots.iter().map(PathBuf::from).collect();
    while let Some(path) = paths.pop() {
        if path.is_symlink() || path.ends_with("node_modules") {
            continue;
        }
        if let Ok(entries) = fs::read_dir(&path) {
            paths.extend(entries.flatten().map(|entry| entry.path()));
        } else if let Ok(text) = fs::read_to_string(&path) {
            files.push((path, text));
        }
    }
    files
}

/// The title of the section that a message names beside a page, if any. It stands in quotes either
/// before the page (`See 'Title' in PAGE`) or after it (`PAGE says what to do, under "Title"`).
fn named_section<'a>(before: &'a str, after: &'a str) -> Option<&'a str> {
    for quote in ["'", "\\\""] {
        if let Some(text) = before.strip_suffix(&format!("{quote} in ")) {
            return text.rsplit(quote).next();
        }
        if let Some((_, text)) = after.split_once(&format!(" under {quote}")) {
            return text.split(quote).next();
        }
    }
    None
}

/// Messages, alerts, units, sample files and scripts send their readers to pages of the manual.
#[test]
fn pages_and_sections_that_messages_name_exist() {
    let mut complaints = Vec::new();
    let mut pages_checked = 0;
    let mut sections_checked = 0;
    for (path, text) in text_files(&["src", "config", "scripts", "systemd"]) {
        for line in text.lines() {
            for (start, _) in line.match_indices("docs/") {
                let (before, rest) = line.split_at(start);
                let is_in_name = |it: char| it.is_ascii_alphanumeric() || "/.-#".contains(it);
                let (name, after) =
                    rest.split_at(rest.find(|it| !is_in_name(it)).unwrap_or(rest.len()));
                let name = name.trim_end_matches('.');
                let (page, anchor) = name.split_once('#').unwrap_or((name, ""));
                if !page.ends_with(".md") {
                    continue;
                }

                pages_checked += 1;
                let Ok(page) = fs::read_to_string(page) else {
                    complaints.push(format!("{}: there is no {page}", path.display()));
                    continue;
                };
                if !anchor.is_empty() && !has_anchor(&page, anchor) {
                    complaints.push(format!("{}: there is no {name}", path.display()));
                }
                if let Some(title) = named_section(before, after) {
                    sections_checked += 1;
                    if !headings(&page).contains(&title) {
                        complaints.push(format!("{}: {name} lacks '{title}'", path.display()));
                    }
                }
            }
        }
    }
    assert!(pages_checked > 50, "the test finds only {pages_checked} names of pages");
    assert!(sections_checked > 2, "the test finds only {sections_checked} names of sections");
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

#[test]
fn the_index_lists_every_page() {
    let index = read("docs/README.md");
    let mut missing = pages();
    missing.retain(|page| {
        page.strip_prefix("docs/")
            .is_some_and(|name| name != "README.md" && !index.contains(&format!("]({name})")))
    });
    assert!(missing.is_empty(), "pages that docs/README.md lacks: {missing:?}");
}

#[test]
fn every_crate_is_in_the_map() {
    let architecture = read("ARCHITECTURE.md");
    let mut missing = crates();
    missing.retain(|name| !architecture.contains(&format!("\n| `{name}` |")));
    assert!(missing.is_empty(), "crates without a row: {missing:?}");
}

/// A row of the map begins with a folder below `src`, and names files in that folder.
#[test]
fn files_in_the_map_are_in_the_folder_of_their_row() {
    let architecture = read("ARCHITECTURE.md");
    let mut paths = Vec::new();
    for row in architecture.lines().filter(|line| line.starts_with("| `")) {
        let mut names = quoted(row).map(|(_, name)| name);
        let folder = Path::new("src").join(names.next().expect("the row begins with a name"));
        let files = names.filter(|name| name.ends_with(".rs") || name.ends_with('/'));
        paths.extend(files.map(|file| folder.join(file)));
    }
    assert!(paths.len() > crates().len(), "the test finds only {} files", paths.len());
    paths.retain(|path| !path.exists());
    assert!(paths.is_empty(), "the map names missing files: {paths:?}");
}

#[test]
fn each_cell_of_the_protections_has_a_test_or_a_reason() {
    let page = read("docs/secure/copies.md");
    let rows = page.lines().filter(|line| line.starts_with("| "));
    let mut rows = rows.map(|row| Vec::from_iter(row.trim_matches('|').split('|').map(str::trim)));
    let heads = rows.next().expect("a table");

    // A reason is in italics.
    let mut needing_tests = Vec::new();
    for row in rows {
        assert_eq!(row.len(), heads.len(), "{row:?}");
        for (head, cell) in heads.iter().zip(&row).skip(1) {
            let protection = head.trim_start_matches('[').split(']').next().unwrap_or(head);
            if !cell.starts_with('*') {
                needing_tests.push(format!("{}: {protection}", row[0].trim_matches('*')));
            }
        }
    }

    let list = read("tests/it/copies.txt");
    let mut having_tests = Vec::new();
    for entry in list.split("\n\n").skip(1) {
        let (cell, tests) = entry.split_once('\n').expect("a cell has a test");
        having_tests.push(cell);
        for test in tests.split_whitespace() {
            let (file, name) = test.split_once("::").expect("a file and a name");
            assert!(read(file).contains(&format!(" {name}(")), "{test} does not exist");
        }
    }
    assert_eq!(having_tests, needing_tests);
}
