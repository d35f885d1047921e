//! Members that are missing, too many, or set up differently.

use harness::server::{Member, Server};

use super::Result;
use super::fixture::Fixture;

pub(super) fn membership_changes(fixture: &mut Fixture) -> Result {
    fixture.start(&["a", "b", "c"], &[])?;
    let fourth = fixture.member("d");
    let add = format!("member add d --peer-urls={}", fourth.peer_url());
    fixture.retry(&add)?;
    let finding = fixture.expect_finding("members", "warning", "has never started")?;
    fixture.expect_remedy_works(&finding)?;

    fixture.retry(&add)?;
    fixture.cluster.add(fourth);
    fixture.cluster.launch(3, &["--initial-cluster-state=existing"])?;
    fixture.expect_finding("members", "warning", "the number of voters is even")?;

    fixture.cluster.kill(3);
    fixture.expect_finding("reachability", "warning", "d does not answer")?;
    fixture.expect("nothing passes without d", |report| {
        report.list("passed").is_empty() && report.is_not_checked("quota", "d: ")
    })?;
    fixture.cluster.kill(2);
    fixture.expect_finding("quorum", "critical", "no member that answers has a quorum")?;
    fixture.cluster.nodes.clear();
    fixture.expect_finding("reachability", "critical", "no endpoint answers").map(drop)
}

pub(super) fn settings(fixture: &mut Fixture) -> Result {
    let members = ["a", "b", "c"].map(|name| fixture.member(name));
    let wrong_url = format!("--advertise-client-urls={}", members[0].client_url());
    fixture.prepare(members.to_vec(), Vec::new());
    fixture.cluster.launch(0, &[])?;
    fixture.cluster.launch(1, &["--quota-backend-bytes=100000000"])?;
    fixture.cluster.launch(2, &[&wrong_url])?;
    fixture.cluster.wait_all_healthy()?;
    fixture.expect_finding("quota", "warning", "different quotas")?;
    fixture.expect_finding(
        "reachability",
        "warning",
        "c advertises a client URL that leads to another member",
    )?;

    fixture.endpoints = members.each_ref().map(Member::client_url).join(",");
    for index in [0, 1, 2, 0, 1, 2, 0, 1] {
        fixture.retry(&format!("move-leader {:x}", fixture.id(index)?))?;
    }
    fixture.expect_finding("elections", "warning", "the leader changes often")?;

    let foreign_member = Server::start(&fixture.cluster.binary, &fixture.member("stranger"), &[])?;
    fixture.endpoints = format!("{},{}", fixture.endpoints, foreign_member.member.client_url());
    fixture.expect_finding("members", "critical", "different clusters").map(drop)
}

pub(super) fn versions(fixture: &mut Fixture) -> Result {
    fixture.start(&["a"], &[])?;
    fixture.retry("downgrade enable 3.6")?;
    let finding = fixture.expect_finding("versions", "warning", "a downgrade is enabled")?;
    fixture.expect_remedy_works(&finding)?;

    fixture.prepare(["old", "new", "newer"].map(|name| fixture.member(name)).to_vec(), Vec::new());
    fixture.cluster.nodes[0].plan.binary.clone_from(&fixture.previous);
    fixture.cluster.start_all()?;
    fixture.expect_finding("versions", "warning", "the voters run different releases").map(drop)
}
