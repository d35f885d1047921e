//! The `standby move` command: a planned switchover.

use std::collections::BTreeMap;

use api::etcdserverpb::Member;
use client::Client;
use cluster::standby::relocation::{Move, Step, View};
use cluster::standby::{Listing, Refusal, Seat};
use cobra::{Command, Flag};
use futures_util::future::join_all;

use super::site::{Round, Site};
use super::{
    ENDPOINTS_VARIABLE, Progress, WAIT, WITHOUT, YES, add_sentence, names, print_line, unchanged,
};
use crate::access::Credentials;
use crate::command::migrate::hashes::{self, HashResult};
use crate::command::migrate::survey::Node;
use crate::exit::Exit;
use crate::member_pages::MemberResponse;
use crate::session::{Action, CLIENT_LOG, Session};

pub(super) const COMMAND: Command<Action> = Command::<Action>::new(
    "move",
    "Performs a planned switchover to the standbys in --endpoints, with no data loss",
    run,
)
.long(LONG)
.flags(&[YES, WAIT, WITHOUT, ALLOW_FEWER]);

const ALLOW_FEWER: Flag =
    Flag::switch("allow-fewer", "proceed even if fewer than three voters would remain");

const LONG: &str = "Promotes the standbys in --endpoints, transfers leadership to one of them, and removes all other voters.\n\n\
                    It first compares the KV hash of each standby with a voter's, and refuses if they differ.\n\
                    Each step waits until all standbys and a majority of the voters have caught up and agree on the membership.\n\
                    If the command is interrupted, the cluster stays available; run it again with the same endpoints.\n";

const IF_DATA_DIFFERS: &str = "Run `etcdctl doctor --max-hash-bytes=0` to see which member is wrong, and replace that member before you move; see 'If a standby has other data' in docs/tasks/standby.md";
const IF_LOGIN_IS_SLOW: &str = "If a login has timed out, raise --dial-timeout";

/// A member that has just completed a linearizable read.
struct Current {
    node: Node,
    leader: u64,
    listing: Listing,
}

fn run(session: &mut Session) -> Result<(), Exit> {
    let site = Site::new(session)?;
    let mut round = site.query_all(&Round::default());
    round.print_failures();
    let input = &site.session.input;
    let plan = Move::new(&round.survey(), input.list("without"), input.bool("allow-fewer"));
    let logs_in = matches!(site.session.access().credentials, Credentials::Password { .. });
    let mut plan = plan.map_err(|refusal| unchanged(explain(&refusal, logs_in)))?;
    let mut progress = Progress::new(site.session);
    let mut is_confirmed = plan.leaving.is_empty();
    let mut unchecked = plan.staying.clone();
    loop {
        let survey = round.survey();
        survey.check_space().map_err(|concern| progress.failure(concern))?;
        let current = site.session.wait(find_current(&site, &round, plan.participants(&survey)));
        let view = view_of(&current);
        match plan.next_step(&survey, &view) {
            Ok(Some(_)) if !is_confirmed => {
                print_line(&format!("Voters afterwards: {}", names(&plan.staying)));
                print_line(&format!(
                    "Removed for good: {}. Their clients need the new endpoints.",
                    names(&plan.leaving)
                ));
                progress.confirm(site.session)?;
                is_confirmed = true;
            }
            Ok(Some(_)) if !unchecked.is_empty() => {
                let voter = reference(&plan, &view);
                unchecked.retain(|seat| seat.id != voter);
                compare_data(site.session, &current, voter, &mut unchecked, &mut progress)?;
            }
            Ok(Some(step)) => {
                progress.has_acted = true;
                match site.session.wait(take(
                    &step,
                    &site,
                    &round,
                    &current[&view.leader].node.client,
                )) {
                    Ok(done) => progress.on_step(&done),
                    Err(reason) => progress.wait(&reason)?,
                }
            }
            Ok(None) => break,
            Err(refusal) if refusal.holds_move_up() => {
                progress.wait(&explain(&refusal, logs_in))?
            }
            Err(refusal) => return Err(progress.failure(refusal)),
        }
        round = site.query_all(&round);
    }
    print_ending(&plan, &round, progress.has_acted);
    Ok(())
}

/// Adds advice about the command line to a refusal. A member at which authentication times out
/// counts as one that does not respond.
fn explain(refusal: &Refusal, logs_in: bool) -> String {
    let text = refusal.to_string();
    match refusal {
        Refusal::TooFew(_) => add_sentence(&text, ENDPOINTS_VARIABLE),
        _ if logs_in && refusal.holds_move_up() => add_sentence(&text, IF_LOGIN_IS_SLOW),
        _ => text,
    }
}

/// The reference voter for the hash comparison: a departing one, if any responds. A follower is
/// preferred, because etcd applies no writes while it computes a hash.
fn reference(plan: &Move, view: &View) -> u64 {
    let current = view.current.iter().map(|listing| listing.id);
    let leaving = current.filter(|id| plan.leaving.iter().any(|seat| seat.id == *id));
    leaving.min_by_key(|id| *id == view.leader).unwrap_or(view.leader)
}

/// Removes the members that have the hash of `voter` from `unchecked`, and fails if one differs.
/// Each has a comparison of its own, so that only two hashes must fit between two compactions.
fn compare_data(
    session: &Session,
    current: &BTreeMap<u64, Current>,
    voter: u64,
    unchecked: &mut Vec<Seat>,
    progress: &mut Progress,
) -> Result<(), Exit> {
    while let Some(seat) = unchecked.first() {
        let others = [&current[&seat.id].node];
        let comparison = hashes::compare(&current[&voter].node, &others, session.timeout());
        let verdict = match session.wait(comparison) {
            Ok(mut comparison) => comparison.verdicts.remove(0),
            Err(why) => HashResult::Unknown(why),
        };
        if let HashResult::Differs(how) = verdict {
            let why = format!("the data of {seat} differs from a voter's: {how}");
            return Err(progress.failure(format!("{why}. {IF_DATA_DIFFERS}")));
        }
        if let Some(reason) = verdict.complaint(&seat.to_string()) {
            return progress.wait(&reason);
        }
        progress.on_step(&format!("Checked the hash of {seat}"));
        unchecked.remove(0);
    }
    Ok(())
}

fn print_ending(plan: &Move, round: &Round, has_acted: bool) {
    print_line(&format!("The move is complete: the voters are {}", names(&plan.staying)));
    if !has_acted {
        print_line(
            "They were the only voters before this command. If you have just added them as standbys, they run on old data directories: stop them, and give them no client.",
        );
    }
    round.print_endpoints();
    print_line(
        "Give them to the backup process, too, and change --initial-cluster on each voter so that it names only the present members.",
    );
    print_line(
        "Stop the members that the move has removed, and do not start them again with --join.",
    );
    if !plan.left_out.is_empty() {
        print_line(&format!(
            "Still without a vote: {}. Run this command with their endpoints, too, or remove those that are lost with `etcdctl member remove`.",
            names(&plan.left_out)
        ));
    }
}

async fn take(
    step: &Step,
    site: &Site<'_>,
    round: &Round,
    leader: &Client,
) -> Result<String, String> {
    let (done, result) = match step {
        Step::Announce(announcement, ids) => {
            for MemberResponse { endpoint, page } in
                ids.iter().filter_map(|id| round.response_of(*id))
            {
                let announced = site.announce(endpoint, announcement).await;
                announced.map_err(|why| {
                    format!("{} has not noted the move: {why}", page.report.name())
                })?;
            }
            (format!("Announced the move to {}", names(&announcement.staying)), Ok(()))
        }
        Step::Promote(seat) => {
            (format!("Promoted {seat}"), leader.member_promote(seat.id).await.map(drop))
        }
        Step::Lead(seat) => {
            (format!("Moved the leadership to {seat}"), leader.move_leader(seat.id).await.map(drop))
        }
        Step::Remove(seat) => {
            (format!("Removed {seat}"), leader.member_remove_for_good(seat.id).await.map(drop))
        }
    };
    result
        .map(|()| done)
        .map_err(|error| format!("the leader has not taken the next step: {error}"))
}

fn view_of(current: &BTreeMap<u64, Current>) -> View {
    let leader = current.values().find(|member| member.leader == member.listing.id);
    View {
        current: current.values().map(|member| member.listing.clone()).collect(),
        leader: leader.map_or(0, |member| member.leader),
    }
}

/// Waiting for a member that is down makes the other responses stale, so those members are queried
/// again.
async fn find_current(
    site: &Site<'_>,
    round: &Round,
    mut seats: Vec<Seat>,
) -> BTreeMap<u64, Current> {
    loop {
        let current = examine_all(site, round, &seats).await;
        let asked = seats.len();
        seats.retain(|seat| current.contains_key(&seat.id));
        if seats.len() == asked {
            return current;
        }
    }
}

async fn examine_all(site: &Site<'_>, round: &Round, seats: &[Seat]) -> BTreeMap<u64, Current> {
    let examine = async |seat: &Seat| {
        let given = round.response_of(seat.id).map(|answer| answer.endpoint.clone());
        let member = Member { client_urls: seat.client_urls.clone(), ..Member::default() };
        let mut urls: Vec<String> = given.into_iter().chain(site.client.urls_of(&member)).collect();
        urls.dedup();
        for url in urls {
            if let Some(current) = examine_at(site.session, seat, &url).await {
                return Some((seat.id, current));
            }
        }
        None
    };
    join_all(seats.iter().map(examine)).await.into_iter().flatten().collect()
}

async fn examine_at(session: &Session, seat: &Seat, url: &str) -> Option<Current> {
    let id = seat.id;
    let member = Member { id, name: seat.name.clone(), ..Member::default() };
    let client = session.connector_for(url).ok()?.client(CLIENT_LOG).await.ok()?;
    let client = client.with_timeout(session.timeout());
    let read = client.get("health").await.ok()?;
    let list = client.member_list_serializable().await.ok()?;
    let status = client.status(url).await.ok()?;
    // A URL may be that of a service for all members.
    let headers = [read.header, list.header, status.header];
    let is_same = headers.iter().all(|it| it.is_some_and(|header| header.member_id == id));
    let cluster_id = list.header?.cluster_id;
    let seat = |Member { id, name, peer_urls, is_learner, .. }| Seat {
        id,
        name,
        peer_urls,
        is_learner,
        ..Seat::default()
    };
    let listing = Listing { id, cluster_id, members: list.members.into_iter().map(seat).collect() };
    let leader = status.leader;
    let node = Node::new(session, member, status, client, url);
    is_same.then_some(Current { node, leader, listing })
}

#[cfg(test)]
mod tests {
    use super::{Refusal, explain};

    #[test]
    fn a_refusal_names_the_setting_that_can_cause_it() {
        for logs_in in [false, true] {
            assert_eq!(explain(&Refusal::NoQuorum, logs_in).contains("--dial-timeout"), logs_in);
            assert!(explain(&Refusal::TooFew(1), logs_in).contains("ETCDCTL_ENDPOINTS"));
        }
    }
}
