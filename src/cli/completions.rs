//! `vltava completions bash|zsh|fish`: prints a script by which a shell completes commands and their options.
//!
//! The completions come from the help texts, which also define the argument parsers, so the two cannot disagree.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::{complain, say};

/// The help texts of the server's own commands, as opposed to the admin and client tools.
const OWN: &[(&str, &[&str])] = &[
    (
        "config",
        &[
            include_str!("usage/config.txt"),
            include_str!("usage/config-check.txt"),
            include_str!("usage/config-docs.txt"),
        ],
    ),
    ("container", &[include_str!("usage/container.txt")]),
    ("man", &[super::man::USAGE]),
    ("dev", &[include_str!("usage/dev.txt")]),
    ("server", &[include_str!("usage/server.txt")]),
    ("server-start", &[include_str!("usage/server.txt")]),
    ("sim", &[super::sim::USAGE]),
    ("status", &[super::status::USAGE]),
    (
        "storage",
        &[
            include_str!("storage/help/storage.txt"),
            include_str!("storage/help/format.txt"),
            include_str!("storage/help/info.txt"),
            include_str!("storage/help/version-mapping.txt"),
            include_str!("storage/help/feature-dependencies.txt"),
        ],
    ),
];

/// The help texts of all commands, sub-commands included, by command name.
pub(super) static HELP: LazyLock<Vec<(&str, &[&str])>> = LazyLock::new(|| {
    let mut all = [OWN, vltava_tools::HELP].concat();
    all.sort_unstable();
    all
});

/// Runs the command and returns the exit code.
pub(super) fn run(args: &[String]) -> i32 {
    let text = match args {
        [shell] if shell == "bash" => bash(),
        [shell] if shell == "zsh" => zsh(),
        [shell] if shell == "fish" => fish(),
        _ => {
            complain("usage: vltava completions bash|zsh|fish\n");
            return 2;
        }
    };
    say(&text);
    0
}

fn commands() -> String {
    super::commands().map(|(name, _)| *name).collect::<Vec<_>>().join(" ")
}

/// The completions of a command: its sub-commands and its options.
fn words(help: &[&str]) -> Vec<String> {
    let mut words = Vec::new();
    if let Some(usage) = help.first().and_then(|text| text.split("\n\n").next())
        && let Some((_, rest)) = usage.split_once('{')
        && let Some((names, _)) = rest.split_once('}')
    {
        words.extend(names.split(',').map(str::to_owned));
    }
    let lines = help.iter().flat_map(|text| text.lines());
    let options: BTreeSet<_> = lines.filter_map(option).collect();
    words.extend(options);
    words
}

/// The option at the beginning of a line of a help text.
fn option(line: &str) -> Option<String> {
    let line = line.strip_prefix("  ").unwrap_or(line);
    let line = line.strip_prefix("-h, ").unwrap_or(line);
    let end = line.find([' ', ',']).unwrap_or(line.len());
    let name = line.get(..end)?;
    let known = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.');
    (name.starts_with("--") && name.len() > 3 && name.chars().all(known)).then(|| name.to_owned())
}

fn cases() -> String {
    let case = |(name, help): &(&str, &[&str])| {
        format!("    {name}) words=\"{}\" ;;\n", words(help).join(" "))
    };
    HELP.iter().map(case).collect()
}

fn bash() -> String {
    format!(
        "_vltava() {{\n  local words=\n  if [ \"$COMP_CWORD\" -eq 1 ]; then words=\"{}\"; fi\n  \
         [ \"$COMP_CWORD\" -gt 1 ] && case ${{COMP_WORDS[1]}} in\n{}  esac\n  \
         COMPREPLY=($(compgen -W \"$words\" -- \"${{COMP_WORDS[COMP_CWORD]}}\"))\n}}\n\
         complete -o default -F _vltava vltava\n",
        commands(),
        cases()
    )
}

fn zsh() -> String {
    format!(
        "#compdef vltava\n_vltava() {{\n  local words_of=$words[2] words=\n  if (( CURRENT == 2 )); then compadd -- {}; \
         return; fi\n  case $words_of in\n{}  esac\n  compadd -- ${{=words}}\n  _files\n}}\ncompdef _vltava vltava\n",
        commands(),
        cases()
    )
}

fn fish() -> String {
    let mut text =
        format!("complete -c vltava -n __fish_use_subcommand -f -a \"{}\"\n", commands());
    for (name, help) in HELP.iter() {
        let words = words(help).join(" ");
        text.push_str(&format!(
            "complete -c vltava -n \"__fish_seen_subcommand_from {name}\" -a \"{words}\"\n"
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tool_has_its_words() {
        let known = |name: &str| HELP.iter().any(|(known, _)| *known == name);
        for (name, _) in crate::cli::commands().filter(|(name, _)| *name != "completions") {
            assert!(known(name), "nothing completes {name}");
        }
    }

    #[test]
    fn words_of_help_texts() {
        let of = |name: &str| {
            let (_, help) = HELP.iter().find(|(known, _)| *known == name).expect("a command");
            words(help)
        };
        assert!(of("topics").contains(&"--bootstrap-server".to_owned()));
        let features = of("features");
        assert_eq!(features.first().map(String::as_str), Some("describe"));
        assert!(features.contains(&"--dry-run".to_owned()));
        assert!(of("metadata-quorum").contains(&"--status".to_owned()));
    }

    #[test]
    fn every_text_belongs_to_a_command() {
        for (name, _) in HELP.iter() {
            assert!(crate::cli::commands().any(|(command, _)| command == name), "{name}");
        }
    }
}
