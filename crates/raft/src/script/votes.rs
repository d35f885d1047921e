//! Scripts for quorums: `committed` and `vote`. Each result is compared with those of other
//! computations that must agree.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::Failure;
use super::directive::{Directive, parse_number};
use crate::quorum::{JointConfig, MajorityConfig};

/// The index that each voter has acknowledged, or its vote: 1 for no, 2 for yes. Voters without
/// either are absent.
type Acked = BTreeMap<u64, u64>;

const VOTE_NO: u64 = 1;
const VOTE_YES: u64 = 2;

#[derive(Debug, Default)]
struct Case {
    ids: Vec<u64>,
    joint_ids: Vec<u64>,
    is_joint: bool,
    /// In the order of `ids` and `joint_ids`, without duplicates; 0 for a voter that has
    /// acknowledged nothing.
    indexes: Vec<u64>,
    votes: Vec<u64>,
}

pub(super) fn handle(directive: &Directive) -> Result<String, Failure> {
    let case = Case::parse(directive)?;
    let config = JointConfig {
        incoming: case.ids.iter().copied().collect(),
        outgoing: case.joint_ids.iter().copied().collect(),
    };
    let is_vote = directive.command == "vote";
    let input = if is_vote { &case.votes } else { &case.indexes };
    if config.ids().len() != input.len() {
        let ids: Vec<_> = config.ids().ids().iter().map(|id| format!("{id}:{{}}")).collect();
        return Ok(format!(
            "error: mismatched input (explicit or _) for voters map[{}]: [{}]",
            ids.join(" "),
            input.iter().map(u64::to_string).collect::<Vec<_>>().join(" ")
        ));
    }
    let acked = case.acked(input);
    match directive.command.as_str() {
        "committed" if case.is_joint => Ok(committed_joint(&config, &acked)),
        "committed" => Ok(committed(&config.incoming, &acked)),
        "vote" => Ok(vote(&config, case.is_joint, &acked)),
        other => Err(Failure::fatal(format!("unknown command: {other}"))),
    }
}

impl Case {
    fn parse(directive: &Directive) -> Result<Self, Failure> {
        let mut case = Self::default();
        for (key, value) in directive.values() {
            match (key, value) {
                ("cfg", id) => case.ids.push(parse_number(id)?),
                ("cfgj", "zero") => case.is_joint = true,
                ("cfgj", id) => {
                    case.is_joint = true;
                    case.joint_ids.push(parse_number(id)?);
                }
                ("idx", "_") => case.indexes.push(0),
                ("idx", "0") => return Err(Failure::fatal("cannot use 0 as idx")),
                ("idx", index) => case.indexes.push(parse_number(index)?),
                ("votes", "y") => case.votes.push(VOTE_YES),
                ("votes", "n") => case.votes.push(VOTE_NO),
                ("votes", "_") => case.votes.push(0),
                _ => return Err(Failure::fatal(format!("unknown arg {key}={value}"))),
            }
        }
        Ok(case)
    }

    fn acked(&self, input: &[u64]) -> Acked {
        let mut acked = Acked::new();
        let mut input = input.iter();
        for id in self.ids.iter().chain(&self.joint_ids) {
            if !acked.contains_key(id)
                && let Some(&index) = input.next()
            {
                acked.insert(*id, index);
            }
        }
        acked.retain(|_, index| *index != 0);
        acked
    }
}

fn lookup(acked: &Acked) -> impl Fn(u64) -> Option<u64> + '_ {
    |id| acked.get(&id).copied()
}

fn format_index(index: u64) -> String {
    if index == u64::MAX { "∞".to_owned() } else { index.to_string() }
}

/// Computes the commit index directly from its definition: the highest acknowledged index that a
/// majority has reached.
fn committed_by_definition(config: &MajorityConfig, acked: &Acked) -> u64 {
    if config.is_empty() {
        return u64::MAX;
    }
    let voter_indexes = || config.ids().iter().filter_map(|id| acked.get(id));
    let is_committed =
        |&index: &u64| voter_indexes().filter(|&&other| other >= index).count() > config.len() / 2;
    voter_indexes().copied().filter(is_committed).max().unwrap_or(0)
}

fn committed(config: &MajorityConfig, acked: &Acked) -> String {
    let mut text = config.describe(lookup(acked));
    let index = config.committed_index(lookup(acked));
    let mut check = |other: u64, method: &str| {
        if other != index {
            // writing to a String does not fail
            let _ = writeln!(text, "{} <-- {method}", format_index(other));
        }
    };
    check(committed_by_definition(config, acked), "via alternative computation");
    let joint = |outgoing: &MajorityConfig| {
        JointConfig { incoming: config.clone(), outgoing: outgoing.clone() }
            .committed_index(lookup(acked))
    };
    check(joint(&MajorityConfig::default()), "via zero-joint quorum");
    check(joint(config), "via self-joint quorum");
    for &id in config.ids() {
        let Some(&acked_index) = acked.get(&id).filter(|&&acked_index| index > acked_index) else {
            continue;
        };
        // lowering an index that is below the commit index must not change the result
        for lower in [acked_index - 1, 0] {
            let mut lowered = acked.clone();
            lowered.insert(id, lower);
            check(config.committed_index(lookup(&lowered)), &format!("overlaying {id}->{lower}"));
        }
    }
    text + &format_index(index) + "\n"
}

fn committed_joint(config: &JointConfig, acked: &Acked) -> String {
    let mut text = config.ids().describe(lookup(acked));
    let index = config.committed_index(lookup(acked));
    let swapped = swap(config).committed_index(lookup(acked));
    if swapped != index {
        text += &format!("{} <-- via symmetry\n", format_index(swapped));
    }
    text + &format_index(index) + "\n"
}

fn vote(config: &JointConfig, is_joint: bool, acked: &Acked) -> String {
    let vote = |id: u64| acked.get(&id).map(|&vote| vote != VOTE_NO);
    if !is_joint {
        return format!("{}\n", config.incoming.vote_result(vote));
    }
    let result = config.vote_result(vote);
    let swapped = swap(config).vote_result(vote);
    let symmetry =
        if swapped == result { String::new() } else { format!("{swapped} <-- via symmetry\n") };
    format!("{symmetry}{result}\n")
}

fn swap(config: &JointConfig) -> JointConfig {
    JointConfig { incoming: config.outgoing.clone(), outgoing: config.incoming.clone() }
}
