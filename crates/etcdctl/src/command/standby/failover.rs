//! The command `standby takeover`: an unplanned failover to the standby site.

use std::hash::{BuildHasher, RandomState};

use cobra::{Command, Flag};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use standby::takeover::{Failover, FollowUp, Plan, Step};
use standby::{ClusterStatus, FailoverRejection};

use super::site::{Site, SiteResponses};
use super::{
    EXCLUDE_FLAG, StepTracker, WAIT, YES, failure, failure_without_changes, format_staleness, lost,
    names, print_line, status,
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
.flags(&[YES, WAIT, EXCLUDE_FLAG, DRILL]);

const DRILL: Flag =
    Flag::switch("drill", "test the failover, and let the primary site go on serving");

const LONG: &str = "Bootstraps a new cluster from the standbys in --endpoints, using the most up-to-date one's data. Writes that\n\
                    were not replicated to it are lost; the command reports which before it asks for confirmation.\n\n\
                    To avoid split brain, it refuses to run while another member responds. It deletes no files, and is safe to retry.\n\n\
                    Old members that learn of the new cluster serve no more clients, unless --drill is given.\n";

fn run(session: &mut Session) -> Result<(), Exit> {
    let site = Site::new(session)?;
    let seed = RandomState::new().hash_one(std::process::id());
    print_line("Asking the standbys, and looking for the first site");
    let mut site_responses = site.query_all(&SiteResponses::default());
    site_responses
        .responses
        .iter()
        .for_each(|response| print_line(&format!("  {}", status::row(response).line)));
    site_responses.print_failures();
    let excluded = site.session.input.list("without");
    let is_drill = site.session.input.bool("drill");
    let mut failover = Failover::begin(&site_responses.site_state(), excluded, is_drill, seed)
        .map_err(failure_without_changes)?;
    if failover.is_founded() {
        let source = failover.plan().source_name();
        print_line(&format!("A takeover with the data of {source} has begun already."));
    }
    let mut tracker = StepTracker::new(site.session);
    loop {
        let state = site_responses.site_state();
        match failover.next_step(&state) {
            Ok(Step::Confirm(losses)) => {
                if !failover.is_founded() {
                    print_plan(failover.plan(), &state);
                }
                losses.iter().for_each(|loss| print_line(&loss.to_string()));
                if !tracker.confirm(site.session)? {
                    continue;
                }
            }
            Ok(Step::Offer(id)) => {
                submit_plan(&site, &failover, &site_responses, id, &mut tracker)?
            }
            Ok(Step::Wait) => tracker.wait(&reason_to_wait(&site_responses))?,
            Ok(Step::Done(outcome)) => {
                print_summary(site.session, &failover, &outcome, &site_responses);
                return Ok(());
            }
            Err(rejection) => {
                if rejection == FailoverRejection::Unanswered {
                    site_responses.print_failures();
                }
                return Err(tracker.failure(rejection));
            }
        }
        site_responses = site.query_all(&site_responses);
    }
}

fn print_plan(plan: &Plan, state: &ClusterStatus) {
    let source = plan.source_name();
    let consequence = match plan.is_drill() {
        true => "This is a drill, so they go on serving in the old cluster.",
        false => "They will never be members again, and stop serving once they learn of it.",
    };
    print_line(&format!("No answer from {}. {consequence}", names(&plan.left_behind)));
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
            format!(
                "{source} was last known to be current {} ago, at {time}.",
                format_staleness(age)
            )
        }
        None => format!("It is not known when {source} was last current. It may be far behind."),
    });
    print_line(
        "The history is compacted, so watchers list again. A lock that was released may be held again.",
    );
}

fn submit_plan(
    site: &Site<'_>,
    failover: &Failover,
    site_responses: &SiteResponses,
    id: u64,
    tracker: &mut StepTracker,
) -> Result<(), Exit> {
    let MemberResponse { endpoint, body } =
        site_responses.response_of(id).expect("steps name members that answer");
    let plan = failover.plan();
    tracker.may_have_changed_cluster = true;
    match site.submit_plan(endpoint, plan) {
        Ok(Ok(())) => {
            let action = if id == plan.source { "founds the new cluster" } else { "follows" };
            tracker.on_step(&format!("{} {action}", body.name()));
            Ok(())
        }
        Ok(Err(rejection)) if failover.ends_with(id, &rejection) => Err(failure(rejection)),
        Ok(Err(rejection)) => {
            tracker.wait(&format!("{} does not follow: {rejection}", body.name()))
        }
        Err(reason) => tracker.wait(&format!("{endpoint}: {reason}")),
    }
}

fn reason_to_wait(site_responses: &SiteResponses) -> String {
    let unresponsive: Vec<&str> =
        site_responses.failures.iter().map(|failure| failure.endpoint.as_str()).collect();
    match unresponsive.is_empty() {
        true => "the new cluster has no leader yet".to_owned(),
        false => format!(
            "no answer yet from {}. A member is silent while it copies the data. If it has ended, see its log; to go on without it, drop it from --endpoints and name it in --without",
            unresponsive.join(", ")
        ),
    }
}

fn print_summary(
    session: &Session,
    failover: &Failover,
    outcome: &FollowUp,
    site_responses: &SiteResponses,
) {
    let Plan { cluster_id, new_revision, .. } = failover.plan();
    print_line(&format!(
        "The takeover is complete: cluster {cluster_id:x} serves from revision {new_revision} on."
    ));
    if failover.plan().is_drill() {
        return print_line(status::DRILL_NOTICE);
    }
    site_responses.print_endpoints();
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
    if site_responses.responses.iter().any(|response| response.body.has_alarm) {
        advise(
            "An alarm of the old cluster is still raised, so writes fail. Run `etcdctl doctor`.",
        );
    }
    print_line(&lost::advice(session, failover.origin()));
}
