//! Formats strings, members, sizes and times for findings.

use client::cluster::Member;
use metrics::quotas::PrefixQuota;

pub(crate) const MINUTE: i64 = 60;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;

/// A line of a remedy that only explains. An interactive zsh has no comments: it looks for a
/// command `#`, and first expands the rest of the line. So a string with anything that a shell acts
/// on is quoted.
#[must_use]
pub fn comment(text: &str) -> String {
    if text.chars().all(|c| c.is_alphanumeric() || " /:.,_-=%+@".contains(c)) {
        format!("# {text}")
    } else if text.contains(['"', '$', '`', '\\', '!']) {
        // A comment is read and not run, so it keeps the spelling that is easiest to read.
        format!("# '{}'", text.replace('\'', r"'\''"))
    } else {
        format!("# \"{text}\"")
    }
}

/// The fields of a member that matter to Raft, on one line. Two member lists agree if their lines
/// are equal.
#[must_use]
pub fn member_line(member: &Member) -> String {
    let role = if member.is_learner { "learner" } else { "voter" };
    let mut urls = member.peer_urls.clone();
    urls.sort_unstable();
    format!("the {role} {:x} at {}", member.id, urls.join(","))
}

pub(crate) fn size(bytes: i64) -> String {
    gotext::size(bytes.max(0).unsigned_abs())
}

/// Formats a duration in seconds, using the largest unit in which it is at least two.
pub(crate) fn format_duration(seconds: i64) -> String {
    let units = [(DAY, "days"), (HOUR, "hours"), (MINUTE, "minutes")];
    match units.into_iter().find(|(unit, _)| seconds >= 2 * unit) {
        Some((unit, name)) => format!("{} {name}", seconds / unit),
        None => format!("{seconds} s"),
    }
}

/// Formats a Unix time in UTC.
pub(crate) fn date(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds)
        .map_or_else(|_| seconds.to_string(), |time| time.to_string())
}

/// A prefix, with what it uses of each limit.
pub(crate) fn prefix_usage(quota: &PrefixQuota) -> String {
    let limits = quota
        .amounts()
        .into_iter()
        .filter_map(|(name, amount)| Some(format!("{name} {} of {}", amount.used, amount.limit?)));
    format!("{}: {}", quota.prefix, limits.collect::<Vec<_>>().join(", "))
}
