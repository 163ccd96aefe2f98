//! Finds the items that a cluster would store, and that could never have the effect that the files mean. Pure.
//!
//! Only an item that the cluster lacks is refused for this, so that an export can always be applied again.

use super::model::Item;
use vltava_protocol::principal::user_name;
use vltava_security::void::why_void;

/// The characters that an editor may have put in the place of blanks and quotes.
const BY_EDITOR: &str = "\u{a0}\u{200b}\u{feff}“”‘’";

/// Why `item` should not be created.
pub(super) fn why_mistyped(item: &Item) -> Option<String> {
    if let Some(odd) = item.to_string().chars().find(|letter| BY_EDITOR.contains(*letter)) {
        return Some(format!("it has the character {}", odd.escape_default()));
    }

    let user = match item {
        Item::Acl(acl) => return why_void(acl).map(|why| format!("it can never match: {why}")),
        Item::Password(user, _) => user,
        Item::Quota(entity, _) => entity.get("user")?,
        _ => return None,
    };
    (user_name(user) != user).then(|| format!("write the user {user} without User:"))
}
