//! Offsets of groups as CSV: what `--export` prints and `--from-file` reads, quoted as Kafka's tool quotes it.
//!
//! A line is `topic,partition,offset`, or has the name of a group before these. The caller checks that the offsets
//! are within their partitions.

use std::collections::BTreeMap;

use super::Failure;
use super::reset::Offsets;
use vltava_protocol::java;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_tools::options::Exception;
use vltava_tools::output::remark;
use vltava_tools::user_file;

/// Kafka's CSV writer quotes longer values whatever they contain.
const UNQUOTED_MAX: usize = 24;
const NEGATIVE: &str = "Invalid negative offset";

/// The planned offsets of each group in the file at `path`. A file without a group column applies to the single group
/// in `groups`.
pub(crate) fn read(path: &str, groups: &[String]) -> Result<BTreeMap<String, Offsets>, Failure> {
    parse(&user_file::read_text(path)?, groups).map_err(|thrown| match thrown.message.as_str() {
        NEGATIVE => Failure::Fatal(thrown),
        _ => Failure::Thrown(thrown),
    })
}

/// Parses the text of a file into the offsets of each group. `groups` are those on the command
/// line: if there is just one, the lines need not name it.
fn parse(text: &str, groups: &[String]) -> Result<BTreeMap<String, Offsets>, Exception> {
    // Skip lines that have only separators: spreadsheets write empty rows that way.
    let lines: Vec<&str> = text
        .split(['\n', '\r'])
        .filter(|line| line.chars().any(|letter| letter != ',' && !letter.is_whitespace()))
        .collect();

    // Refuse a file with another separator than the comma, whose lines would each be read as one
    // topic name. No topic name has these characters. A group's may, but a line with a group has a
    // comma.
    if let Some(line) = lines
        .iter()
        .find(|line| !line.contains(',') && line.trim().contains([';', '\t', '|', ' ', ':']))
    {
        return Err(Exception::plain(format!(
            "The line '{line}' needs commas between its values: TOPIC,PARTITION,OFFSET."
        )));
    }

    // The file has no header. It has a group column if its first line cannot be read without one,
    // or if the command line does not name exactly one group.
    let mismatch = lines.first().and_then(|first| parse_line(first, false).err());
    let has_group = mismatch.is_some() || groups.len() != 1;

    let mut planned: BTreeMap<String, Offsets> = BTreeMap::new();
    for line in lines {
        let (group, partition, offset) = parse_line(line, has_group)?;
        if offset < 0 {
            // Refuse negative offsets: other tools write −1 for "none", which, once clamped, would make the group read
            // everything again.
            return Err(Exception::plain(NEGATIVE));
        }
        let full_length = if has_group { 4 } else { 3 };
        if split_cells(line)?.len() < full_length {
            remark(&format!("using 0 for the missing numbers in line '{line}'"));
        }
        let group = group.or_else(|| groups.first().cloned()).unwrap_or_default();
        planned.entry(group).or_default().insert(partition, offset);
    }
    Ok(planned)
}

/// A value of a line, and the column where it begins, counted from 1.
struct Cell {
    text: String,
    column: usize,
}

/// Parses a line into its group if `has_group`, its partition and its offset. Missing trailing
/// numbers are 0.
fn parse_line(
    line: &str,
    has_group: bool,
) -> Result<(Option<String>, TopicPartition, Offset), Exception> {
    let cells = split_cells(line)?;
    // The index of the topic's cell. The partition and the offset follow it.
    let first = if has_group { 1 } else { 0 };
    let text = |index: usize| cells.get(index).map(|cell| cell.text.clone()).unwrap_or_default();
    let not_a_number = |Cell { text, column }: &Cell, field: &str| {
        Exception::plain(format!(
            "The {field} '{text}' in column {column} of '{line}' is not a whole number."
        ))
    };

    let partition: PartitionId = match cells.get(first + 1) {
        Some(cell) => {
            java::parse_integer(cell.text.trim()).ok_or_else(|| not_a_number(cell, "partition"))?
        }
        None => 0,
    };
    let offset: Offset = match cells.get(first + 2) {
        Some(cell) => {
            java::parse_integer(cell.text.trim()).ok_or_else(|| not_a_number(cell, "offset"))?
        }
        None => 0,
    };

    match cells.get(first + 3..) {
        // Allow a trailing separator, which spreadsheets write.
        None | Some([]) => {}
        Some([blank]) if blank.text.trim().is_empty() => {}
        Some([extra, ..]) => {
            let most = first + 3;
            let Cell { text, column } = extra;
            return Err(Exception::plain(format!(
                "A line has at most {most} values, but '{line}' has '{text}' in column {column}."
            )));
        }
    }
    Ok((has_group.then(|| text(0)), TopicPartition::new(text(first), partition), offset))
}

/// Splits a line into its values, without their quotes and the spaces around them.
fn split_cells(line: &str) -> Result<Vec<Cell>, Exception> {
    let mut cells = Vec::new();
    let mut rest = Some(line);
    while let Some(cell) = rest {
        // Where this value begins in the line, counted from 1, for error messages.
        let column = line.chars().count() - cell.chars().count() + 1;
        // A value without quotes ends at the next comma.
        let Some(mut quoted) = cell.trim_start().strip_prefix('"') else {
            let (text, behind) = match cell.split_once(',') {
                Some((text, behind)) => (text, Some(behind)),
                None => (cell, None),
            };
            cells.push(Cell { text: text.trim().to_owned(), column });
            rest = behind;
            continue;
        };

        let mut text = String::new();
        // A quote within quotes is doubled.
        let behind = loop {
            let Some((part, behind)) = quoted.split_once('"') else {
                return Err(Exception::plain(format!("Missing closing quote in line '{line}'")));
            };
            text.push_str(part);
            let Some(more) = behind.strip_prefix('"') else { break behind.trim_start() };
            text.push('"');
            quoted = more;
        };

        cells.push(Cell { text, column });
        rest = behind.strip_prefix(',');
        if rest.is_none() && !behind.is_empty() {
            return Err(Exception::plain(format!(
                "Expected a comma after the closing quote in line '{line}'"
            )));
        }
    }
    Ok(cells)
}

/// A line for a partition's offset, with the group's name where there is one.
pub(super) fn line(group: Option<&str>, partition: &TopicPartition, offset: Offset) -> String {
    let group = group.map(|group| quoted(group) + ",").unwrap_or_default();
    format!("{group}{},{},{offset}\n", quoted(&partition.topic), partition.partition)
}

/// Puts a value in quotes if Kafka's CSV writer would.
fn quoted(text: &str) -> String {
    // Separators, quotes, spaces and line ends sort before `-`.
    if text.chars().all(|letter| letter >= '-') && text.encode_utf16().count() <= UNQUOTED_MAX {
        return text.to_owned();
    }
    format!("\"{}\"", text.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(text: &str, groups: &[&str]) -> Result<Vec<(String, String, Offset)>, Exception> {
        let groups: Vec<_> = groups.iter().map(|group| (*group).to_owned()).collect();
        let planned = parse(text, &groups)?.into_iter();
        let offsets = planned.flat_map(|(group, offsets)| {
            offsets.into_iter().map(move |(p, offset)| (group.clone(), p.to_string(), offset))
        });
        Ok(offsets.collect())
    }

    fn entry(group: &str, partition: &str, offset: Offset) -> (String, String, Offset) {
        (group.to_owned(), partition.to_owned(), offset)
    }

    #[test]
    fn lines_with_and_without_groups() {
        for text in ["t,0,3", "\"t\",\"0\",\"3\"\r\n", " t , 0 , 3 ,\n\n", "\"t\" ,0,3, "] {
            assert_eq!(planned(text, &["g"]), Ok(vec![entry("g", "t-0", 3)]), "{text}");
        }
        let expected = vec![entry("g", "t-0", 3), entry("g", "t-1", 4)];
        assert_eq!(planned("t,0,3\r,,\rt,1,4\r", &["g"]), Ok(expected));
        assert_eq!(planned("t", &["g"]), Ok(vec![entry("g", "t-0", 0)]));
        let text = "\"my group\",t,0,4\n\"a,\"\"b\"\"\",t,1,5,\n";
        let expected = vec![entry("a,\"b\"", "t-1", 5), entry("my group", "t-0", 4)];
        assert_eq!(planned(text, &["my group", "a,\"b\""]), Ok(expected));
    }

    #[test]
    fn invalid_lines_are_reported() {
        let mismatch = |line| parse_line(line, false).expect_err("it has a group").message;
        assert_eq!(
            mismatch("g,t,0,3"),
            "The partition 't' in column 3 of 'g,t,0,3' is not a whole number."
        );
        assert_eq!(
            mismatch("t,0,1,5"),
            "A line has at most 3 values, but 't,0,1,5' has '5' in column 7."
        );
        for (text, says) in [
            ("g,t,0,5,6", "at most 4 values, but 'g,t,0,5,6' has '6'"),
            ("g,t,0,5,,", "at most 4 values, but 'g,t,0,5,,' has ''"),
            ("g,t,0,-1", "Invalid negative offset"),
            ("g,t,0,x", "The offset 'x' in"),
            ("g,t,3000000000,5", "The partition '3000000000' in"),
            ("\"g,t,0,5", "Missing closing quote"),
            ("\"g\"x,t,0,5", "Expected a comma"),
        ] {
            let thrown = planned(text, &["g", "h"]).expect_err("it is wrong");
            assert!(thrown.message.contains(says), "{text}: {}", thrown.message);
        }
    }

    #[test]
    fn lines_of_a_plan_survive_a_round_trip() {
        let long = "a-topic-with-a-name-of-its-own";
        for (group, topic, written) in [
            (None, "t", "t,0,4\n".to_owned()),
            (Some("a,b"), "t", "\"a,b\",t,0,4\n".to_owned()),
            (Some("my \"group\""), "t", "\"my \"\"group\"\"\",t,0,4\n".to_owned()),
            (Some("g"), long, format!("g,\"{long}\",0,4\n")),
        ] {
            let partition = TopicPartition::new(topic, 0);
            assert_eq!(line(group, &partition, 4), written);
            let read = parse_line(written.trim_end(), group.is_some()).expect("it can be read");
            assert_eq!(read, (group.map(str::to_owned), partition, 4));
        }
    }
}
