//! Members that are missing, too many, or set up differently.

use harness::server::{Member, Server};

use super::Result;
use super::lab::Lab;

pub(super) fn come_and_go(lab: &mut Lab) -> Result {
    lab.start(&["a", "b", "c"], &[])?;
    let fourth = lab.member("d");
    let add = format!("member add d --peer-urls={}", fourth.peer_url());
    lab.insist(&add)?;
    let finding = lab.finds("members", "warning", "has never started")?;
    lab.cures(&finding)?;

    lab.insist(&add)?;
    lab.cluster.add(fourth);
    lab.cluster.launch(3, &["--initial-cluster-state=existing"])?;
    lab.finds("members", "warning", "the number of voters is even")?;

    lab.cluster.kill(3);
    lab.finds("reachability", "warning", "d does not answer")?;
    lab.expect("nothing passes without d", |it| {
        it.list("passed").is_empty() && it.lacks("quota", "d: ")
    })?;
    lab.cluster.kill(2);
    lab.finds("quorum", "critical", "no member that answers has a quorum")?;
    lab.cluster.nodes.clear();
    lab.finds("reachability", "critical", "no endpoint answers").map(drop)
}

pub(super) fn settings(lab: &mut Lab) -> Result {
    let members = ["a", "b", "c"].map(|name| lab.member(name));
    let wrong_url = format!("--advertise-client-urls={}", members[0].client_url());
    lab.prepare(members.to_vec(), Vec::new());
    lab.cluster.launch(0, &[])?;
    lab.cluster.launch(1, &["--quota-backend-bytes=100000000"])?;
    lab.cluster.launch(2, &[&wrong_url])?;
    lab.cluster.wait_all_healthy()?;
    lab.finds("quota", "warning", "different quotas")?;
    lab.finds("reachability", "warning", "c advertises a client URL that leads to another member")?;

    lab.endpoints = members.each_ref().map(Member::client_url).join(",");
    for number in [0, 1, 2, 0, 1, 2] {
        lab.insist(&format!("move-leader {:x}", lab.id(number)?))?;
    }
    lab.finds("elections", "warning", "the leader changes often")?;

    let stranger = Server::start(&lab.cluster.binary, &lab.member("stranger"), &[])?;
    lab.endpoints = format!("{},{}", lab.endpoints, stranger.member.client_url());
    lab.finds("members", "critical", "different clusters").map(drop)
}

pub(super) fn versions(lab: &mut Lab) -> Result {
    lab.start(&["a"], &[])?;
    lab.insist("downgrade enable 3.6")?;
    let finding = lab.finds("versions", "warning", "a downgrade is enabled")?;
    lab.cures(&finding)?;

    lab.prepare(["old", "new", "newer"].map(|name| lab.member(name)).to_vec(), Vec::new());
    lab.cluster.nodes[0].binary.clone_from(&lab.previous);
    lab.cluster.start_all()?;
    lab.finds("versions", "warning", "the voters run different releases").map(drop)
}
