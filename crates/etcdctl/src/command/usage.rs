//! The `usage` command: shows database space usage by prefix. The web UI shows the same statistics.
//!
//! Upstream etcdctl does not have this command.

use ::ui::usage::{self, Amount, DEPTH_MAX, File, Quotas, ROWS_MAX, Request, Row, Sums, Usage};
use cobra::{Command, Flag, Kind};
use gotext::size;
use serde_json::json;

use crate::exit::{ERROR, Exit};
use crate::output;
use crate::printable::{escape, escape_json};
use crate::printer::Format;
use crate::progress::{Progress, Unit};
use crate::session::{Action, Session};

#[rustfmt::skip]
pub(crate) const COMMAND: Command<Action> =
    Command::<Action>::new("usage [options] [prefix]", "Shows database space usage by key prefix", run)
        .long(LONG).flags(FLAGS).extra();

const LONG: &str = "Lists the largest prefixes and keys, and reports how much of the database file is history and free space. Keys are\n\
grouped at each slash. The command reads every key with its value once, at one revision; with a prefix, only\n\
those that begin with it. It works with upstream etcd too, whose etcdctl does not have this command.";

const ORDERS: &[&str] = &["bytes", "keys", "writes"];

#[rustfmt::skip]
const FLAGS: &[Flag] = &[
    Flag::new("limit", Kind::Int, "20", "number of prefixes and keys to list"),
    Flag::new("depth", Kind::Int, "16", "maximum number of path segments below the prefix to group by"),
    Flag::new("sort", Kind::Text, "bytes", "sort order: bytes, keys, or writes (their bytes in the history, also of deleted keys)")
        .choices(ORDERS),
];

fn run(session: &mut Session) -> Result<(), Exit> {
    let prefix = match session.args() {
        [] => Vec::new(),
        [prefix] => prefix.clone(),
        _ => return Err(Exit::arguments("usage command accepts one prefix at most")),
    };
    let order = session.input.text("sort");
    let request = Request {
        history: order == "writes",
        prefix: prefix.into(),
        depth: count(session, "depth", DEPTH_MAX)?,
        rows: count(session, "limit", ROWS_MAX)?,
    };
    if !ORDERS.contains(&order.as_str()) {
        return Err(Exit::arguments("--sort must be bytes, keys or writes"));
    }
    let client = session.client()?;
    let format = session.own_format()?;

    let bar = Progress::new("reading keys", Unit::Count);
    let progress = |done, total| bar.set(done, total);
    let scan = usage::measure(&client, session.timeout(), session.user_name(), &request, progress);
    let result = session.wait(scan);
    bar.finish();
    let usage = result.map_err(|message| Exit::new(ERROR, message).printable())?;

    let rows = match order.as_str() {
        "keys" => &usage.by_keys,
        "writes" => &usage.by_writes,
        _ => &usage.by_bytes,
    };
    match format {
        Format::Json => output::line(&escape_json(&as_json(&usage, rows))),
        _ => output::stdout(as_text(session, &usage, rows).as_bytes()),
    }
    Ok(())
}

fn count(session: &Session, flag: &str, max: usize) -> Result<usize, Exit> {
    let count =
        usize::try_from(session.input.int(flag)).ok().filter(|count| (1..=max).contains(count));
    count.ok_or_else(|| Exit::arguments(format!("--{flag} must be between 1 and {max}")))
}

fn as_json(usage: &Usage, rows: &[Row]) -> String {
    let Usage { revision, restricted, writes_since, total, file, quotas, .. } = usage;
    json!({ "revision": revision, "restricted": restricted, "writes_since": writes_since, "total": total, "file": file, "quotas": quotas, "rows": rows })
        .to_string()
}

/// The statistics come before the names, so that no name can push them off the terminal.
fn as_text(session: &Session, usage: &Usage, rows: &[Row]) -> String {
    let line = |[bytes, share, keys, writes, written]: [&str; 5], name: &str| {
        let written =
            if usage.writes_since.is_some() { format!("{written:>7}  ") } else { String::new() };
        format!("{bytes:>7}  {share:>5}  {keys:>9}  {writes:>10}  {written}{name}\n")
    };
    let columns = |sums: Sums, name: &str| {
        let share = percent(sums.bytes, usage.total.bytes);
        let [keys, writes] = [sums.keys, sums.writes].map(|count| count.to_string());
        line([&size(sums.bytes), &share, &keys, &writes, &size(sums.written)], name)
    };
    let mut out = line(["SIZE", "SHARE", "KEYS", "WRITES", "WRITTEN"], "FOLDER OR KEY");
    for row in rows {
        out += &columns(row.sums, &("  ".repeat(row.level) + &row.text()));
    }
    out += &columns(usage.total, &format!("total at revision {}", usage.revision));
    if let Some(revision) = usage.writes_since {
        out += &format!(
            "WRITES are the puts and deletions in the history, from revision {revision} on. WRITTEN is their size.\n"
        );
    }
    if usage.restricted {
        out += "Only the keys that this user may read are counted.\n";
    }
    out += "\n";
    if let Some(quotas) = usage.quotas.as_ref().filter(|quotas| !quotas.prefixes.is_empty()) {
        out += &quota_lines(quotas);
    }
    match &usage.file {
        Some(file) => out + &file_lines(session, file),
        None => out + "The size of the file is unknown: no member gives this user its status.\n",
    }
}

fn quota_lines(quotas: &Quotas) -> String {
    let line = |[used, bytes, keys, written]: [&str; 4], name: &str| {
        format!("{used:>7}  {bytes:>16}  {keys:>16}  {written:>16}  {name}\n")
    };
    let amount = |amount: Amount, show: fn(u64) -> String| match amount.limit {
        Some(limit) => format!("{} of {}", show(amount.used), show(limit)),
        None => "-".to_owned(),
    };
    let mut out = line(["QUOTA", "BYTES", "KEYS", "WRITTEN"], "PREFIX");
    for quota in &quotas.prefixes {
        let remark = match quota.percent() {
            _ if !quota.enforced => " (report-only)",
            100.. => " (full)",
            _ => "",
        };
        let scope_note = if quota.prefix.ends_with('*') { ", keys in no child" } else { "" };
        let used = format!("{}%", quota.percent());
        let keys = amount(quota.keys, |keys| keys.to_string());
        let columns = [&*used, &amount(quota.bytes, size), &keys, &amount(quota.written, size)];
        out += &line(columns, &(escape(&quota.prefix) + scope_note + remark));
    }
    if quotas.counting {
        out += "The member still counts the stored keys, so these figures may be too low.\n";
    }
    out + "\n"
}

fn file_lines(session: &Session, file: &File) -> String {
    let quota = file
        .quota
        .map(|quota| format!(", {} of the quota of {}", percent(file.size, quota), size(quota)));
    let endpoint = escape(&file.endpoint);
    let quota = quota.unwrap_or_default();
    let mut out = format!("The file at {endpoint} has {}{quota}:\n", size(file.size));
    let in_use = file.size - file.free;
    let mut parts = match file.history_and_overhead {
        Some(overhead) => vec![
            (in_use - overhead, "current keys and values"),
            (
                overhead,
                "history and overhead; `--sort writes` shows its source, and `etcdctl compaction REVISION` turns history into free space",
            ),
        ],
        None => vec![(in_use, "all keys, their history and overhead")],
    };
    parts.push((file.free, "free space; `etcdctl defrag` gives it back"));
    for (bytes, description) in parts {
        let description = crate::advice::complete(&session.input, description);
        out += &format!("{:>7}  {:>5}  {description}\n", size(bytes), percent(bytes, file.size));
    }
    out
}

fn percent(part: u64, total: u64) -> String {
    format!("{:.0}%", 100.0 * part as f64 / total.max(1) as f64)
}
