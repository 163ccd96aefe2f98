//! Offsets of groups as CSV: what `--export` prints and `--from-file` reads.
//!
//! A line is `topic,partition,offset`, or has the name of a group before these. The caller checks that the offsets
//! are within their partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use super::Failure;
use super::reset::Offsets;
use crate::csv::{self, Row};
use vltava_protocol::java;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_tools::options::Exception;
use vltava_tools::output::remark;
use vltava_tools::user_file;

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
    let rows = rows(text)?;
    let has_group = match (groups, rows.first()) {
        // A row may lack its numbers, so a short one has a group if it begins with that of the command line.
        ([group], Some(first)) => {
            let has_topic_second = number::<i64>(first, 1, "partition").is_err();
            first.cells.len() > 3 || (first.name(0) == *group && has_topic_second)
        }
        _ => true,
    };

    let mut planned: BTreeMap<String, Offsets> = BTreeMap::new();
    for row in &rows {
        let first = usize::from(has_group);
        let (partition, offset) = offset_in(row, first)?;
        if offset < 0 {
            // Refuse negative offsets: other tools write −1 for "none", which, once clamped, would make the group read
            // everything again.
            return Err(Exception::plain(NEGATIVE));
        }
        if row.cells.len() < first + 3 {
            remark(&row.error("has missing numbers, for which 0 is used").message);
        }

        let group = if has_group { row.name(0) } else { groups.concat() };
        planned.entry(group).or_default().insert(partition, offset);
    }

    // A misspelt group in some lines would otherwise leave their partitions out in silence.
    let selected = BTreeSet::from_iter(groups);
    if let Some(other) = planned.keys().find(|group| !selected.contains(group)) {
        let other = OnOneLine(other);
        remark(&format!(
            "The lines of groups that are not selected, such as '{other}', are ignored."
        ));
    }
    Ok(planned)
}

/// The rows of a file of offsets, without its header.
pub(crate) fn rows(text: &str) -> Result<Vec<Row<'_>>, Exception> {
    let mut rows = csv::rows(text)?;

    // Refuse a file with another separator than the comma, whose lines would each be read as one
    // topic name. No topic name has these characters.
    let has_other_separator =
        |row: &&Row<'_>| row.cells.len() == 1 && row.cells[0].contains([';', '\t', '|', ' ', ':']);
    if let Some(row) = rows.iter().find(has_other_separator) {
        return Err(row.error("needs commas between its values: TOPIC,PARTITION,OFFSET"));
    }

    let Some(first) = rows.first() else { return Ok(rows) };
    let heads = Vec::from_iter(first.cells.iter().map(|cell| cell.to_lowercase()));
    let heads = Vec::from_iter(heads.iter().map(String::as_str));
    let without_group = heads.strip_prefix(&["group"]).unwrap_or(&heads);
    if matches!(without_group, ["topic", "partition", "offset" | "new-offset"]) {
        rows.remove(0);
    } else if heads.contains(&"partition") && !heads.iter().any(|head| head.parse::<i64>().is_ok())
    {
        return Err(
            first.error("is a header, and must have the columns [GROUP,]TOPIC,PARTITION,OFFSET")
        );
    }
    Ok(rows)
}

/// The partition and the offset in a row, whose topic is in the cell with the index `first`.
pub(crate) fn offset_in(
    row: &Row<'_>,
    first: usize,
) -> Result<(TopicPartition, Offset), Exception> {
    let most = first + 3;
    if row.cells.len() > most {
        return Err(row.error(&format!("has more than {most} values")));
    }
    let partition = number(row, first + 1, "partition")?;
    Ok((TopicPartition::new(row.name(first), partition), number(row, first + 2, "offset")?))
}

/// The number in a cell. As in Kafka, it is 0 if the row ends before.
fn number<N: FromStr + Default>(row: &Row<'_>, index: usize, what: &str) -> Result<N, Exception> {
    let Some(cell) = row.cells.get(index) else { return Ok(N::default()) };
    java::parse_integer(cell.trim())
        .ok_or_else(|| row.error(&format!("needs a whole number as its {what}, not '{cell:.40}'")))
}

/// A line for a partition's offset, with the group's name where there is one.
pub(super) fn line(group: Option<&str>, partition: &TopicPartition, offset: Offset) -> String {
    let group = group.map(|group| csv::cell(group) + ",").unwrap_or_default();
    format!("{group}{},{},{offset}\n", csv::cell(&partition.topic), partition.partition)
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
        for text in [
            "t,0,3",
            "\"t\",\"0\",\"3\"\r\n",
            " t , 0 , 3 ,\n\n",
            "\"t\" ,0,3, ",
            "Topic,Partition,Offset\nt,0,3",
            "GROUP,TOPIC,PARTITION,NEW-OFFSET\ng,t,0,3,,",
        ] {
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
        for (text, says) in [
            ("t,0,x", "Line 1, 't,0,x', needs a whole number as its offset, not 'x'."),
            ("t,0,1\n\nt,0,1,5", "Line 3, 't,0,1,5', has more than 3 values."),
            ("topic,offset,partition\nt,3,0", "is a header, and must have the columns"),
            ("t;0;3", "needs commas"),
            ("g,t,0,5,6", "has more than 4 values"),
            ("g,t,0,-1", "Invalid negative offset"),
            ("g,t,0,x", "as its offset, not 'x'"),
            ("g,t,3000000000,5", "as its partition, not '3000000000'"),
            ("\"g,t,0,5", "lacks a closing quote"),
            ("\"g\"x,t,0,5", "needs a comma"),
        ] {
            let thrown = planned(text, &["g"]).expect_err("it is wrong");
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
            (Some("=1+1"), "-t", "\"'=1+1\",\"'-t\",0,4\n".to_owned()),
            (Some("g"), long, format!("g,\"{long}\",0,4\n")),
        ] {
            assert_eq!(line(group, &TopicPartition::new(topic, 0), 4), written);
            let group = group.unwrap_or("g");
            assert_eq!(
                planned(&written, &[group]),
                Ok(vec![entry(group, &format!("{topic}-0"), 4)])
            );
        }
    }
}
