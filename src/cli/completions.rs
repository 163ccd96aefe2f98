//! `vltava completions bash|zsh|fish`: prints a script by which a shell completes commands and their options.
//!
//! The completions come from the declarations that the parsers read, so the two cannot disagree.

use super::help::COMPLETIONS;
use super::{complain, programs, say};
use vltava_tools::names;

/// The options whose values the program itself lists.
const NAMED: &str = "--profile|--topic|--group";

/// Runs the command and returns the exit code.
pub(super) fn run(args: &[String]) -> i32 {
    let text = match args {
        [shell] if shell == "bash" => bash(),
        [shell] if shell == "zsh" => zsh(),
        [shell] if shell == "fish" => fish(),
        [word] if word == "--help" || word == "-h" => COMPLETIONS.help().to_string(),
        // The scripts ask this with the words before the cursor.
        [word, words @ ..] if word == "after" => names::after(words).join("\n"),
        _ => {
            complain(&COMPLETIONS.help().usage());
            return 2;
        }
    };
    say(&text);
    0
}

fn commands() -> String {
    super::commands().map(|(name, _)| *name).chain(["help"]).collect::<Vec<_>>().join(" ")
}

/// Each command with its completions: its sub-commands and its options.
fn words() -> impl Iterator<Item = (&'static str, String)> {
    programs()
        .map(|(name, program)| {
            (name, program.verbs().chain(program.long_flags()).collect::<Vec<_>>().join(" "))
        })
        .chain([("help", commands())])
}

/// The arms of a shell `case` that sets `words` to the completions of a command.
fn cases() -> String {
    words().map(|(name, words)| format!("    {name}) words=\"{words}\" ;;\n")).collect()
}

fn bash() -> String {
    format!(
        "_vltava() {{\n  local words=\n  case $3 in {NAMED})\n    \
         read -ra words <<<\"${{COMP_LINE:0:COMP_POINT-${{#2}}}}\"\n    \
         COMPREPLY=($(compgen -W \"$(\"$1\" completions after \"${{words[@]}}\" 2>/dev/null)\" -- \"$2\"))\n    \
         return ;;\n  esac\n  if [ \"$COMP_CWORD\" -eq 1 ]; then words=\"{}\"; fi\n  \
         [ \"$COMP_CWORD\" -gt 1 ] && case ${{COMP_WORDS[1]}} in\n{}  esac\n  \
         COMPREPLY=($(compgen -W \"$words\" -- \"${{COMP_WORDS[COMP_CWORD]}}\"))\n}}\n\
         complete -o default -F _vltava vltava\n",
        commands(),
        cases()
    )
}

fn zsh() -> String {
    format!(
        "#compdef vltava\n_vltava() {{\n  case $words[CURRENT-1] in {NAMED})\n    \
         compadd -- $($words[1] completions after $words[2,CURRENT-1] 2>/dev/null); return ;;\n  esac\n  \
         local words_of=$words[2] words=\n  if (( CURRENT == 2 )); then compadd -- {}; \
         return; fi\n  case $words_of in\n{}  esac\n  compadd -- ${{=words}}\n  _files\n}}\ncompdef _vltava vltava\n",
        commands(),
        cases()
    )
}

fn fish() -> String {
    let mut text =
        format!("complete -c vltava -n __fish_use_subcommand -f -a \"{}\"\n", commands());
    for option in NAMED.replace("--", "").split('|') {
        let names = "(vltava completions after (commandline -opc) 2>/dev/null)";
        text.push_str(&format!("complete -c vltava -l {option} -x -a '{names}'\n"));
    }
    for (name, words) in words() {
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
    fn sub_commands_and_options_are_completed() {
        let of = |name: &str| words().find(|(known, _)| *known == name).expect("a command").1;
        assert!(of("topics").contains(" --bootstrap-server "));
        assert!(of("features").starts_with("describe ") && of("features").contains(" --dry-run "));
        assert!(of("metadata-quorum").contains(" --status "));
        assert!(of("cluster").contains(" status ") && of("why").contains(" lag "));
        assert!(of("help").contains(" topics "));
    }
}
