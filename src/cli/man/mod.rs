//! `vltava man DIR`: writes the manual pages of the program and of its configuration.
//!
//! The pages consist of the help texts and of the table of settings, so that they always fit the program.

mod page;
mod settings;

use std::path::Path;

use page::Page;

use super::complain;
use super::completions::HELP;

pub(super) const USAGE: &str = "\
usage: vltava man DIR

Writes the manual pages into DIR: vltava.1, a page for each command, such as vltava-topics.1, and vltava.properties.5.

`man -l DIR/vltava.1` shows one.
";

/// The introduction of `vltava(1)`.
const ABOUT: &str = "Vltava is a streaming platform. It speaks the protocol of Apache Kafka and keeps Kafka's files: \
                     Kafka's clients, tools and data directories work with it.";

/// Runs the command and returns the exit code.
pub(super) fn run(args: &[String]) -> i32 {
    match args {
        [one] if one == "--help" || one == "-h" => {
            super::say(USAGE);
            0
        }
        [dir] if !dir.starts_with('-') => match write(Path::new(dir)) {
            Ok(()) => 0,
            Err(error) => {
                complain(&format!("vltava man: {dir}: {error}\n"));
                1
            }
        },
        _ => {
            complain(USAGE);
            2
        }
    }
}

fn write(dir: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(dir)?;
    pages().iter().try_for_each(|page| std::fs::write(dir.join(page.file()), page.text()))
}

fn pages() -> Vec<Page> {
    let commands = HELP.iter().map(|(name, help)| command(name, help));
    [program(), settings::page()].into_iter().chain(commands).collect()
}

/// Builds the manual page `vltava(1)`.
fn program() -> Page {
    let mut page = Page::new("vltava", 1, "Kafka-compatible streaming platform");
    page.section("DESCRIPTION");
    page.paragraph(ABOUT);
    page.verbatim(super::USAGE);
    page.section("SIGNALS");
    page.entry("SIGTERM, SIGINT", "A node hands over its work, closes its logs and exits.");
    page.entry("SIGQUIT", "A node writes the state of all its actors to its log.");
    page.section("ENVIRONMENT");
    page.entry("RUST_LOG", "The levels of a node's log, such as info,vltava::group=debug.");
    page.entry(
        "VLTAVA_NUM_PARTITIONS",
        "Sets num.partitions. Every other setting has such a variable too.",
    );
    page.section("SEE ALSO");
    page.paragraph("vltava.properties(5), and vltava-COMMAND(1) for each command");
    page
}

/// The page of one command, from its help texts.
fn command(name: &str, help: &[&str]) -> Page {
    let mut page = Page::new(&format!("vltava-{name}"), 1, &summary(help));
    page.section("DESCRIPTION");
    help.iter().for_each(|text| page.verbatim(text));
    page.section("SEE ALSO");
    page.paragraph("vltava(1)");
    page
}

/// The first sentence about a command.
fn summary(help: &[&str]) -> String {
    let is_list = |part: &str| {
        ["usage:", "Option ", "positional arguments:", "optional arguments:"]
            .iter()
            .any(|start| part.starts_with(start))
    };
    let paragraphs = help.iter().flat_map(|text| text.split("\n\n"));
    // In Kafka's tables the description is the line above the header.
    let described = paragraphs.map(|part| part.split("\nOption ").next().unwrap_or_default());
    let mut found = described.filter(|part| !is_list(part)).map(first_sentence);
    found.find(|text| !text.is_empty()).unwrap_or_else(|| "a tool of Kafka".to_owned())
}

/// The first sentence of a help text, without its full stop or a prefix such as "This tool helps to".
fn first_sentence(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let is_end = |(at, _): &(usize, &str)| {
        text.get(at + 2..).is_some_and(|rest| rest.starts_with(char::is_uppercase))
    };
    let end = text.match_indices(". ").find(is_end).map_or(text.len(), |(at, _)| at);
    let sentence = text.get(..end).unwrap_or_default().trim_end_matches('.');
    let common = ["This tool helps to ", "This tool is used to "];
    common.iter().find_map(|start| sentence.strip_prefix(start)).unwrap_or(sentence).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_page_with_its_options() {
        let pages = pages();
        let text = |name: &str| {
            let page = pages.iter().find(|page| page.file() == name);
            page.unwrap_or_else(|| panic!("there is no {name}")).text()
        };
        for (name, _) in HELP.iter() {
            assert!(text(&format!("vltava-{name}.1")).contains(".SH NAME\nvltava\\-"), "{name}");
        }
        assert!(text("vltava.1").contains("\nusage: vltava COMMAND"));
        assert!(text("vltava-topics.1").contains("\n\\-\\-partitions <Integer"));
        assert!(text("vltava-metadata-quorum.1").contains("add\\-controller [\\-h]"));
    }

    #[test]
    fn summaries_come_from_the_help_texts() {
        let of = |name: &str| {
            let (_, help) = HELP.iter().find(|(known, _)| *known == name).expect("a command");
            summary(help)
        };
        assert_eq!(of("topics"), "create, delete, describe, or change a topic");
        assert_eq!(of("storage"), "The Kafka storage tool");
        assert_eq!(of("dump-log"), "a tool of Kafka");
        let server = "Runs the node that a server.properties describes, until it is told to stop";
        assert_eq!(of("server"), server);
    }

    #[test]
    fn pages_are_written_into_a_folder() {
        let dir = tempfile::tempdir().expect("a folder");
        let into = dir.path().join("new/man").display().to_string();
        assert_eq!(run(std::slice::from_ref(&into)), 0);
        let page = std::fs::read_to_string(format!("{into}/vltava.properties.5"));
        assert!(page.expect("it is written").starts_with(".TH VLTAVA.PROPERTIES 5"));
        assert_eq!(run(&[format!("{into}/vltava.1")]), 1, "a file is in the way");
        assert_eq!(run(&[]), 2);
    }
}
