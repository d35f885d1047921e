//! Runs the scripts `tests/scripts/*.snap` and compares the output.
//!
//! Each line is a request, which is committed and applied, or one of these commands: `lead`,
//! `tick SECONDS`, `commit` (writes the frozen batch to the database file), `settle` (ticks and
//! commits until nothing is left to do), `reopen` (restarts from the content of the database file),
//! `quota BYTES` (restarts with this quota), `keys LEASE`, `leases`, `view` and
//! `get KEY [END [REVISION]]`. The output follows after `----`. Transactions have the form
//! `txn if CONDITIONS then OPS else OPS`, with semicolons between operations and brackets around
//! nested transactions.

use std::fmt::Write as _;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::key_value::KeyValueRef;
use apply::{Command, DeleteOutcome, Input, OpOutcome, Outcome, Output, PutOutcome};
use bytes::Bytes;
use mvcc::{EventKind, Reader};
use prost::Message;
use raft::Entry;
use testkit::kv;

use crate::member::{LOCAL, Member, encode};
use crate::txn_text;

struct State {
    member: Member,
    frozen: Option<backend::Batch>,
    quota: Option<u64>,
}

impl State {
    fn new() -> Self {
        Self { member: Member::new(), frozen: None, quota: None }
    }

    fn run(&mut self, line: &str) -> String {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let tokens: Vec<&str> = rest.split_whitespace().collect();
        let mut out = Output::default();
        match command {
            "lead" => self.input(Input::LeaderChanged { term: 2, leader: 1 }, &mut out),
            "tick" => {
                self.member.now += Duration::from_secs_f64(rest.parse().expect("seconds"));
                self.member.applier.tick(self.member.now, &mut out);
            }
            "commit" => self.commit(&mut out),
            "settle" => return self.settle(),
            "reopen" => self.reopen(),
            "quota" => {
                self.quota = rest.parse().ok();
                self.reopen();
            }
            "keys" => self.command(Command::KeysOfLease(number(tokens[0])), &mut out),
            "leases" => self.command(Command::LeaseLeases(auth::Identity::default()), &mut out),
            "view" => self.command(Command::View, &mut out),
            "get" => return self.get(&tokens),
            _ => {
                let request = request(command, rest, &tokens);
                self.propose(&request, &mut out);
            }
        }
        self.describe(out)
    }

    fn input(&mut self, input: Input, out: &mut Output) {
        self.member.applier.handle(input, self.member.now, out);
    }

    fn command(&mut self, command: Command, out: &mut Output) {
        self.input(Input::Command { token: 9, command }, out);
    }

    fn propose(&mut self, data: &Bytes, out: &mut Output) {
        self.member.index += 1;
        let entry =
            Entry { term: 2, index: self.member.index, data: data.clone(), ..Entry::default() };
        self.input(Input::Entries(vec![entry]), out);
    }

    fn commit(&mut self, out: &mut Output) {
        if let Some(batch) = self.frozen.take() {
            let done = self.member.committer.commit(batch).expect("commit");
            self.input(Input::Committed(done), out);
        }
    }

    fn settle(&mut self) -> String {
        let mut text = String::new();
        for _ in 0..30 {
            let mut out = Output::default();
            self.commit(&mut out);
            self.member.now += Duration::from_millis(100);
            self.member.applier.tick(self.member.now, &mut out);
            text.push_str(&self.describe(out).replace("frozen\n", ""));
        }
        text
    }

    /// Restarts from the database file. A frozen batch that was not written is lost, and so is
    /// everything after it.
    fn reopen(&mut self) {
        self.frozen = None;
        self.member = Member::open(self.member.disk.crashed(), self.quota, self.member.now);
    }

    fn get(&self, tokens: &[&str]) -> String {
        let txn = kv::txn([pb::request_op::Request::RequestRange(txn_text::range(tokens))]);
        let reader: Reader = self.member.applier.reader();
        match apply::evaluate_read_only(&reader, &txn, &|| false) {
            Ok(outcome) => op_text(&outcome.responses[0]) + "\n",
            Err(err) => format!("error: {err}\n"),
        }
    }

    fn describe(&mut self, out: Output) -> String {
        let mut text = String::new();
        for reply in out.replies {
            let _ = match reply.result {
                Ok(outcome) => writeln!(text, "{}", outcome_text(&outcome)),
                Err(err) => writeln!(text, "error: {err}"),
            };
        }
        for (_, response) in out.answers {
            let _ = match response {
                apply::Answer::View(view) => writeln!(text, "view revision={}", view.revision),
                response => writeln!(text, "{response:?}"),
            };
        }
        for batch in out.events {
            for event in batch.events.iter() {
                let kind = if event.kind == EventKind::Put { "PUT" } else { "DELETE" };
                let _ = writeln!(text, "event {kind} {}", record(&event.kv));
            }
        }
        let leaders = out.leader_proposals.into_iter().map(|(_, proposal)| proposal);
        for proposal in out.proposals.into_iter().chain(leaders) {
            let request = InternalRequestRef::decode(&proposal).expect("own proposal");
            let op = request.op.expect("an operation");
            let _ = writeln!(text, "proposes request {}", op.number());
        }
        if out.commit.is_some() {
            self.frozen = out.commit;
            text.push_str("frozen\n");
        }
        text
    }
}

fn number(text: &str) -> i64 {
    text.parse().expect("a number")
}

/// Makes the request of a given kind from its encoded message.
type Operation = fn(&[u8]) -> OpRef<'_>;

fn request(command: &str, rest: &str, tokens: &[&str]) -> Bytes {
    let (message, op): (Vec<u8>, Operation) = match command {
        "put" => (txn_text::put(tokens).encode_to_vec(), |m| OpRef::Put(m)),
        "del" => (txn_text::delete(tokens).encode_to_vec(), |m| OpRef::DeleteRange(m)),
        "txn" => (txn_text::txn(rest).encode_to_vec(), |m| OpRef::Txn(m)),
        "compact" => {
            let physical = tokens.contains(&"physical");
            let request = pb::CompactionRequest { revision: number(tokens[0]), physical };
            (request.encode_to_vec(), |m| OpRef::Compaction(m))
        }
        "grant" => {
            let request = pb::LeaseGrantRequest { id: number(tokens[0]), ttl: number(tokens[1]) };
            (request.encode_to_vec(), |m| OpRef::LeaseGrant(m))
        }
        "revoke" => {
            let request = pb::LeaseRevokeRequest { id: number(tokens[0]) };
            (request.encode_to_vec(), |m| OpRef::LeaseRevoke(m))
        }
        "alarm" => {
            let action = match tokens[0] {
                "get" => 0,
                "activate" => 1,
                "deactivate" => 2,
                other => number(other) as i32,
            };
            let member_id = number(tokens[1]) as u64;
            let alarm = number(tokens[2]) as i32;
            let request = pb::AlarmRequest { action, member_id, alarm };
            (request.encode_to_vec(), |m| OpRef::Alarm(m))
        }
        other => panic!("unknown command {other}"),
    };
    encode(LOCAL | 1, op(&message))
}

fn record(raw: &Bytes) -> String {
    let kv = KeyValueRef::decode(raw).expect("a row");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let mut record = format!("{}@{}", text(kv.key), kv.mod_revision);
    if kv.version > 0 {
        let create = kv.create_revision;
        let version = kv.version;
        let _ = write!(record, "={}(create={create} version={version}", text(kv.value));
        if kv.lease != 0 {
            let _ = write!(record, " lease={}", kv.lease);
        }
        record.push(')');
    }
    record
}

fn records(raw: &[Bytes]) -> String {
    raw.iter().map(record).collect::<Vec<_>>().join(" ")
}

fn put_text(PutOutcome { revision, prev_kv }: &PutOutcome) -> String {
    let prev = prev_kv.as_ref().map_or_else(String::new, |raw| format!(" prev {}", record(raw)));
    format!("put revision={revision}{prev}")
}

fn delete_text(DeleteOutcome { revision, deleted, prev_kvs }: &DeleteOutcome) -> String {
    format!("deleted {deleted} revision={revision} {}", records(prev_kvs)).trim_end().to_owned()
}

fn outcome_text(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Put(put) => put_text(put),
        Outcome::DeleteRange(delete) => delete_text(delete),
        Outcome::Txn(txn) => {
            let ops = ops_text(&txn.responses);
            format!("txn revision={} succeeded={} [{ops}]", txn.revision, txn.succeeded)
        }
        other => format!("{other:?}"),
    }
}

fn ops_text(ops: &[OpOutcome]) -> String {
    ops.iter().map(op_text).collect::<Vec<_>>().join("; ")
}

fn op_text(op: &OpOutcome) -> String {
    match op {
        OpOutcome::Range(range) => format!(
            "range revision={} count={} {}",
            range.revision,
            range.count,
            records(&range.kvs)
        )
        .trim_end()
        .to_owned(),
        OpOutcome::Put(put) => put_text(put),
        OpOutcome::DeleteRange(delete) => delete_text(delete),
        OpOutcome::Txn { succeeded, responses } => {
            format!("txn succeeded={succeeded} [{}]", ops_text(responses))
        }
    }
}

#[test]
fn scripts() {
    testkit::script::run_all(env!("CARGO_MANIFEST_DIR"), || {
        let mut state = State::new();
        move |line: &str| state.run(line)
    });
}
