//! Detects a log directory that Kafka has created under a garbled name: Java reads the configuration file as Latin-1,
//! which changes its UTF-8 characters. Never renames anything.

use std::fmt::Write;
use std::path::Path;

use vltava_config::path_in_java;
use vltava_log::files::Files;
use vltava_log::meta_properties::MetaProperties;

/// Returns advice for the operator if `directory` is not formatted, but the directory that Kafka
/// would read its name as is.
pub fn advice(files: &dyn Files, directory: &Path) -> Option<String> {
    let is_formatted = |path: &Path| matches!(MetaProperties::read(files, path), Ok(Some(_)));
    let misread = path_in_java(directory)?;
    if is_formatted(directory) || !is_formatted(&misread) {
        return None;
    }

    let wanted = directory.display();
    let garbled = misread.to_string_lossy();
    // Replaces the control characters that the Latin-1 reading of the directory name may contain.
    let shown: String = garbled
        .chars()
        .map(|letter| if letter.is_control() { '\u{fffd}' } else { letter })
        .collect();
    let is_in_the_way = files.list(directory).is_ok();
    let first = if is_in_the_way { "remove the unused folder of that name and " } else { "" };
    Some(format!(
        "Kafka has kept its data in {shown}: it reads the name {wanted} of the configuration as Latin-1, and this \
         program reads it as UTF-8. To go on with the data, stop Kafka, {first}rename its folder to {wanted}. Or write \
         the name into the configuration in the form that both programs read alike: {}",
        escaped(&garbled)
    ))
}

/// Escapes the letters beyond ASCII like `\u00c3`, which means the same in every encoding of a
/// properties file.
fn escaped(path: &str) -> String {
    let mut text = String::new();
    for letter in path.chars() {
        if matches!(letter, ' '..='~') {
            text.push(letter);
        } else {
            // Each letter stands for a byte. Writing to a string cannot fail.
            let _ = write!(text, "\\u{:04x}", u32::from(letter));
        }
    }
    text
}
