//! Scripts of commands and their expected responses.

use std::fmt::Write;

use backend::{Backend, Bucket};
use lease::Lessor;

use crate::{backend, restore};

struct Script {
    backend: Backend,
    lessor: Lessor,
}

impl Script {
    /// Runs one command.
    fn run(&mut self, line: &str) -> String {
        let tokens: Vec<&str> = line.split_whitespace().collect();
        let number = |i: usize| tokens[i].parse::<i64>().expect("a number");
        match tokens[0] {
            "grant" => match self.lessor.grant(&mut self.backend, number(1), number(2)) {
                Ok(ttl) => format!("{ttl}"),
                Err(err) => err.to_string(),
            },
            "revoke" => match self.lessor.revoke(&mut self.backend, number(1)) {
                Ok(keys) => keys.iter().fold(String::new(), |mut out, key| {
                    write!(out, "{} ", String::from_utf8_lossy(key)).expect("a string");
                    out
                }),
                Err(err) => err.to_string(),
            },
            "attach" => self.lessor.attach(number(1), tokens[2].as_bytes()).to_string(),
            "detach" => {
                self.lessor.detach(number(1), tokens[2].as_bytes());
                String::new()
            }
            "keys" => {
                let table = self.lessor.table();
                let keys = table.keys(number(1)).map(String::from_utf8_lossy);
                keys.collect::<Vec<_>>().join(" ")
            }
            "ttl" => self.lessor.table().get(number(1)).map_or("none".to_owned(), |lease| {
                format!("{} of {}", lease.remaining_ttl, lease.ttl)
            }),
            "leases" => format!("{:?}", self.lessor.table().ids().collect::<Vec<_>>()),
            "apply" => {
                let persist = tokens[3] == "persist";
                self.lessor.apply_checkpoint(&mut self.backend, number(1), number(2), persist);
                String::new()
            }
            "restart" => {
                self.lessor = restore(&self.backend);
                String::new()
            }
            "row" => {
                let key = number(1).to_be_bytes();
                let record = self.backend.get(Bucket::Lease, &key).expect("no fault");
                record.map_or("none".to_owned(), |record| format!("{:02x?}", record.as_ref()))
            }
            other => panic!("no such command: {other}"),
        }
    }
}

/// Runs lines of the form `command -> answer`. A line without an arrow expects no response.
fn check(script: &str) {
    let backend = backend();
    let lessor = restore(&backend);
    let mut run = Script { backend, lessor };
    let lines = script.lines().map(str::trim);
    for (number, line) in lines.enumerate().filter(|(_, line)| !line.is_empty()) {
        let (command, expected) = line.split_once("->").unwrap_or((line, ""));
        let response = run.run(command);
        assert_eq!(response.trim(), expected.trim(), "line {number}: {command}");
    }
}

#[test]
fn grant_and_revoke() {
    check(
        "grant 1 10 -> 10
        grant 1 20 -> lease already exists
        grant 0 10 -> lease not found
        grant 2 1 -> 2
        grant 3 0 -> 2
        grant -4 -9223372036854775808 -> 2
        grant 5 9000000000 -> 9000000000
        grant 6 9000000001 -> too large lease TTL
        grant 6 9223372036854775807 -> too large lease TTL
        revoke 6 -> lease not found
        revoke 0 -> lease not found
        revoke 2 ->
        revoke 2 -> lease not found
        row 1 -> [08, 01, 10, 0a]
        row 2 -> none
        leases -> [-4, 1, 3, 5]
        restart
        leases -> [-4, 1, 3, 5]
        ttl -4 -> 0 of 2
        ttl 5 -> 0 of 9000000000
        grant -4 5 -> lease already exists",
    );
}

#[test]
fn keys_of_a_lease() {
    check(
        "grant 1 10 -> 10
        grant 2 10 -> 10
        attach 1 b -> true
        attach 1 a -> true
        attach 1 a -> true
        attach 1 c -> true
        attach 2 aa -> true
        attach 3 x -> false
        keys 1 -> a b c
        detach 1 b
        detach 1 zz
        detach 9 a
        keys 1 -> a c
        keys 2 -> aa
        keys 3 ->
        revoke 1 -> a c
        keys 1 ->
        grant 1 10 -> 10
        keys 1 ->
        revoke 2 -> aa",
    );
}

#[test]
fn checkpoints() {
    check(
        "grant 1 1000 -> 1000
        apply 1 700 persist
        apply 9 700 persist
        row 1 -> [08, 01, 10, e8, 07, 18, bc, 05]
        row 9 -> none
        apply 1 400 no
        ttl 1 -> 400 of 1000
        row 1 -> [08, 01, 10, e8, 07, 18, bc, 05]
        restart
        ttl 1 -> 700 of 1000
        apply 1 0 persist
        row 1 -> [08, 01, 10, e8, 07]",
    );
}

/// The shortest TTL is stored, so it must be the same on all members.
#[test]
fn the_shortest_ttl_is_rounded_as_in_etcd() {
    let cases = [
        (100, 1000, 2),
        (1000, 5000, 7),
        (500, 2500, 4),
        (100, 1010, 2),
        (300, 1000, 2),
        (250, 5000, 8),
        (10, 50, 1),
        (0, 1000, 2),
    ];
    for (heartbeat_ms, election_ms, expected) in cases {
        let ttl = lease::ttl_min(heartbeat_ms, election_ms);
        assert_eq!(ttl, expected, "{heartbeat_ms} {election_ms}");
    }
}
