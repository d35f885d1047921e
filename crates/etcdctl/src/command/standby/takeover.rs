//! The command `standby takeover`.

use std::hash::{BuildHasher, RandomState};

use cluster::standby::takeover::{Ending, Plan, Step, Takeover};
use cluster::standby::{Refusal, Survey};
use cobra::Command;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::site::{Round, Site};
use super::{
    Progress, WAIT, WITHOUT, YES, age_text, failure, lost, names, print_line, status, unchanged,
};
use crate::advice;
use crate::exit::Exit;
use crate::member_responses::MemberResponse;
use crate::session::{Action, Session};

pub(super) const COMMAND: Command<Action> = Command::<Action>::new(
    "takeover",
    "Fails over to the standbys in --endpoints when the primary site is lost",
    run,
)
.long(LONG)
.flags(&[YES, WAIT, WITHOUT]);

const LONG: &str = "Bootstraps a new cluster from the standbys in --endpoints, using the most up-to-date one's data. Writes that\n\
                    were not replicated to it are lost; the command reports which before it asks for confirmation.\n\n\
                    To avoid split brain, it refuses to run while another member responds. It deletes no files, and is safe to retry.\n";

fn run(session: &mut Session) -> Result<(), Exit> {
    let site = Site::new(session)?;
    let seed = RandomState::new().hash_one(std::process::id());
    print_line("Asking the standbys, and looking for the first site");
    let mut round = site.query_all(&Round::default());
    round
        .responses
        .iter()
        .for_each(|response| print_line(&format!("  {}", status::row(response).line)));
    round.print_failures();
    let excluded = site.session.input.list("without");
    let mut takeover = Takeover::begin(&round.site_state(), excluded, seed).map_err(unchanged)?;
    if takeover.is_founded() {
        let source = takeover.plan().source_name();
        print_line(&format!("A takeover with the data of {source} has begun already."));
    }
    let mut progress = Progress::new(site.session);
    loop {
        let state = round.site_state();
        match takeover.next_step(&state) {
            Ok(Step::Confirm(losses)) => {
                if !takeover.is_founded() {
                    print_plan(takeover.plan(), &state);
                }
                losses.iter().for_each(|loss| print_line(&loss.to_string()));
                if !progress.confirm(site.session)? {
                    continue;
                }
            }
            Ok(Step::Offer(id)) => submit_plan(&site, &takeover, &round, id, &mut progress)?,
            Ok(Step::Wait) => progress.wait(&reason_to_wait(&round))?,
            Ok(Step::Done(outcome)) => {
                print_summary(site.session, &takeover, &outcome, &round);
                return Ok(());
            }
            Err(rejection) => {
                if rejection == Refusal::Unanswered {
                    round.print_failures();
                }
                return Err(progress.failure(rejection));
            }
        }
        round = site.query_all(&round);
    }
}

fn print_plan(plan: &Plan, state: &Survey) {
    let source = plan.source_name();
    print_line(&format!(
        "No answer from {}. They will never be members again.",
        names(&plan.left_behind)
    ));
    print_line(&format!("New cluster: {}, with the data of {source}.", names(&plan.members)));
    if plan.members.len() < 3 {
        print_line(
            "With fewer than three voters, any one failure stops the cluster. Add members soon.",
        );
    }
    print_line(&match state.report(plan.source).and_then(|report| report.age) {
        Some(age) => {
            let time = Timestamp::now().checked_sub(age).unwrap_or(Timestamp::MIN);
            let time = gotext::rfc3339(time, &TimeZone::UTC);
            format!("{source} was last known to be current {} ago, at {time}.", age_text(age))
        }
        None => format!("It is not known when {source} was last current. It may be far behind."),
    });
    print_line(
        "The history is compacted, so watchers list again. A lock that was released may be held again.",
    );
}

fn submit_plan(
    site: &Site<'_>,
    takeover: &Takeover,
    round: &Round,
    id: u64,
    progress: &mut Progress,
) -> Result<(), Exit> {
    let MemberResponse { endpoint, body } =
        round.response_of(id).expect("steps name members that answer");
    let plan = takeover.plan();
    progress.has_changes = true;
    match site.submit_plan(endpoint, plan) {
        Ok(Ok(())) => {
            let action = if id == plan.source { "founds the new cluster" } else { "follows" };
            progress.on_step(&format!("{} {action}", body.report.name()));
            Ok(())
        }
        Ok(Err(rejection)) if takeover.ends_with(id, &rejection) => Err(failure(rejection)),
        Ok(Err(rejection)) => {
            progress.wait(&format!("{} does not follow: {rejection}", body.report.name()))
        }
        Err(reason) => progress.wait(&format!("{endpoint}: {reason}")),
    }
}

fn reason_to_wait(round: &Round) -> String {
    let unresponsive: Vec<&str> =
        round.failures.iter().map(|(endpoint, _)| endpoint.as_str()).collect();
    match unresponsive.is_empty() {
        true => "the new cluster has no leader yet".to_owned(),
        false => format!(
            "no answer yet from {}. A member is silent while it copies the data. If it has ended, see its log; to go on without it, drop it from --endpoints and name it in --without",
            unresponsive.join(", ")
        ),
    }
}

fn print_summary(session: &Session, takeover: &Takeover, outcome: &Ending, round: &Round) {
    let Plan { cluster_id, new_revision, .. } = takeover.plan();
    print_line(&format!(
        "The takeover is complete: cluster {cluster_id:x} serves from revision {new_revision} on."
    ));
    round.print_endpoints();
    print_line(
        "Name only these members in their --initial-cluster. One that loses its disk needs that once the first site is back.",
    );
    let advise = |line: &str| print_line(&advice::complete(&session.input, line));
    for member in &outcome.left_out {
        advise(&format!(
            "{member} was left out, and still counts as a voter. Start it and run this command with its endpoint, too, or run `etcdctl member remove {:x}`.",
            member.id
        ));
    }
    if !outcome.left_behind.is_empty() {
        print_line(&format!(
            "Keep clients away from {}. To bring one back, move its data directory away, and add it with `etcdctl member add`.",
            names(&outcome.left_behind)
        ));
    }
    outcome.losses.iter().for_each(|loss| print_line(&loss.to_string()));
    if round.responses.iter().any(|response| response.body.report.has_alarm) {
        advise(
            "An alarm of the old cluster is still raised, so writes fail. Run `etcdctl doctor`.",
        );
    }
    print_line(&lost::advice(session, takeover.origin()));
}
