//! The commands for inspection and repair, with the names, flags and defaults of etcd's and bbolt's
//! tools.

use cobra::Arguments::{AtLeast, Between, Exactly, One};
use cobra::{Arguments, Command, Flag, Input, Kind};

use crate::command::bbolt::{buckets, check, compact, encoding, meta, pages, stats, surgery};
use crate::command::{Action, Out, dump_db, dump_logs, dump_metrics, verify};
use crate::failure::Result;

pub(super) const fn leaf(
    usage: &'static str,
    arguments: Arguments,
    short: &'static str,
    run: fn(&Input, Out<'_>) -> Result,
) -> Command<Action> {
    Command::new(usage, short, Action::Buffered(run)).arguments(arguments)
}

pub(super) const fn text(name: &'static str, usage: &'static str) -> Flag {
    Flag::new(name, Kind::Text, "", usage)
}

pub(super) const fn number(name: &'static str, usage: &'static str) -> Flag {
    Flag::new(name, Kind::Uint, "0", usage)
}

#[rustfmt::skip]
const WAL_DIR: Flag = Flag::directory("wal-dir", "Path to the WAL directory, if it is not member/wal in the data directory");

#[rustfmt::skip]
pub(super) const VERIFY: Command<Action> = leaf("verify <data dir or db file>", One, "Verifies the checksums of a database, and lists the corrupted revisions and keys", verify::run).flags(&[WAL_DIR]);

#[rustfmt::skip]
pub(super) const DUMP_LOGS: Command<Action> = leaf("dump-logs <data dir>", One, "Prints the write-ahead log of a member", dump_logs::run).flags(&[
    WAL_DIR,
    text("start-snap", "Name of the .snap file after which to start (default: the newest)"),
    number("start-index", "First index to print (default: the one after the snapshot)"),
    Flag::new("end-index", Kind::Uint, "18446744073709551615", "Index before which to stop"),
    Flag::new("entry-type", Kind::Text, dump_logs::ALL_TYPES, "Comma-separated types to print: ConfigChange, Normal, Request, InternalRaftRequest, \
        IRRRange, IRRPut, IRRDeleteRange, IRRTxn, IRRCompaction, IRRLeaseGrant, IRRLeaseRevoke, IRRLeaseCheckpoint"),
    text("stream-decoder", "Program that reads each entry as a line of hexadecimal digits, and responds with a line \"status|data\""),
    Flag::switch("raw", "Print every record of every WAL segment, and continue past corruption"),
]);

#[rustfmt::skip]
pub(super) const DUMP_DB: Command<Action> = Command::parent("dump-db <subcommand>", "Prints the buckets and key-value pairs of an etcd database", &[
    leaf("list-bucket <data dir or db file>", One, "Lists the buckets", dump_db::list_bucket),
    leaf("iterate-bucket <data dir or db file> <bucket>", Exactly(2), "Prints the key-value pairs of a bucket in reverse order", dump_db::iterate_bucket).flags(&[
        number("limit", "Maximum number of key-value pairs, 0 for all"),
        Flag::switch("decode", "Decode keys, leases, users, roles and counters"),
    ]),
    leaf("scan-keys <data dir or db file> <start revision>", Exactly(2), "Prints the keys on all pages, even of a corrupted file", dump_db::scan_keys),
    leaf("hash <data dir or db file>", One, "Prints the hash of all buckets", dump_db::hash),
]);

#[rustfmt::skip]
pub(super) const DUMP_METRICS: Command<Action> = leaf("dump-metrics", Exactly(0), "Lists the metrics of a server with their descriptions", dump_metrics::run).flags(&[
    text("addr", "URL of a member's metrics (default: start a temporary cluster of the installed etcd)"),
    text("download-ver", "Official release of etcd to download and start instead, such as v3.6.8; needs curl and tar"),
    Flag::switch("debug", "Show the log of the temporary cluster"),
    text("cacert", "CA bundle that verifies an https --addr"),
    text("cert", "Client certificate for an https --addr"),
    text("key", "Key of the client certificate"),
]);

#[rustfmt::skip]
pub(super) const BBOLT: Command<Action> = Command::parent("bbolt <subcommand>", "Checks, prints, compacts and repairs bbolt files", &[
    leaf("check <bbolt-file>", One, "Lists the corrupted pages", check::run).flags(&[number("from-page", "Check only this page and those below it")]),
    leaf("info <bbolt-file>", One, "Prints the page size", stats::info),
    leaf("stats <bbolt-file> [bucket prefix]", Between(1, 2), "Counts the pages, keys and bytes of buckets", stats::stats),
    leaf("inspect <bbolt-file>", One, "Prints the tree of buckets as JSON", stats::inspect),
    leaf("buckets <bbolt-file>", One, "Lists the top-level buckets", buckets::list),
    leaf("keys <bbolt-file> <bucket>...", AtLeast(2), "Lists the keys of a bucket", buckets::keys).flags(&[FORMAT.short('f')]),
    leaf("get <bbolt-file> <bucket>... <key>", AtLeast(3), "Prints the value of a key", buckets::get).flags(&[
        FORMAT,
        Flag::new("parse-format", Kind::Text, "ascii-encoded", "Format of the key: ascii-encoded or hex").choices(&["ascii-encoded", "hex"]),
    ]),
    leaf("pages <bbolt-file>", One, "Lists the pages with their types", pages::list),
    leaf("page <bbolt-file> [page id]...", AtLeast(1), "Prints the contents of pages", pages::show).flags(&[
        Flag::switch("all", "Print all pages"),
        Flag { name: "format-value", ..FORMAT },
    ]),
    leaf("page-item <bbolt-file> <page id> <index>", Exactly(3), "Prints one key and value of a leaf page", pages::item).flags(&[
        FORMAT,
        Flag::switch("key-only", "Print only the key"),
        Flag::switch("value-only", "Print only the value"),
    ]),
    leaf("dump <bbolt-file> <page id>...", AtLeast(2), "Prints pages in hexadecimal", pages::dump),
    leaf("compact <bbolt-file>", One, "Writes a copy without the free pages", compact::run).flags(&[
        OUTPUT.short('o'),
        Flag::new("tx-max-size", Kind::Uint, "65536", "Maximum bytes in one transaction of the copy, 0 for no limit"),
        Flag::switch("no-sync", "Skip fsync of the copy"),
    ]),
    Command::parent("surgery <subcommand>", "Writes a copy with repaired pages", SURGERY),
]);

#[rustfmt::skip]
const SURGERY: &[Command<Action>] = &[
    leaf("salvage <bbolt-file>", One, "Copies all readable records of a corrupted etcd database, and lists the lost ones", compact::salvage).flags(&[
        OUTPUT,
        Flag::switch("disable-auth", "Disable authentication in the copy, for a database that has lost the root user"),
    ]),
    leaf("revert-meta-page <bbolt-file>", One, "Undoes the last transaction", surgery::revert_meta_page).flags(&[OUTPUT]),
    leaf("copy-page <bbolt-file>", One, "Overwrites a page with another one", surgery::copy_page).flags(&[
        OUTPUT,
        number("from-page", "Page to copy").required(),
        number("to-page", "Page to overwrite").required(),
    ]),
    leaf("clear-page <bbolt-file>", One, "Removes all elements of a branch or leaf page", surgery::clear_page).flags(&[OUTPUT, PAGE_ID]),
    leaf("clear-page-elements <bbolt-file>", One, "Removes some elements of a branch or leaf page", surgery::clear_page_elements).flags(&[
        OUTPUT,
        PAGE_ID,
        Flag::new("from-index", Kind::Int, "0", "First element to remove, counted from 0").required(),
        Flag::new("to-index", Kind::Int, "0", "Element before which to stop, -1 for the end of the page").required(),
    ]),
    leaf("unseal <bbolt-file>", One, "Removes the checksums, so that the pages are accepted without verification", surgery::unseal).flags(&[OUTPUT]),
    Command::parent("freelist <subcommand>", "Abandons or rebuilds the freelist", &[
        leaf("abandon <bbolt-file>", One, "Removes the freelist", surgery::abandon_freelist).flags(&[OUTPUT]),
        leaf("rebuild <bbolt-file>", One, "Rebuilds the freelist from the pages that no bucket uses", surgery::rebuild_freelist).flags(&[OUTPUT]),
    ]),
    Command::parent("meta <subcommand>", "Validates or changes the meta pages", &[
        leaf("validate <bbolt-file>", One, "Checks both meta pages", meta::validate),
        leaf("update <bbolt-file>", One, "Sets fields of a meta page, and recomputes its checksum", meta::update).flags(&[
            OUTPUT,
            number("meta-page", "Meta page to change: 0 or 1"),
            Flag::new("fields", Kind::List, "[]", "Comma-separated name:value pairs; the names are pageSize, root, freelist and pgid"),
        ]),
    ]),
];

#[rustfmt::skip]
const FORMAT: Flag = Flag::new("format", Kind::Text, "auto", "Output format: auto, ascii-encoded, hex, bytes or redacted").choices(encoding::NAMES);
const OUTPUT: Flag = text("output", "Path of the copy, which must not exist").required();
const PAGE_ID: Flag = number("pageId", "Page to change").required();
