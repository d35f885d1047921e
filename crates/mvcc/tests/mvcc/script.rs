//! Runs the scripts in `testdata`: commands, `----`, and their expected output.

use std::collections::VecDeque;
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use backend::Bucket;
use mvcc::watch::{Command, Create, Hub, Kind, Options, Response};
use mvcc::{CompactionProgress, EventBatch, RangeArgs, Rev, SortOrder, SortTarget, WriteTxn};
use platform::MemDisk;

use crate::harness::{Member, format_record, show_bytes, show_event};

#[test]
fn scripts() {
    testkit::script::check_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata"), run);
}

/// Runs a script; returns it with the actual output of its commands.
fn run(script: &str) -> String {
    let mut runner = ScriptRunner::new();
    let mut after = String::new();
    for block in script.trim_end().split("\n\n") {
        let commands = block.split_once("\n----").map_or(block, |(commands, _)| commands);
        let _ = writeln!(after, "{commands}");
        let mut output = String::new();
        let lines: Vec<&str> = commands.lines().filter(|line| !line.starts_with('#')).collect();
        let mut lines = VecDeque::from(lines);
        let quiet = lines.is_empty();
        while let Some(line) = lines.pop_front() {
            runner.run(line, &mut lines, &mut output);
        }
        if !quiet {
            let _ = writeln!(after, "----\n{}", if output.is_empty() { "ok\n" } else { &output });
        } else {
            after.push('\n');
        }
    }
    after.truncate(after.trim_end().len());
    after + "\n"
}

struct ScriptRunner {
    member: Member,
    hub: Hub,
    /// While batches are held back: those that the hub has not received.
    delayed_batches: Option<Vec<EventBatch>>,
    out: Vec<Response>,
    now: Duration,
}

/// The tokens of a command: positional ones, `name=value` pairs and flags.
struct CommandArgs<'a> {
    tokens: Vec<&'a str>,
}

impl<'a> CommandArgs<'a> {
    fn new(line: &'a str) -> Self {
        Self { tokens: line.split_whitespace().collect() }
    }

    fn get(&self, name: &str) -> Option<&'a str> {
        let values = self.tokens.iter().filter_map(|token| token.split_once('='));
        values.filter(|(token, _)| *token == name).map(|(_, value)| value).next()
    }

    fn number(&self, name: &str) -> i64 {
        self.get(name).map_or(0, |value| value.parse().expect("a number"))
    }

    fn flag(&self, name: &str) -> bool {
        self.tokens.contains(&name)
    }

    fn key(&self, position: usize) -> Vec<u8> {
        let token = self.tokens.get(position).filter(|token| !token.contains('='));
        let token = token.filter(|token| !["prev", "keys-only", "count-only"].contains(token));
        token.map_or_else(Vec::new, |token| {
            if *token == "''" { Vec::new() } else { token.replace("\\0", "\0").into_bytes() }
        })
    }
}

impl ScriptRunner {
    fn new() -> Self {
        let member = Member::open(MemDisk::new());
        let hub = Hub::new(hub_options(), member.store.reader());
        Self { member, hub, delayed_batches: None, out: Vec::new(), now: Duration::ZERO }
    }

    fn run(&mut self, line: &str, rest: &mut VecDeque<&str>, output: &mut String) {
        let command_args = CommandArgs::new(line);
        match command_args.tokens[0] {
            "put" | "delete" => self.txn([line].into(), output),
            "txn" => self.txn(std::mem::take(rest).into(), output),
            "range" => self.range(&command_args, output),
            "chunks" => self.chunks(&command_args, output),
            "compact" => {
                let member = &mut self.member;
                let revision = command_args.tokens[1].parse().expect("a revision");
                if let Err(error) = member.store.compact(&mut member.backend, revision) {
                    let _ = writeln!(output, "{error}");
                }
            }
            "step" | "finish" => self.compaction(&command_args, output),
            "commit" => self.member.commit(),
            "restart" => self.restart(output),
            "rows" => self.print_records(output),
            "hash" => {
                let revision = command_args.tokens[1].parse().expect("a revision");
                let _ = match self.member.store.reader().hash_kv(revision) {
                    Ok((hash, current)) => writeln!(output, "{hash:?} current {current}"),
                    Err(error) => writeln!(output, "{error}"),
                };
            }
            "revision" => {
                let store = &self.member.store;
                let current = store.revision();
                let compact = store.compact_revision();
                let _ = writeln!(output, "current {current} compact {compact}");
            }
            _ => self.watch(&command_args, output),
        }
        self.print_responses(output);
    }

    fn txn(&mut self, lines: Vec<&str>, output: &mut String) {
        let want_prev = self.hub.want_prev().get();
        let member = &mut self.member;
        let mut txn = member.store.begin(&mut member.backend, want_prev);
        for line in lines {
            operation(&mut txn, &CommandArgs::new(line), output);
        }
        if let Some(batch) = txn.finish() {
            let _ = writeln!(output, "revision {}", batch.revision);
            match &mut self.delayed_batches {
                Some(delayed_batches) => delayed_batches.push(batch),
                None => self.hub.notify(&batch, &mut self.out),
            }
        }
    }

    fn range(&mut self, command_args: &CommandArgs<'_>, output: &mut String) {
        let key = command_args.key(1);
        let end = command_args.key(2);
        let mut records = String::new();
        let result =
            self.member.store.reader().range(&range_args(command_args, &key, &end), |record| {
                let _ = writeln!(records, "  {}", format_record(&record));
            });
        print_range(result, &records, output);
    }

    fn chunks(&mut self, command_args: &CommandArgs<'_>, output: &mut String) {
        let mut key = command_args.key(1);
        let end = command_args.key(2);
        let reader = self.member.store.reader();
        let mut args = range_args(command_args, b"", &end);
        loop {
            let from = std::mem::take(&mut key);
            let chunk = reader.range_chunk(&RangeArgs { key: &from, ..args }, |record| {
                let _ = writeln!(output, "  {}", format_record(&record));
            });
            let Ok(chunk) = chunk.map_err(|error| writeln!(output, "{error}")) else { return };
            let _ = writeln!(output, "chunk of {} at {}", chunk.records, chunk.revision);
            let Some(next) = chunk.next else { return };
            key = next;
            if args.revision == 0 {
                args.revision = chunk.revision;
            }
        }
    }

    fn compaction(&mut self, command_args: &CommandArgs<'_>, output: &mut String) {
        let member = &mut self.member;
        if command_args.tokens[0] == "step" {
            let limit = usize::try_from(command_args.number("limit")).expect("a size");
            let step = member.store.compaction_step(&mut member.backend, limit);
            let _ = writeln!(output, "{:?}", step.expect("the backend is well"));
            return;
        }
        for progress in member.compact_all(1000) {
            if let CompactionProgress::Finished { revision, hash, .. } = progress {
                let _ = writeln!(output, "finished {revision}, {hash:?}");
            }
        }
    }

    fn restart(&mut self, output: &mut String) {
        let member = self.member.restart();
        self.hub = Hub::new(hub_options(), member.store.reader());
        for (key, lease) in &member.leases {
            let _ = writeln!(output, "{} has lease {lease}", show_bytes(key));
        }
        self.member = member;
    }

    fn print_records(&mut self, output: &mut String) {
        let reader = self.member.backend.reader();
        let scanned = reader.scan(Bucket::Key, b"", b"", 0, |key, value| {
            let (rev, tombstone) = Rev::from_key(key).expect("a revision");
            let mark = if tombstone { "t" } else { "" };
            let _ = writeln!(output, "{}/{}{mark} {}", rev.main, rev.sub, format_record(value));
            std::ops::ControlFlow::Continue(())
        });
        scanned.expect("the backend is well");
    }

    fn watch(&mut self, command_args: &CommandArgs<'_>, output: &mut String) {
        let stream = command_args.number("s").cast_unsigned();
        let watch_id = command_args.number("id");
        let command = match command_args.tokens[0] {
            "watch" => Command::Create(Create {
                stream,
                watch_id,
                key: command_args.key(1).into(),
                range_end: command_args.key(2).into(),
                start_revision: command_args.number("rev"),
                progress_notify: command_args.get("notify").is_some(),
                no_put: command_args.get("noput").is_some(),
                no_delete: command_args.get("nodelete").is_some(),
                prev_kv: command_args.get("prev").is_some(),
                fragment: command_args.get("fragment").is_some(),
                user: None,
            }),
            "cancel" => Command::Cancel { stream, watch_id },
            "progress" => Command::Progress { stream },
            "close" => Command::Close { stream },
            "ack" => {
                let responses = u32::try_from(command_args.number("n")).expect("a number");
                Command::Ack { stream, responses }
            }
            "hold" => return self.delayed_batches = Some(Vec::new()),
            "release" => {
                for batch in self.delayed_batches.take().unwrap_or_default() {
                    self.hub.notify(&batch, &mut self.out);
                }
                return;
            }
            "lose" => {
                self.delayed_batches = None;
                let revision = self.member.store.revision();
                return self.hub.handle_gap(revision);
            }
            "sync" => {
                while self.hub.has_work() {
                    self.hub.sync(self.now, &mut self.out).expect("the backend is well");
                }
                return;
            }
            "tick" => {
                self.now += Duration::from_millis(command_args.number("ms").cast_unsigned());
                return self.hub.tick(self.now, &mut self.out);
            }
            "stats" => {
                let _ = writeln!(output, "{:?}", self.hub.stats());
                return;
            }
            unknown => panic!("no command {unknown}"),
        };
        self.hub.command(command, &mut self.out);
    }

    fn print_responses(&mut self, output: &mut String) {
        for Response { stream, watch_id, revision, kind, .. } in self.out.drain(..) {
            let _ = write!(output, "stream {stream} watch {watch_id} header {revision}: ");
            let _ = match kind {
                Kind::Created => writeln!(output, "created"),
                Kind::Refused(rejection) => writeln!(output, "created and canceled: {rejection}"),
                Kind::Canceled => writeln!(output, "canceled"),
                Kind::Compacted { compact_revision } => {
                    writeln!(output, "canceled, compacted at {compact_revision}")
                }
                Kind::Denied(error) => writeln!(output, "canceled: {error}"),
                Kind::Corrupted => writeln!(output, "damaged"),
                Kind::Progress => writeln!(output, "progress"),
                Kind::Events { events, prev_kv, fragment } => {
                    let fragment = if fragment { ", may be split" } else { "" };
                    let _ = writeln!(output, "events{fragment}");
                    for event in &events[..] {
                        let _ = writeln!(output, "  {}", show_event(event, prev_kv));
                    }
                    Ok(())
                }
            };
        }
    }
}

fn operation(txn: &mut WriteTxn<'_>, command_args: &CommandArgs<'_>, output: &mut String) {
    let first = command_args.key(1);
    let second = command_args.key(2);
    match command_args.tokens[0] {
        "put" => {
            let put =
                txn.put(&first, &second, command_args.number("lease"), command_args.flag("prev"));
            let put = put.expect("the backend is well");
            if put.prev_lease != 0 {
                let _ = writeln!(output, "had lease {}", put.prev_lease);
            }
            if let Some(prev) = put.prev_kv {
                let _ = writeln!(output, "before: {}", format_record(&prev));
            }
        }
        "delete" => {
            let deleted = txn.delete_range(&first, &second, command_args.flag("prev"));
            let deleted = deleted.expect("the backend is well");
            let _ = writeln!(output, "deleted {}", deleted.count);
            for (key, lease) in &deleted.leased {
                let _ = writeln!(output, "{} had lease {lease}", show_bytes(key));
            }
            for prev in &deleted.prev_kvs {
                let _ = writeln!(output, "before: {}", format_record(prev));
            }
        }
        "get" => {
            let record = txn.get(&first).expect("the backend is well");
            let record = record.map_or_else(|| "nothing".into(), |record| format_record(&record));
            let _ = writeln!(output, "{record}, {:?}", txn.meta(&first));
        }
        "range" => {
            let mut records = String::new();
            let result = txn.range(&range_args(command_args, &first, &second), |record| {
                let _ = writeln!(records, "  {}", format_record(&record));
            });
            print_range(result, &records, output);
        }
        unknown => panic!("no operation {unknown}"),
    }
}

fn print_range(result: Result<mvcc::RangeResult, mvcc::Error>, records: &str, output: &mut String) {
    let _ = match result {
        Ok(result) => {
            let more = if result.more { ", more" } else { "" };
            write!(output, "count {} at {}{more}\n{records}", result.count, result.revision)
        }
        Err(error) => {
            assert_eq!(records, "");
            writeln!(output, "{error}")
        }
    };
}

fn range_args<'a>(
    command_args: &CommandArgs<'_>,
    key: &'a [u8],
    range_end: &'a [u8],
) -> RangeArgs<'a> {
    RangeArgs {
        key,
        range_end,
        limit: command_args.number("limit"),
        revision: command_args.number("rev"),
        sort_order: match command_args.get("order") {
            Some("ascend") => SortOrder::Ascend,
            Some("descend") => SortOrder::Descend,
            _ => SortOrder::None,
        },
        sort_target: match command_args.get("by") {
            Some("version") => SortTarget::Version,
            Some("create") => SortTarget::Create,
            Some("mod") => SortTarget::Mod,
            Some("value") => SortTarget::Value,
            _ => SortTarget::Key,
        },
        keys_only: command_args.flag("keys-only"),
        count_only: command_args.flag("count-only"),
        min_mod_revision: command_args.number("min-mod"),
        max_mod_revision: command_args.number("max-mod"),
        min_create_revision: command_args.number("min-create"),
        max_create_revision: command_args.number("max-create"),
    }
}

/// The limits are small, so that scripts reach them.
fn hub_options() -> Options {
    Options {
        progress_notify_interval: Duration::from_secs(1),
        seed: 7,
        outstanding_max: 8,
        outstanding_per_watcher: 0,
        outstanding_bytes_max: 256,
        ..Options::default()
    }
}
