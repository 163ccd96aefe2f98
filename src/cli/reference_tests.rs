//! Makes the manual's reference of all commands from the declarations that `--help` and the manual
//! pages use, and checks that neither it nor `vltava help` lacks a command.

use std::collections::BTreeSet;

use vltava_tools::help::Program;

use super::{USAGE, commands, help};

const PAGE: &str = "docs/reference/all-commands.md";

const INTRODUCTION: &str = "\
# All commands

This page has the help of every command, as `vltava COMMAND --help` prints it. \
[Commands](../develop/commands.md) explains what the tools have in common, such as how they find a \
cluster. Kafka's tools also run under Kafka's names: `kafka-topics.sh` is `vltava topics`.

";

/// All commands, sorted by name.
fn sorted_programs() -> Vec<&'static Program> {
    let mut programs: Vec<_> = help::ALL.iter().chain(vltava_tools::help::ALL).collect();
    programs.sort_by_key(|program| program.name);
    programs
}

/// A table of all commands, and then the help of each command and of its sub-commands.
fn page() -> String {
    let mut page = format!("{INTRODUCTION}| command | what it does |\n|---|---|\n");
    for program in sorted_programs() {
        let anchor = program.name.replace(' ', "-");
        let names: Vec<_> = program.names().map(|name| format!("[`{name}`](#{anchor})")).collect();
        page += &format!("| {} | {} |\n", names.join(", "), program.purpose);
    }

    for program in sorted_programs() {
        page += &format!("\n## {}\n", program.name);
        for help in program.helps() {
            // The forms of a command that have its name, as those of `restore`, share its heading.
            let name = help.name();
            if name != program.name {
                page += &format!("\n### {name}\n");
            }
            let text = help.to_string();
            page += &format!("\n```text\n{}\n```\n", text.trim_end());
        }
    }
    page
}

#[test]
fn the_reference_in_the_repository_is_up_to_date() {
    let page = page();
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(PAGE, &page).expect("the page can be written");
    }

    let written = std::fs::read_to_string(PAGE).unwrap_or_default();
    assert!(
        page == written,
        "{PAGE} is out of date: run `UPDATE_GOLDENFILES=1 cargo test --bin vltava reference`"
    );
}

#[test]
fn each_command_is_in_the_usage_and_in_the_reference() {
    // In a line of the usage with a description, only the first column names commands.
    let mut in_usage = BTreeSet::new();
    for line in USAGE.lines().filter_map(|line| line.strip_prefix("  ")) {
        let columns = line.split("  ").map(str::trim);
        let is_list = columns.clone().all(|column| !column.contains(' '));
        let named = columns.take(if is_list { usize::MAX } else { 1 });
        let forms = named.flat_map(|column| column.split(", "));
        in_usage.extend(forms.filter_map(|form| form.split(' ').next()));
    }

    let page = page();
    for (name, _) in commands() {
        assert!(in_usage.contains(name), "`vltava help` lacks {name}");
        assert!(page.contains(&format!("[`{name}`](#")), "{PAGE} lacks {name}");
    }
}
