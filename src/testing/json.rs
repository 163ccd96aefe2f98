//! Holds a type of private JSON to its samples in `tests/golden/json.txt` and `tests/released`.

/// The samples of private JSON, each with the name of its type: first today's, and then those of each release.
pub fn json_samples() -> Vec<Vec<(String, String)>> {
    let tests = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests");
    let releases = std::fs::read_dir(tests.join("released")).expect("releases are recorded");
    // Releases before 0.3.0 have none.
    let saved = releases.flatten().map(|it| it.path().join("json.txt")).filter(|it| it.exists());
    let read = |file| {
        let text = std::fs::read_to_string(file).expect("the samples are text");
        let lines = text.lines().map(|line| line.split_once(' ').expect("a sample has a name"));
        lines.map(|(name, json)| (name.to_owned(), json.to_owned())).collect()
    };
    [tests.join("golden/json.txt")].into_iter().chain(saved).map(read).collect()
}

/// Checks a type against its samples. `again` decodes and encodes one: today's must stay as they are, and those of
/// releases must pass `has_all`, which gets the new JSON and the old.
pub fn check_json(name: &str, again: impl Fn(&str) -> String, has_all: fn(&[u8], &[u8]) -> bool) {
    let all = json_samples();
    assert!(all[0].iter().any(|(its, _)| its == name), "tests/golden/json.txt has no {name}");
    for (number, samples) in all.iter().enumerate() {
        for (_, old) in samples.iter().filter(|(its, _)| its == name) {
            let new = again(old);
            assert!(
                number > 0 || new == *old,
                "tests/golden/json.txt needs the line\n{name} {new}"
            );
            assert!(has_all(new.as_bytes(), old.as_bytes()), "{name}: {old} is read as {new}");
        }
    }
}
