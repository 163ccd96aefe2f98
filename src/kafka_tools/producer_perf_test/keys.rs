//! The keys of the records: none, sequential numbers, or random numbers.

use super::TOOL;
use super::payload::random;
use vltava_tools::argparse::{Parsed, Stop};

/// The generator of record keys.
pub(super) struct Keys {
    /// The exclusive upper bound of the numeric keys; none for records without a key.
    range: Option<u32>,
    /// The state of the random number generator, for random keys.
    random_state: Option<u64>,
    text: String,
}

impl Keys {
    /// Creates the key generator that `--key-distribution` asks for: no keys, the numbers below
    /// `--record-key-range` in turn, or random numbers below it, which are drawn from `seed`.
    pub(super) fn new(parsed: &Parsed, seed: u64) -> Result<Self, Stop> {
        let range = TOOL.number::<i32>(parsed, "record-key-range")?;
        let distribution = parsed.value("key-distribution").unwrap_or("none");
        let wrong = |why: &str| Err(TOOL.wrong(why));
        if range.is_some_and(|range| range <= 0) {
            return wrong("--record-key-range must be at least 1.");
        }

        let random_state = match (distribution, range) {
            ("range" | "random", None) => {
                return wrong("This --key-distribution needs --record-key-range.");
            }
            ("none", Some(_)) => {
                return wrong("--record-key-range needs --key-distribution range or random.");
            }
            ("random", _) => Some(seed),
            ("none" | "range", _) => None,
            (other, _) => {
                let choices = "{none,range,random}";
                return wrong(&format!(
                    "argument --key-distribution: invalid choice: '{other}' (choose from {choices})"
                ));
            }
        };
        let range = range.and_then(|range| u32::try_from(range).ok());
        Ok(Self { range, random_state, text: String::new() })
    }

    /// The key of record `number`.
    pub(super) fn next(&mut self, number: u64) -> Option<&[u8]> {
        let range = self.range?;
        let key = match &mut self.random_state {
            Some(state) => u64::from(random(state) % range),
            None => number % u64::from(range),
        };
        self.text = key.to_string();
        Some(self.text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(line: &str) -> Result<Keys, Stop> {
        let line = format!(
            "--topic t --num-records 9 --throughput 1 --record-size 1 --bootstrap-server x {line}"
        );
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        TOOL.parse(&args).and_then(|parsed| Keys::new(&parsed, 1))
    }

    fn made(line: &str) -> Keys {
        let Ok(keys) = keys(line) else { panic!("{line} is refused") };
        keys
    }

    #[test]
    fn keys_are_sequential_or_random() {
        assert_eq!(made("").next(0), None);
        let mut turn = made("--record-key-range 3 --key-distribution range");
        assert_eq!(turn.next(4), Some(&b"1"[..]));
        let mut random_state = made("--record-key-range 3 --key-distribution random");
        let seen: std::collections::BTreeSet<_> =
            (0..99).filter_map(|number| random_state.next(number).map(<[u8]>::to_vec)).collect();
        assert_eq!(seen.len(), 3);
        for bad in [
            "--record-key-range 0",
            "--record-key-range 3",
            "--key-distribution range",
            "--key-distribution dice",
        ] {
            assert!(keys(bad).is_err(), "{bad}");
        }
    }
}
