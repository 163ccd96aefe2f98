//! `kafka-metadata-shell`: shows a snapshot of the cluster's metadata as a tree of directories and files. It runs one
//! command from its arguments, or many from standard input.
//!
//! Caveat: it has no history and no completion.

mod tree;

use std::io::BufRead;
use std::path::Path;
use std::sync::Arc;

use tree::{Node, find};
use vltava_log::files::disk::Disk;
use vltava_log::files::{File, Files as _};
use vltava_log::log_dir;
use vltava_metadata::snapshot::{self, SnapshotId};
use vltava_protocol::java::Pattern;
use vltava_tools::help::commands::files::METADATA_SHELL as TOOL;
use vltava_tools::{complain, say};

/// The name, the usage and the description of each command.
const COMMANDS: [(&str, &str, &str); 8] = [
    ("cat", "cat [path]...", "Print files."),
    ("cd", "cd [path]", "Go to a directory, by default to the root."),
    ("exit", "exit", "Leave."),
    ("find", "find [path]...", "Print every path below a directory."),
    ("help", "help", "Print this list."),
    ("ls", "ls [path]...", "Print the names in a directory."),
    ("man", "man command", "Explain one command."),
    ("tree", "tree [path]...", "Print all files below a directory, with their contents."),
];
/// The commands that may be given as arguments.
const ARGUMENT_COMMANDS: [&str; 4] = ["cat", "find", "ls", "tree"];

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let parsed = match TOOL.parse(args) {
        Ok(parsed) => parsed,
        Err(stop) => return stop.report(1),
    };

    let path = Path::new(parsed.value("snapshot").unwrap_or_default());
    // If the snapshot is in a log directory, lock that, so that no node uses it while the shell
    // runs.
    let lock = match lock(path) {
        Ok(lock) => lock,
        Err(why) => {
            complain(&format!("{why}\n"));
            return 1;
        }
    };
    let root = match load(path) {
        Ok(root) => root,
        Err(why) => {
            complain(&format!("{why}\n"));
            return 1;
        }
    };

    // Without a command in the arguments, commands are read from standard input.
    let mut shell = Shell { root, directory: "/".to_owned() };
    match parsed.arguments.split_first() {
        None => shell.read_commands(),
        Some((name, _)) if !ARGUMENT_COMMANDS.contains(&name.as_str()) => {
            let choices = ARGUMENT_COMMANDS.map(|name| format!("'{name}'")).join(", ");
            say(&format!("invalid choice: '{name}' (choose from {choices})\n"));
            // Kafka's tool exits with 0 here. Under Vltava's own conventions the code is 1.
            return vltava_tools::output::note_soft_failure();
        }
        Some((name, paths)) => say(&shell.run_command(name, paths)),
    }
    drop(lock);
    0
}

/// Locks the log directory of the snapshot, if it is in one, so that no node uses it meanwhile.
fn lock(snapshot: &Path) -> Result<Option<Arc<dyn File>>, String> {
    let above = |path: &Path| match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => path.to_owned(),
        Some(parent) => parent.to_owned(),
        None => path.to_owned(),
    };
    // A snapshot lies in the directory of a partition, which lies in the log directory.
    let directory = above(&above(snapshot));
    let file = directory.join(log_dir::LOCK);
    if !file.exists() {
        return Ok(None);
    }
    match Disk.lock(&file) {
        Ok(Some(lock)) => Ok(Some(lock)),
        Ok(None) => Err(format!(
            "Unable to lock {}: a node is using it. Stop the node, or open a copy of the snapshot.",
            directory.display()
        )),
        Err(error) => Err(format!("{}: {error}", file.display())),
    }
}

fn load(path: &Path) -> Result<Node, String> {
    let bytes = vltava_tools::user_file::read_stored(path)
        .map_err(|error| format!("{}: {error}", path.display()))?;
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let id = SnapshotId::parse(name).unwrap_or_default();
    let (image, _) = snapshot::image(&bytes, id).map_err(|error| error.to_string())?;
    Ok(tree::build(&image))
}

struct Shell {
    root: Node,
    /// The absolute path of the working directory.
    directory: String,
}

impl Shell {
    /// Runs the commands of standard input.
    fn read_commands(&mut self) {
        for line in std::io::stdin().lock().split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            match words.split_first() {
                None => {}
                Some((name, _)) if name == "exit" => return,
                Some((name, paths)) => say(&self.run_command(name, paths)),
            }
        }
    }

    /// Runs a command and returns its output.
    fn run_command(&mut self, name: &str, paths: &[String]) -> String {
        match name {
            "help" => {
                let mut text = "These commands browse the snapshot:\n\n".to_owned();
                for (_, usage, what) in COMMANDS {
                    text.push_str(&format!("{usage:<20}  {what}\n"));
                }
                text
            }
            "man" => {
                let wanted = paths.first().map(String::as_str).unwrap_or_default();
                match COMMANDS.iter().find(|(name, _, _)| *name == wanted) {
                    Some((name, usage, what)) => format!("{name}: {what}\n\nusage: {usage}\n"),
                    None => format!(
                        "man: unknown command {wanted}. Type help to get a list of commands.\n"
                    ),
                }
            }
            "pwd" => format!("{}\n", self.directory),
            "cd" => self.change_directory(paths.first().map_or("/", String::as_str)),
            "ls" | "cat" | "find" | "tree" => {
                // Without an argument, all but `cat` show the current directory.
                let here = [".".to_owned()];
                let patterns = if paths.is_empty() && name != "cat" { &here } else { paths };
                let expanded: Vec<_> = patterns.iter().flat_map(|path| self.expand(path)).collect();
                let is_one_of_several = expanded.len() > 1;
                expanded.iter().map(|path| self.show_path(name, path, is_one_of_several)).collect()
            }
            other => format!("Unknown command {other}. Type help to get a list of commands.\n"),
        }
    }

    fn absolute(&self, path: &str) -> String {
        if path.starts_with('/') { path.to_owned() } else { format!("{}/{path}", self.directory) }
    }

    /// Returns the paths that a pattern with `*`, `?` or `{a,b}` matches, or else `path` itself.
    fn expand(&self, path: &str) -> Vec<String> {
        // Go through the parts of the path, and extend all paths found so far by each. A part with
        // a pattern gives every child that matches it. A plain part (`glob` is `None`) is just
        // appended.
        let mut matches = vec![String::new()];
        for (depth, part) in path.split('/').enumerate() {
            let slash = if depth == 0 { "" } else { "/" };
            let pattern = glob(part);
            for parent in std::mem::take(&mut matches) {
                let parent = format!("{parent}{slash}");
                if let Some(pattern) = &pattern
                    && let Some((Node::Directory(children), _)) =
                        find(&self.root, &self.absolute(&parent))
                {
                    let names = children.keys().filter(|name| pattern.matches(name) == Some(true));
                    matches.extend(names.map(|name| format!("{parent}{name}")));
                } else {
                    matches.push(parent + part);
                }
            }
        }

        matches.retain(|path| find(&self.root, &self.absolute(path)).is_some());
        if matches.is_empty() { vec![path.to_owned()] } else { matches }
    }

    fn change_directory(&mut self, path: &str) -> String {
        let absolute = self.absolute(path);
        match find(&self.root, &absolute) {
            Some((Node::Directory(_), clean)) => {
                self.directory = clean;
                String::new()
            }
            Some(_) => format!("cd: {path}: not a directory.\n"),
            None => format!("cd: {path}: no such file or directory.\n"),
        }
    }

    /// Returns the output of `ls`, `cat`, `find` or `tree` for one path. `titled` makes `ls` put
    /// the path of a directory above its names.
    fn show_path(&self, command: &str, path: &str, titled: bool) -> String {
        let Some((node, _)) = find(&self.root, &self.absolute(path)) else {
            return format!("{command}: {path}: no such file or directory.\n");
        };
        match (command, node) {
            ("cat", Node::File(text)) => format!("{text}\n"),
            ("cat", Node::Directory(_)) => format!("cat: {path}: Is a directory\n"),
            ("find", node) => node.find(path),
            ("tree", node) => node.tree(0),
            (_, Node::File(_)) => format!("{path}\n"),
            (_, Node::Directory(children)) => {
                let names: String = children.keys().map(|name| format!("{name}\n")).collect();
                if titled { format!("{path}:\n{names}\n") } else { names }
            }
        }
    }
}

/// Translates a part of a path to a regular expression. Returns `None` for a plain name.
fn glob(part: &str) -> Option<Pattern> {
    if !part.contains(['*', '?', '{']) {
        return None;
    }
    let mut expression = String::new();
    for character in part.chars() {
        match character {
            '*' => expression.push_str(".*"),
            '?' => expression.push('.'),
            '{' => expression.push('('),
            '}' => expression.push(')'),
            ',' if part.contains('{') => expression.push('|'),
            _ if r"\.+^$|()[]".contains(character) => expression.extend(['\\', character]),
            _ => expression.push(character),
        }
    }
    Pattern::new(&expression)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::Image;

    #[test]
    fn commands_navigate_the_metadata_tree() {
        let mut shell = Shell { root: tree::build(&Image::default()), directory: "/".to_owned() };
        let mut run_command = |line: &str| {
            let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
            shell.run_command(&words[0], &words[1..])
        };
        assert_eq!(run_command("ls"), "image\nlocal\n");
        assert_eq!(run_command("cat /local/version"), "4.4.0\n");
        assert_eq!(run_command("cat /*/vers?on {none,local}/v*"), "4.4.0\n4.4.0\n");
        assert_eq!(run_command("cat image"), "cat: image: Is a directory\n");
        assert_eq!(run_command("ls /none"), "ls: /none: no such file or directory.\n");
        assert_eq!(run_command("cd image/cluster"), "");
        assert_eq!(run_command("pwd"), "/image/cluster\n");
        assert_eq!(run_command("tree ."), "brokers:\ncontrollers:\n");
        assert_eq!(run_command("find ../topics"), "../topics\n../topics/byId\n../topics/byName\n");
        assert!(run_command("man ls").contains("usage: ls"));
        assert!(run_command("fly").starts_with("Unknown command fly."));
    }
}
