//! Versions that one registry takes from another.

use super::{Registry, record, referring};

#[test]
fn copies_keep_their_ids_and_replace_nothing() {
    let (mut source, mut here) = (Registry::default(), Registry::default());
    source.register("taken", &record("theirs", &["a"]));
    source.register("b", &record("b", &["a"]));
    source.register("a", &referring("a", "b"));
    here.register("own", &record("ours", &["a"]));
    let before = here.state.clone();
    let mut steps = source.state.copies_for(&before).map(|(_, step)| step);
    assert!(steps.next().unwrap().unwrap_err().contains("the id 1"));
    for (step, id) in steps.zip([2, 3]) {
        let request = step.unwrap().unwrap();
        let mut stranger = Registry { owns: "b", ..Registry::default() };
        assert_eq!(stranger.send(&request)["error_code"], 40301);
        assert_eq!(here.send(&request)["id"], id);
    }
    here.compact_and_restart();
    assert_eq!(here.ask("GET /subjects/a/versions/1")["id"], 3);
    assert!(source.state.copies_for(&here.state).all(|(_, step)| !matches!(step, Ok(Some(_)))));

    // The writer decides by its own state.
    let first = source.state.copies_for(&Registry::default().state).next().unwrap().1;
    assert_eq!(here.send(&first.unwrap().unwrap())["error_code"], 409);
}
