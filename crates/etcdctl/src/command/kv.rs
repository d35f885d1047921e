//! The commands `get`, `put`, `del` and `compaction`.

use std::thread;
use std::time::Duration;

use api::etcdserverpb::RangeResponse;
use client::{Delete, Get, Kv, Op, Put, SortOrder, SortTarget};
use cobra::{Flag, Input, Kind};

use crate::command_output::CommandOutput;
use crate::exit::{BAD_FEATURE, ERROR, Exit};
use crate::printer::{Format, Printer};
use crate::session::Session;
use crate::spool::Spool;
use crate::{output, stdin};

/// How much output of a range is written at a time.
const OUTPUT_BLOCK_BYTES: usize = 256 << 10;

#[rustfmt::skip]
pub(crate) const GET: &[Flag] = &[
    Flag::new("consistency", Kind::Text, "l", "Linearizable(l) or Serializable(s)").choices(&["l", "s"]),
    Flag::new("order", Kind::Text, "", "Order of results; ASCEND or DESCEND (ASCEND by default)").choices(&["ASCEND", "DESCEND"]),
    Flag::new("sort-by", Kind::Text, "", "Sort target; CREATE, KEY, MODIFY, VALUE, or VERSION")
        .choices(&["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"]),
    Flag::new("limit", Kind::Int, "0", "Maximum number of results"),
    Flag::switch("prefix", "Get keys with matching prefix"),
    Flag::switch("from-key", "Get keys that are greater than or equal to the given key using byte compare"),
    Flag::new("rev", Kind::Int, "0", "Specify the kv revision"),
    Flag::switch("keys-only", "Get only the keys"),
    Flag::switch("count-only", "Get only the count"),
    Flag::switch("print-value-only", "Only write values when using the \"simple\" output format"),
    Flag::new("min-create-rev", Kind::Int, "0", "Minimum create revision"),
    Flag::new("max-create-rev", Kind::Int, "0", "Maximum create revision"),
    Flag::new("min-mod-rev", Kind::Int, "0", "Minimum modification revision"),
    Flag::new("max-mod-rev", Kind::Int, "0", "Maximum modification revision"),
    Flag::switch("stream", "Use the RangeStream RPC"),
];

pub(crate) const PUT: &[Flag] = &[
    Flag::new("lease", Kind::Text, "0", "lease ID (in hexadecimal) to attach to the key"),
    Flag::switch("prev-kv", "return the previous key-value pair before modification"),
    Flag::switch("ignore-value", "updates the key using its current value"),
    Flag::switch("ignore-lease", "updates the key using its current lease"),
];

#[rustfmt::skip]
pub(crate) const DELETE: &[Flag] = &[
    Flag::switch("prefix", "delete keys with matching prefix"),
    Flag::switch("prev-kv", "return deleted key-value pairs"),
    Flag::switch("from-key", "delete keys that are greater than or equal to the given key using byte compare"),
    Flag::switch("range", "delete range of keys"),
];

pub(crate) fn get(session: &mut Session) -> Result<(), Exit> {
    reject_surplus_words(session, "get command takes one key and an optional range_end")?;
    // The flags are checked before there is a client.
    range(&session.input, Get::new).map(drop)?;
    let client = session.timed_client()?;
    let get = range(&session.input, |key| client.get(key))?;
    session.printer.values_only = session.input.bool("print-value-only");
    if !session.input.bool("stream") {
        let response = session.rpc("KV/Range", get)?;
        check_format(session)?;
        return print_range(session.printer, response);
    }
    let range = session.wait(spool_stream(get, session.printer))?;
    check_format(session)?;
    let [before, after] = session.printer.around_keys(&range.summary, range.has_keys)?;
    output::stdout(&before);
    range.keys.drain(output::stdout).map_err(|error| spool_failure(&error))?;
    output::stdout(&after);
    Ok(())
}

/// Prints a range in blocks. New memory for all of its output would cost more than the formatting.
fn print_range(printer: Printer, mut response: RangeResponse) -> Result<(), Exit> {
    let kvs = std::mem::take(&mut response.kvs);
    let [mut block, after] = printer.around_keys(&response, !kvs.is_empty())?;
    for (position, kv) in kvs.iter().enumerate() {
        printer.key_of_range(&mut block, kv, position == 0);
        if block.len() >= OUTPUT_BLOCK_BYTES {
            output::stdout(&block);
            block.clear();
        }
    }
    block.extend(after);
    output::stdout(&block);
    Ok(())
}

/// DIFF(etcd): upstream etcdctl ignores the words after the second argument.
fn reject_surplus_words(session: &mut Session, usage: &str) -> Result<(), Exit> {
    session.input.absorb_surplus(2);
    match session.args().len() {
        0..=2 => Ok(()),
        count => Err(Exit::arguments(format!(
            "{usage}, but got {count} arguments; quote an argument that has blanks"
        ))),
    }
}

/// Rejects flags of `get` that are for another format. Upstream etcdctl does so after the RPC.
fn check_format(session: &Session) -> Result<(), Exit> {
    if session.input.bool("count-only") && session.printer.format != Format::Fields {
        return Err(Exit::arguments("--count-only is only for `--write-out=fields`"));
    }
    if session.printer.values_only && !session.is_simple() {
        return Err(Exit::arguments("print-value-only is only for `--write-out=simple`"));
    }
    Ok(())
}

/// A range that has been received completely.
#[derive(Default)]
struct SpooledRange {
    /// The response without its keys.
    summary: RangeResponse,
    /// The output for the keys.
    keys: Spool,
    has_keys: bool,
}

/// Receives a streamed range. Nothing is printed yet, because the header comes last, a stream that
/// fails must print nothing, and a slow reader must not keep the stream open until a compaction
/// ends it.
///
/// DIFF(etcd): upstream etcdctl holds all keys in memory.
async fn spool_stream(get: Get<client::Client>, printer: Printer) -> Result<SpooledRange, Exit> {
    let mut stream = get.stream().await?;
    let mut range = SpooledRange::default();
    let mut text = Vec::new();
    while let Some(chunk) = stream.next().await? {
        range.summary.header = chunk.header.or(range.summary.header);
        range.summary.more |= chunk.more;
        range.summary.count = range.summary.count.max(chunk.count);
        for kv in &chunk.kvs {
            text.clear();
            printer.key_of_range(&mut text, kv, !range.has_keys);
            range.keys.push(&text).map_err(|error| spool_failure(&error))?;
            range.has_keys = true;
        }
    }
    Ok(range)
}

fn spool_failure(error: &std::io::Error) -> Exit {
    Exit::new(
        ERROR,
        format!("cannot read the temporary file ({error}); set TMPDIR to another disk"),
    )
}

/// Makes a range request from flags and arguments.
pub(crate) fn range<C>(input: &Input, get: impl FnOnce(Vec<u8>) -> Get<C>) -> Result<Get<C>, Exit> {
    let Some(key) = input.args.first() else {
        return Err(Exit::arguments(
            "get command needs one argument as key and an optional argument as range_end",
        ));
    };
    let prefix = input.bool("prefix");
    let from_key = input.bool("from-key");
    check_prefix_and_from_key(prefix, from_key)?;
    if input.bool("keys-only") && input.bool("count-only") {
        return Err(Exit::arguments(
            "`--keys-only` and `--count-only` cannot be set at the same time, choose one",
        ));
    }
    let mut get = get(key.clone());
    if is_serializable(&input.text("consistency"), &input.text("consistency"))? {
        get = get.serializable();
    }
    if let Some(end) = input.args.get(1) {
        check_range_end(prefix, from_key)?;
        get = get.range(end.clone());
    }
    get = get.limit(input.int("limit")).revision(input.int("rev").max(0));
    let sort_order = sort_order(&input.text("order"))?;
    get = get.sort(sort_target(&input.text("sort-by"))?, sort_order);
    if prefix {
        get = get.prefix();
    }
    if from_key {
        get = get.from_key();
    }
    if input.bool("keys-only") {
        get = get.keys_only();
    }
    if input.bool("count-only") {
        get = get.count_only();
    }
    with_revision_filters(input, get)
}

fn with_revision_filters<C>(input: &Input, mut get: Get<C>) -> Result<Get<C>, Exit> {
    let revision_bounds = |min: &str, max: &str, names: [&str; 2]| {
        let min = input.int(min);
        let max = input.int(max);
        if max > 0 && min > max {
            let [low, high] = names;
            let message = format!("{low}(={min}) > {high}(={max})");
            return Err(Exit::new(BAD_FEATURE, message));
        }
        Ok((min.max(0), max.max(0)))
    };
    let names = ["getMinCreateRev", "getMaxCreateRev"];
    let (min, max) = revision_bounds("min-create-rev", "max-create-rev", names)?;
    get = get.min_create_revision(min).max_create_revision(max);
    let (min, max) =
        revision_bounds("min-mod-rev", "max-mod-rev", ["getMinModRev", "getMaxModRev"])?;
    Ok(get.min_mod_revision(min).max_mod_revision(max))
}

fn sort_order(text: &str) -> Result<SortOrder, Exit> {
    match text.to_uppercase().as_str() {
        "" => Ok(SortOrder::None),
        "ASCEND" => Ok(SortOrder::Ascend),
        "DESCEND" => Ok(SortOrder::Descend),
        _ => Err(Exit::new(BAD_FEATURE, format!("bad sort order {text}"))),
    }
}

fn sort_target(text: &str) -> Result<SortTarget, Exit> {
    match text.to_uppercase().as_str() {
        "" | "KEY" => Ok(SortTarget::Key),
        "CREATE" => Ok(SortTarget::Create),
        "MODIFY" => Ok(SortTarget::Mod),
        "VALUE" => Ok(SortTarget::Value),
        "VERSION" => Ok(SortTarget::Version),
        _ => Err(Exit::new(BAD_FEATURE, format!("bad sort target {text}"))),
    }
}

fn check_prefix_and_from_key(prefix: bool, from_key: bool) -> Result<(), Exit> {
    if prefix && from_key {
        return Err(Exit::arguments(
            "`--prefix` and `--from-key` cannot be set at the same time, choose one",
        ));
    }
    Ok(())
}

fn check_range_end(prefix: bool, from_key: bool) -> Result<(), Exit> {
    if prefix || from_key {
        return Err(Exit::arguments(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        ));
    }
    Ok(())
}

/// Whether the consistency is serializable, so that a member serves the read locally.
/// `reported_value` is the value in the error message.
pub(crate) fn is_serializable(consistency: &str, reported_value: &str) -> Result<bool, Exit> {
    match consistency {
        "s" => Ok(true),
        "l" => Ok(false),
        _ => {
            let quoted = gotext::quote(reported_value.as_bytes());
            Err(Exit::new(BAD_FEATURE, format!("unknown consistency flag {quoted}")))
        }
    }
}

pub(crate) fn put(session: &mut Session) -> Result<(), Exit> {
    reject_surplus_words(session, "put command takes one key and one value")?;
    let put = put_request(&session.input, || stdin::value(session.send_bytes_max()))?;
    let client = session.timed_client()?;
    let response =
        session.rpc("KV/Put", async { client.execute(Op::Put(put)).await?.try_into() })?;
    session.print(&CommandOutput::Put(&response))
}

/// Makes a put request from flags and arguments. `read_missing_value` provides the value if there
/// is no argument for it.
pub(crate) fn put_request(
    input: &Input,
    read_missing_value: impl FnOnce() -> Result<Vec<u8>, Exit>,
) -> Result<Put, Exit> {
    let usage_error =
        || Exit::arguments("put command needs 1 argument and input from stdin or 2 arguments");
    let key = input.args.first().ok_or_else(usage_error)?;
    let ignore_value = input.bool("ignore-value");
    let value = match input.args.get(1) {
        Some(_) if ignore_value => {
            return Err(Exit::arguments(
                "put command needs only 1 argument when 'ignore-value' is set",
            ));
        }
        Some(value) => value.clone(),
        None if ignore_value => Vec::new(),
        None => match read_missing_value()? {
            value if value.is_empty() => return Err(usage_error()),
            value => value,
        },
    };
    let lease = gotext::parse_int(&input.text("lease"), 16).map_err(|reason| {
        Exit::arguments(format!("bad lease ID ({reason}), expecting ID in Hex"))
    })?;
    let mut put = Put::new(key.clone(), value).lease(lease);
    if input.bool("prev-kv") {
        put = put.prev_kv();
    }
    if ignore_value {
        put = put.ignore_value();
    }
    if input.bool("ignore-lease") {
        put = put.ignore_lease();
    }
    Ok(put)
}

pub(crate) fn delete(session: &mut Session) -> Result<(), Exit> {
    let delete = delete_request(&session.input)?;
    let client = session.timed_client()?;
    let response = session
        .rpc("KV/DeleteRange", async { client.execute(Op::Delete(delete)).await?.try_into() })?;
    session.print(&CommandOutput::Delete(&response))
}

/// Makes a delete request from flags and arguments. For a range without `--range`, it first waits
/// so that the user can cancel.
pub(crate) fn delete_request(input: &Input) -> Result<Delete, Exit> {
    let (key, end) = match input.args.as_slice() {
        [key] => (key, None),
        [key, end] => (key, Some(end)),
        _ => {
            return Err(Exit::arguments(
                "del command needs one argument as key and an optional argument as range_end",
            ));
        }
    };
    let prefix = input.bool("prefix");
    let from_key = input.bool("from-key");
    check_prefix_and_from_key(prefix, from_key)?;
    let mut delete = Delete::new(key.clone());
    if let Some(end) = end {
        check_range_end(prefix, from_key)?;
        delete = delete.range(end.clone());
        if !input.bool("range") {
            output::stderr(&format!(
                "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 seconds to cancel. You can provide `--range` flag to avoid the delay.\n",
                gotext::quote(key),
                gotext::quote(end)
            ));
            thread::sleep(Duration::from_secs(2));
        }
    }
    if prefix {
        delete = delete.prefix();
    }
    if input.bool("prev-kv") {
        delete = delete.prev_kv();
    }
    if from_key {
        delete = delete.from_key();
    }
    Ok(delete)
}

pub(crate) fn compact(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(1, "compaction command needs 1 argument")?;
    let revision =
        gotext::parse_int(&session.arg(0), 10).map_err(|reason| Exit::new(ERROR, reason))?;
    let physical = session.input.bool("physical");
    let client = session.timed_client()?;
    session.rpc("KV/Compact", client.compact(revision, physical))?;
    output::confirmation(format!("compacted revision {revision}\n"));
    Ok(())
}
