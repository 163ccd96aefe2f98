//! Finds the entry of one user, and its groups, also those that it is in through other groups.

use std::collections::BTreeSet;

use ldap3_proto::proto::{LdapFilter, LdapSearchResultEntry};

use super::Trouble;
use super::connection::Connection;
use super::settings::{Search, Settings};
use vltava_protocol::clock::Clock;
use vltava_protocol::principal::{GROUPS_MAX, Groups};
use vltava_runtime::logging::LogRateLimit;

/// The attributes by which Active Directory, 389 Directory Server and OpenLDAP disable an account.
const STATES: [&str; 4] =
    ["userAccountControl", "accountExpires", "nsAccountLock", "pwdAccountLockedTime"];
/// The attributes that change with a password, in Active Directory, 389 Directory Server, FreeIPA and OpenLDAP.
const VERSIONS: [&str; 4] = ["pwdLastSet", "pwdUpdateTime", "krbLastPwdChange", "pwdChangedTime"];
/// The time of any change. A failed bind is one too, where an attribute of `FAILURES` records it.
const MODIFIED: &str = "modifyTimestamp";
const FAILURES: [&str; 3] = ["pwdFailureTime", "passwordRetryCount", "badPwdCount"];
/// Active Directory's flags of the moment, of which 16 is a lock.
const FLAGS_NOW: &str = "msDS-User-Account-Control-Computed";
/// The attributes that name a user's primary group in Active Directory, which does not list the user as a member.
const SID: &str = "objectSid";
const PRIMARY_GROUP: &str = "primaryGroupID";
/// Active Directory counts time in steps of 100 ns since 1601.
const STEPS_PER_MS: i64 = 10_000;
const MS_BEFORE_1970: i64 = 11_644_473_600_000;
/// How many members one search asks for.
const MEMBERS_MAX: usize = 50;

/// The directory's answer about a name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    /// The name as the directory spells it.
    pub(super) name: String,
    /// None if the settings find no such user. Groups may list the name all the same.
    pub(super) distinguished_name: Option<String>,
    /// The reason why nobody may log in with this name.
    pub(super) bar: Option<&'static str>,
    pub(super) groups: Groups,
}

/// The signs that a refused password may be right later.
#[derive(Default)]
pub(super) struct Password {
    /// A text that changes with the password.
    pub(super) version: Option<String>,
    /// Whether the account is locked for a while, so that the right password is refused too.
    pub(super) is_locked: bool,
}

impl Password {
    fn from_entry(entry: &LdapSearchResultEntry) -> Self {
        let first = |name: &str| values(entry, name).ok()?.first().copied();
        // The time of the last change stands in for a version, unless a failed bind may have set it.
        let records_failures = FAILURES.into_iter().find_map(first).is_some();
        let modified = if records_failures { None } else { first(MODIFIED) };
        let flags = first(FLAGS_NOW).and_then(|flags| flags.parse::<i64>().ok());
        Self {
            version: VERSIONS.into_iter().find_map(first).or(modified).map(str::to_owned),
            is_locked: flags.is_some_and(|flags| flags & 16 != 0)
                || first("pwdAccountLockedTime").is_some(),
        }
    }
}

/// The values of an attribute; an error if one is no text.
pub(super) fn values<'a>(
    entry: &'a LdapSearchResultEntry,
    name: &str,
) -> Result<Vec<&'a str>, Trouble> {
    entry
        .attributes
        .iter()
        .filter(|attribute| attribute.atype.eq_ignore_ascii_case(name))
        .flat_map(|attribute| &attribute.vals)
        .map(|value| str::from_utf8(value))
        .collect::<Result<_, _>>()
        .map_err(|_| Trouble::Unusable(format!("{name} of {:?} is not a text", entry.dn)))
}

/// A time of Active Directory; none for its two ways to say never.
pub(super) fn millis_of(text: &str) -> Option<i64> {
    let steps = text.parse().ok().filter(|steps| (1..i64::MAX).contains(steps));
    steps.map(|steps| steps / STEPS_PER_MS - MS_BEFORE_1970)
}

/// Whether an administrator has disabled the account, or it has expired.
fn is_disabled(entry: &LdapSearchResultEntry) -> Result<bool, Trouble> {
    let [flags, expires, lock, locked] = STATES.map(|name| values(entry, name));

    // Flag 2 of `userAccountControl` means disabled.
    if flags?.iter().any(|flags| flags.parse::<i64>().is_ok_and(|flags| flags & 2 != 0)) {
        return Ok(true);
    }
    if expires?.iter().any(|time| millis_of(time).is_some_and(|time| time < Clock::System.now())) {
        return Ok(true);
    }
    if lock?.iter().any(|lock| lock.eq_ignore_ascii_case("true")) {
        return Ok(true);
    }
    // In `pwdAccountLockedTime`, only this special time means disabled. Any other is a lock after
    // wrong passwords, by which a stranger could end a user's connections.
    Ok(locked?.contains(&"000001010000Z"))
}

/// The security identifier of the user's primary group, as text: the user's own, with another last part.
fn primary_group(entry: &LdapSearchResultEntry) -> Option<String> {
    let last: u32 = values(entry, PRIMARY_GROUP).ok()?.first()?.parse().ok()?;
    let sid =
        entry.attributes.iter().find(|attribute| attribute.atype.eq_ignore_ascii_case(SID))?;
    let (&[revision, .., authority], parts) = sid.vals.first()?.split_first_chunk::<8>()?;
    let (_, domain) = parts.as_chunks::<4>().0.split_last()?;
    let domain: Vec<_> = domain.iter().map(|part| u32::from_le_bytes(*part).to_string()).collect();
    Some(format!("S-{revision}-{authority}-{}-{last}", domain.join("-")))
}

/// Looks up the user `name`, with its groups if the settings ask for them.
///
/// A user that does not exist is no error, but gives an `Entry` without a distinguished name. If
/// the user must not log in, the entry's `bar` has the reason. The second result is what the
/// directory says about the user's password: when it last changed, and whether the account is
/// locked.
pub(super) async fn user(
    connection: &mut Connection,
    settings: &Settings,
    name: &str,
) -> Result<(Entry, Password), Trouble> {
    let attribute = &settings.users.name_attribute;
    let filter = settings.users.filter.as_ref();
    let has_name = LdapFilter::Equality(attribute.clone(), name.to_owned());
    // The attributes, under the names that various servers use, that tell whether the account is
    // disabled or locked, when its password changed, and which its primary group is.
    let attributes =
        [&STATES[..], &VERSIONS, &FAILURES, &[SID, PRIMARY_GROUP, MODIFIED, FLAGS_NOW]].concat();
    let users = &settings.users;
    let mut matches = connection
        .search(users, settings.page_size, &[Some(&has_name), filter], &attributes)
        .await?;

    let mut user = Entry { name: name.to_owned(), ..Entry::default() };
    let password = matches.first().map(Password::from_entry).unwrap_or_default();
    match &matches[..] {
        // A user whom the filter leaves out gets no distinguished name, and so cannot log in with a
        // password, but may still do so with an OAuth token. Find the entry without the filter,
        // only to look up its groups below, so that the ACLs that deny those groups still apply.
        [] if filter.is_some() && settings.groups.is_some() => {
            matches = connection
                .search(users, settings.page_size, &[Some(&has_name)], &attributes)
                .await?;
        }
        [] => {}
        [entry] => match values(entry, attribute)?[..] {
            [spelled] => {
                user.name = spelled.to_owned();
                user.distinguished_name = Some(entry.dn.clone());
                user.bar = is_disabled(entry)?.then_some("a disabled user");
            }
            // An entry with two names could log in under the name that no ACL denies.
            _ => user.bar = Some("a user without exactly one value of ldap.user.name.attribute"),
        },
        _ => user.bar = Some("a name that several users have"),
    }

    // Skip the groups of a barred user: if that search failed, its error would hide the bar.
    if let Some(search) = settings.groups.as_ref()
        && user.bar.is_none()
    {
        user.groups = groups(connection, settings, search, &user.name, &matches).await?;
    }
    Ok((user, password))
}

/// Finds the groups of the user `name`, whose entries in the directory are `entries`, including the
/// groups that those groups are in.
///
/// If some groups may be missing, the result is marked as partial. The user could then be in any
/// group, so every ACL that denies something to a group applies.
async fn groups(
    connection: &mut Connection,
    settings: &Settings,
    search: &Search,
    name: &str,
    entries: &[LdapSearchResultEntry],
) -> Result<Groups, Trouble> {
    static WARNINGS: LogRateLimit = LogRateLimit::new();
    let primary = entries.iter().filter_map(primary_group);
    // The search conditions for the user's direct groups. A group may list the user by
    // distinguished name or by a value made from the user's name. Active Directory does not list
    // the members of a primary group, so that group is found by its security identifier (SID).
    let direct: Vec<_> = entries
        .iter()
        .map(|entry| entry.dn.clone())
        .chain(settings.members.values(name))
        .map(|value| lists_member(settings, value))
        .chain(primary.map(|sid| LdapFilter::Equality(SID.to_owned(), sid)))
        .collect();

    // The settings may have a filter for groups. First try the complete search, which also follows
    // nesting through groups outside that filter.
    connection.was_referred = false;
    let follows_any_group = true;
    let complete =
        collect_nested_groups(connection, settings, search, direct.clone(), follows_any_group)
            .await;
    let (groups, mut why_incomplete) = match complete {
        // The filter may be there because users have too many groups, so try again within it.
        Err(Trouble::Unusable(why)) if search.filter.is_some() => {
            let follows_any_group = false;
            let groups =
                collect_nested_groups(connection, settings, search, direct, follows_any_group)
                    .await?;
            (groups, Some(why))
        }
        groups => (groups?, None),
    };

    // A search has met a referral to another server. Referrals are never followed, which leaves a
    // gap unless the operator has said that the groups there do not count.
    if connection.was_referred && settings.wants_referrals {
        why_incomplete =
            Some("a referral is not followed: set ldap.java.naming.referral=ignore if the groups there do not count".to_owned());
    }

    let Some(why) = why_incomplete else { return Ok(groups) };
    if WARNINGS.passes() {
        tracing::warn!(
            user = name,
            why,
            "groups may be missing, so the denials of all groups apply"
        );
    }
    Ok(groups.partial())
}

/// The condition for the groups that list a member.
fn lists_member(settings: &Settings, member: String) -> LdapFilter {
    LdapFilter::Equality(settings.members.attribute.clone(), member)
}

/// Collects the groups that meet one of the search conditions in `pending`, and then the groups
/// that those are in, and so on. Each condition matches the groups of one member.
///
/// Only groups that pass the filter of the settings count. If `follows_any_group`, the way to them
/// may lead through groups that do not pass it.
async fn collect_nested_groups(
    connection: &mut Connection,
    settings: &Settings,
    search: &Search,
    mut pending: Vec<LdapFilter>,
    follows_any_group: bool,
) -> Result<Groups, Trouble> {
    let mut seen = BTreeSet::new();
    let mut names = BTreeSet::new();
    let filter = search.filter.as_ref();
    while !pending.is_empty() {
        // One search asks for up to `MEMBERS_MAX` of the conditions.
        let batch = LdapFilter::Or(pending.split_off(pending.len().saturating_sub(MEMBERS_MAX)));
        let mut matches =
            connection.search(search, settings.page_size, &[Some(&batch), filter], &[]).await?;
        for group in &matches {
            let group_names = values(group, &search.name_attribute)?;
            if group_names.is_empty() {
                return Err(Trouble::Unusable(format!("the group {:?} has no name", group.dn)));
            }
            names.extend(group_names.into_iter().map(str::to_owned));
        }

        // Each new group may itself be a member of further groups, so it adds a condition. To
        // follow the groups outside the filter too, repeat the search without the filter.
        if follows_any_group && filter.is_some() {
            matches = connection.search(search, settings.page_size, &[Some(&batch)], &[]).await?;
        }
        for group in matches {
            if seen.insert(group.dn.clone()) {
                pending.push(lists_member(settings, group.dn));
            }
        }
        if seen.len() > GROUPS_MAX {
            return Err(Trouble::Unusable(format!("the user is in more than {GROUPS_MAX} groups")));
        }
    }
    Groups::new(names.iter().map(String::as_str)).map_err(Trouble::Unusable)
}
