//! The command `standby move`.

use std::collections::BTreeMap;

use api::etcdserverpb::Member;
use client::Client;
use cluster::standby::relocation::{Move, Step, View};
use cluster::standby::{Refusal, Seat};
use cobra::{Command, Flag};
use futures_util::future::join_all;

use super::site::{Round, Site};
use super::{Patience, WAIT, WITHOUT, YES, confirm, names, say, unchanged};
use crate::exit::Exit;
use crate::session::{Action, CLIENT_LOG, Session};

pub(super) const COMMAND: Command<Action> = Command::<Action>::new(
    "move",
    "Moves the cluster to the standbys in --endpoints, without a lost write",
    run,
)
.long(LONG)
.flags(&[YES, WAIT, WITHOUT, ALLOW_FEWER]);

const ALLOW_FEWER: Flag = Flag::switch("allow-fewer", "move although fewer than three voters stay");

const LONG: &str = "Promotes the standbys in --endpoints, hands the leadership to one of them, and removes all other voters.\n\n\
                    Each step waits until all standbys and a majority of the voters are current. If the command is\n\
                    interrupted, the cluster goes on working; run it again with the same endpoints.\n";

/// A member that has just completed a linearizable read.
struct Current {
    client: Client,
    leader: u64,
    members: Vec<Member>,
}

fn run(session: &mut Session) -> Result<(), Exit> {
    let site = Site::new(session)?;
    let round = site.ask_all();
    round.print_failures();
    let input = &site.session.input;
    let plan = Move::new(&round.survey(), input.list("without"), input.bool("allow-fewer"));
    let plan = plan.map_err(unchanged)?;
    if !plan.leaving.is_empty() {
        say(&format!("Voters afterwards: {}", names(&plan.staying)));
        say(&format!(
            "Removed for good: {}. Their clients need the new endpoints.",
            names(&plan.leaving)
        ));
        confirm(site.session)?;
    }
    let mut patience = Patience::new(site.session);
    let mut members: Vec<Seat> = plan.staying.iter().chain(&plan.leaving).cloned().collect();
    loop {
        let current = site.session.wait(find_current(&site, &round, &members));
        let view = view_of(&current);
        members.retain(|seat| {
            view.members.is_empty() || view.members.iter().any(|it| it.id == seat.id)
        });
        let taken = match plan.next_step(&view) {
            Ok(Some(step)) => site.session.wait(take(&step, &current[&view.leader].client)),
            Ok(None) => break,
            Err(refusal @ (Refusal::NoQuorum | Refusal::Behind(_))) => Err(refusal.to_string()),
            Err(refusal) => return Err(super::failure(refusal)),
        };
        match taken {
            Ok(done) => patience.on_step(&done),
            Err(reason) => patience.wait(&reason)?,
        }
    }
    say(&format!("The move is complete: the voters are {}", names(&plan.staying)));
    Ok(())
}

async fn take(step: &Step, leader: &Client) -> Result<String, String> {
    let (done, result) = match step {
        Step::Promote(seat) => {
            (format!("Promoted {seat}"), leader.member_promote(seat.id).await.map(drop))
        }
        Step::Lead(seat) => {
            (format!("Moved the leadership to {seat}"), leader.move_leader(seat.id).await.map(drop))
        }
        Step::Remove(seat) => {
            (format!("Removed {seat}"), leader.member_remove(seat.id).await.map(drop))
        }
    };
    result
        .map(|()| done)
        .map_err(|error| format!("the leader has not taken the next step: {error}"))
}

/// The cluster as its leader sees it; empty if that is not current.
fn view_of(current: &BTreeMap<u64, Current>) -> View {
    let Some((_, leader)) = current.iter().find(|(id, member)| member.leader == **id) else {
        return View::default();
    };
    let seat =
        |Member { id, name, is_learner, .. }| Seat { id, name, is_learner, ..Seat::default() };
    View {
        members: leader.members.iter().cloned().map(seat).collect(),
        current: current.keys().copied().collect(),
        leader: leader.leader,
    }
}

/// The wait for a member that is down makes the answers of the others old, so those are asked again.
async fn find_current(site: &Site<'_>, round: &Round, seats: &[Seat]) -> BTreeMap<u64, Current> {
    let mut seats = seats.to_vec();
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
        let given = round.answer_of(seat.id).map(|answer| answer.endpoint.clone());
        let member = Member { client_urls: seat.client_urls.clone(), ..Member::default() };
        let mut urls: Vec<String> = given.into_iter().chain(site.client.urls_of(&member)).collect();
        urls.dedup();
        for url in urls {
            if let Some(current) = examine_at(site.session, seat.id, &url).await {
                return Some((seat.id, current));
            }
        }
        None
    };
    join_all(seats.iter().map(examine)).await.into_iter().flatten().collect()
}

async fn examine_at(session: &Session, id: u64, url: &str) -> Option<Current> {
    let client = session.entry_of(url).ok()?.client(CLIENT_LOG).await.ok()?;
    let client = client.with_timeout(session.timeout());
    let read = client.get("health").await.ok()?;
    let list = client.member_list_serializable().await.ok()?;
    let status = client.status(url).await.ok()?;
    // A URL may be that of a service for all members.
    let headers = [read.header, list.header, status.header];
    let is_same = headers.iter().all(|it| it.is_some_and(|header| header.member_id == id));
    is_same.then_some(Current { client, leader: status.leader, members: list.members })
}
