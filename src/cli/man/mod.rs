//! `vltava man DIR`: writes the manual pages of the program and of its configuration.
//!
//! The pages are made from the declarations of commands and settings, so that they always fit the program.

mod page;
mod settings;

use std::path::Path;

use page::Page;

use super::help::MAN;
use super::{complain, programs};
use vltava_tools::help::Program;

/// The introduction of `vltava(1)`.
const ABOUT: &str = "Vltava is a streaming platform. It speaks the protocol of Apache Kafka and keeps Kafka's files: \
                     Kafka's clients, tools and data directories work with it.";

/// Runs the command and returns the exit code.
pub(super) fn run(args: &[String]) -> i32 {
    match args {
        [word] if word == "--help" || word == "-h" => {
            super::say(&MAN.help().to_string());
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
            complain(&MAN.help().usage());
            2
        }
    }
}

fn write(dir: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(dir)?;
    pages().iter().try_for_each(|page| std::fs::write(dir.join(page.file()), page.text()))
}

fn pages() -> Vec<Page> {
    let commands = programs().map(|(name, program)| command(name, program));
    [program(), settings::page()].into_iter().chain(commands).collect()
}

/// Builds the manual page `vltava(1)`.
fn program() -> Page {
    let manual_section = 1;
    let mut page = Page::new("vltava", manual_section, "Kafka-compatible streaming platform");
    page.section("DESCRIPTION");
    page.paragraph(ABOUT);
    page.verbatim(super::USAGE);

    page.section("SIGNALS");
    page.entry("SIGTERM, SIGINT", "A node hands over its work, closes its logs and exits.");
    page.entry("SIGQUIT", "A node writes the state of all its actors to its log.");

    page.section("ENVIRONMENT");
    page.entry("RUST_LOG", "The levels of a node's log, such as info,vltava::group=debug.");
    page.entry("VLTAVA_PROFILE", "The profile of tools whose command line names no cluster.");
    page.entry("VLTAVA_BOOTSTRAP_SERVER", "The brokers of such tools, without a profile.");
    page.entry(
        "VLTAVA_TOOLS_LIKE",
        "kafka or vltava: whose exit codes a tool has, whatever name it is called by.",
    );
    page.entry(
        "VLTAVA_NUM_PARTITIONS",
        "Sets num.partitions. Every other setting has such a variable too.",
    );

    page.section("SEE ALSO");
    page.paragraph("vltava.properties(5), and vltava-COMMAND(1) for each command");
    page
}

/// The page of one command, with a section for each sub-command.
fn command(name: &str, program: &Program) -> Page {
    let manual_section = 1;
    let mut page =
        Page::new(&format!("vltava-{name}"), manual_section, program.purpose.trim_end_matches('.'));
    for (index, help) in program.helps().enumerate() {
        // The first help is that of the command itself.
        page.section(&if index == 0 {
            "DESCRIPTION".to_owned()
        } else {
            help.name().to_uppercase()
        });
        page.paragraph(help.program.purpose);
        page.verbatim(&help.usage());
        page.subsection("Examples");
        page.verbatim(&help.examples());
        for (title, entries) in help.lists() {
            page.subsection(title);
            for (term, text) in &entries {
                page.entry(term, text);
            }
        }
        for note in help.program.notes.lines() {
            page.paragraph(note);
        }
    }

    page.section("SEE ALSO");
    page.paragraph("vltava(1)");
    page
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
        for (name, _) in programs() {
            assert!(text(&format!("vltava-{name}.1")).contains(".SH NAME\nvltava\\-"), "{name}");
        }
        assert!(text("vltava.1").contains("\nusage: vltava COMMAND"));
        assert!(text("vltava-topics.1").contains(".TP\n\\fB\\-\\-partitions N"));
        assert!(text("vltava-metadata-quorum.1").contains("add\\-controller [OPTIONS]"));
        assert!(text("vltava-storage.1").contains("storage \\- Prepares and inspects"));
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
