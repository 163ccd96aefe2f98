//! Sizes and spans of time for people.

pub(crate) use vltava_protocol::text::span;

/// A size in decimal units, as disks and networks have them: `3.2 GB`.
pub(crate) fn size(bytes: u64) -> String {
    let units =
        [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1_000)];
    match units.into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) if bytes / unit >= 10 => format!("{} {name}", bytes / unit),
        Some((name, unit)) => format!("{}.{} {name}", bytes / unit, bytes % unit * 10 / unit),
        None => format!("{bytes} bytes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_spans_are_formatted() {
        let sizes = [0, 999, 1_000, 1_949, 25_000_000, 3_250_000_000].map(size);
        assert_eq!(sizes, ["0 bytes", "999 bytes", "1.0 kB", "1.9 kB", "25 MB", "3.2 GB"]);
        let spans = [-5, 12, 1_000, 119_999, 120_000, 7_200_000, 172_800_000].map(span);
        assert_eq!(spans, ["0 ms", "12 ms", "1 s", "119 s", "2 min", "2 h", "2 days"]);
    }
}
