//! Finds the act that a person means by a name. Pure.
//!
//! The same command must mean the same act when it is given again. So a name never means a step of undo itself, nor an
//! act from before one that has been undone.

use super::acts::{Entry, Kind};

impl Entry {
    /// Finds the act whose id is `wanted`, or else the act that affected the topic or group of that
    /// name. The error is a message for the user.
    pub fn find<'a>(entries: &'a [Self], wanted: &str) -> Result<&'a Self, String> {
        if let Some(entry) = entries.iter().find(|entry| entry.id == wanted) {
            return Ok(entry);
        }
        choose(Vec::from_iter(entries.iter().filter(|entry| entry.subject == wanted)), wanted)
    }

    /// As [`Entry::find`], among the deletions of topics with this name.
    pub fn find_deletion<'a>(entries: &'a [Self], name: &str) -> Result<&'a Self, String> {
        let deletions = entries.iter().filter(|entry| entry.is_deletion() && entry.subject == name);
        choose(Vec::from_iter(deletions), name)
    }

    /// Whether somebody has deleted a topic by this act.
    pub fn is_deletion(&self) -> bool {
        matches!(self.kind, Kind::Topic(_)) && self.undoes.is_none()
    }
}

/// Picks the only act that can still be undone among those after the last undone act. If there is
/// none, returns the latest act, whose remark says why.
fn choose<'a>(mut acts: Vec<&'a Entry>, name: &str) -> Result<&'a Entry, String> {
    acts.retain(|entry| entry.undoes.is_none());
    let undone = acts.iter().rposition(|entry| entry.is_undone);
    let later = &acts[undone.map_or(0, |index| index + 1)..];
    let open = Vec::from_iter(later.iter().filter(|entry| entry.remark.is_none()));
    match open.as_slice() {
        [] => acts
            .last()
            .copied()
            .ok_or_else(|| format!("{name} is not in the list that `vltava undo` prints")),
        [only] => Ok(only),
        several => {
            let ids = Vec::from_iter(several.iter().map(|entry| entry.id.as_str())).join(", ");
            Err(format!("several acts have hit {name}: name one of {ids}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The choice among acts that are open (o), undone (u), impossible (i), or steps of undo (s), the oldest first.
    fn chosen(acts: &str) -> Result<String, String> {
        let entry = |(at, state): (usize, char)| Entry {
            id: at.to_string(),
            time: 0,
            who: String::new(),
            subject: "t".to_owned(),
            what: String::new(),
            remark: (state == 'i').then(String::new),
            undoes: (state == 's').then(String::new),
            is_undone: state == 'u',
            kind: Kind::Acls(Vec::new()),
        };
        Entry::find(&Vec::from_iter(acts.chars().enumerate().map(entry)), "t")
            .map(|it| it.id.clone())
    }

    #[test]
    fn a_name_means_the_same_act_after_its_undo() {
        for (acts, id) in [
            ("o", "0"),
            ("us", "0"),
            ("io", "1"),
            ("ou", "1"),
            ("ouso", "3"),
            ("oi", "0"),
            ("ui", "1"),
        ] {
            assert_eq!(chosen(acts).as_deref(), Ok(id), "{acts}");
        }
        assert_eq!(chosen("uoo"), Err("several acts have hit t: name one of 1, 2".to_owned()));
        assert!(chosen("s").is_err());
    }
}
