//! Every command has a declaration, and `vltava help` finds it.

use super::*;

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn commands_and_declarations_are_the_same() {
    let mut run: Vec<_> = commands().map(|(name, _)| *name).collect();
    let mut declared: Vec<_> = programs().map(|(name, _)| name).collect();
    run.sort_unstable();
    declared.sort_unstable();
    assert_eq!(run, declared);
}

#[test]
fn every_help_has_one_line_of_purpose_and_examples() {
    for (name, program) in programs() {
        assert!((2..=4).contains(&program.examples.len()), "{name}");
        for help in program.helps() {
            let Program { purpose, examples, .. } = help.program;
            assert!(purpose.len() <= 100 && !examples.is_empty(), "{}", help.name());
        }
    }
}

#[test]
fn examples_are_valid_command_lines() {
    for program in help::ALL {
        for (_, line) in program.helps().flat_map(|help| help.program.examples) {
            program.parse(&words(line.strip_prefix(program.name).expect(line))).expect(line);
        }
    }
}

#[test]
fn help_finds_commands_and_sub_commands() {
    for (line, usage) in [
        ("topics", "topics --bootstrap-server"),
        ("storage format", "storage format --config"),
        ("cluster status", "cluster status"),
        ("restore", "restore --from-tiered"),
        ("why lag", "why"),
        ("avro-console-consumer", "console-consumer"),
    ] {
        let text = help_of(&words(line)).expect(line);
        assert!(text.contains(&format!("usage: vltava {usage} ")), "{text}");
    }
    assert_eq!((help_of(&[]), help_of(&words("nothing"))), (None, None));
}
