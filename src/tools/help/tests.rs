//! The declarations of all tools, and the layout of a help.

use super::*;
use crate::options::Usage;

/// The words of a command line. Single quotes hold one together.
fn words(line: &str) -> Vec<String> {
    let parts = line.split('\'').enumerate().flat_map(|(at, part)| match at % 2 {
        0 => part.split_whitespace().collect(),
        _ => vec![part],
    });
    parts.map(str::to_owned).collect()
}

#[test]
fn examples_are_valid_command_lines() {
    for help in ALL.iter().flat_map(Program::helps) {
        let tool = help.parent.unwrap_or(help.program);
        for (_, line) in help.program.examples {
            let args = words(line.strip_prefix(tool.name).expect(line));
            if tool.is_joptsimple {
                let given = Usage::new(tool).parse(&args).expect(line);
                for choices in tool.requirements() {
                    let chosen = choices.iter().filter(|option| given.has(option.name()));
                    assert_eq!(chosen.count(), 1, "{line}");
                }
            } else {
                let command = tool.parse(&args).expect(line).command;
                assert!(help.parent.is_none() || command == help.program.name, "{line}");
            }
        }
    }
}

#[test]
fn options_are_declared_once_and_fit_their_parser() {
    for Help { program, .. } in ALL.iter().flat_map(Program::helps) {
        let twice = crate::tool::duplicates(program.all_options().flat_map(Opt::flags));
        assert!(twice.is_empty(), "{}: {twice:?}", program.name);
        let foreign = if program.is_joptsimple { Takes::Many } else { Takes::Perhaps };
        for option in program.all_options() {
            assert!(!option.name().is_empty() && option.takes() != foreign, "{option:?}");
        }
    }
}

#[test]
fn a_help_has_purpose_usage_examples_and_options_by_task() {
    const TOOL: Program = Program::new("vltava go", "Goes.")
        .examples(&[("Leave", "vltava go --up")])
        .options(&[(
            "Way",
            &[
                opt("--up", "Up.").one_of("way"),
                opt("--down-the-longest-stairs -d N", "Down.").one_of("way"),
            ],
        )])
        .notes("One.\nTwo.");
    let expected = "\
Goes.

usage: vltava go (--up | --down-the-longest-stairs N)

Examples:
  # Leave
  vltava go --up

Way:
  --up                          Up.
  --down-the-longest-stairs, -d N
                                Down.

General:
  --help, -h                    Print this help.

One.

Two.
";
    assert_eq!(TOOL.help().to_string(), expected);
}
