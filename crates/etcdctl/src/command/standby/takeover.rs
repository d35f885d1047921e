//! The command `standby takeover`.

use std::hash::{BuildHasher, RandomState};

use api::etcdserverpb::Member;
use cluster::standby::takeover::{self, Beginning, Plan, Step};
use cluster::standby::{Refusal, Seat, Survey};
use cobra::Command;
use futures_util::future::join_all;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::site::{Round, Site};
use super::{
    Patience, WAIT, WITHOUT, YES, age_text, confirm, failure, lost, names, say, status, unchanged,
};
use crate::exit::Exit;
use crate::member_pages::Answer;
use crate::session::{Action, Session};

pub(super) const COMMAND: Command<Action> = Command::<Action>::new(
    "takeover",
    "Makes a new cluster of the standbys in --endpoints when the first site is gone",
    run,
)
.long(LONG)
.flags(&[YES, WAIT, WITHOUT]);

const LONG: &str = "Makes a new cluster of the standbys in --endpoints, with the data of the most recent one. Writes that\n\
                    have not reached it are lost; the command says which before it asks for confirmation.\n\n\
                    It refuses while another member answers. It deletes no files, and may be repeated.\n";

fn run(session: &mut Session) -> Result<(), Exit> {
    let site = Site::new(session)?;
    let seed = RandomState::new().hash_one(std::process::id());
    say("Asking the standbys, and looking for the first site");
    let round = site.ask_all();
    round.answers.iter().for_each(|answer| say(&format!("  {}", status::row(answer).line)));
    let plan = match decide(&site, &round, seed)? {
        Beginning::New(plan) => confirm_new(&site, &round, plan, seed)?,
        Beginning::Resumed(plan) => confirm_resumed(&site, &round, plan)?,
    };
    carry_out(&site, &plan, round)?;
    say(&format!(
        "The takeover is complete: cluster {:x} serves from revision {} on.",
        plan.cluster_id, plan.new_revision
    ));
    say("Point all clients at this site, and keep them away from the first.");
    say(&lost::advice(&plan));
    Ok(())
}

fn decide(site: &Site<'_>, round: &Round, seed: u64) -> Result<Beginning, Exit> {
    round.print_failures();
    let survey = round.survey();
    let without = site.session.input.list("without");
    let beginning = takeover::begin(&survey, without, seed).map_err(unchanged)?;
    if matches!(beginning, Beginning::New(_)) {
        // The first site may be cut off from the standbys, and still serve clients.
        let asking = survey.left_behind().map(|seat| check_silence(site, &survey, seat));
        site.session.wait(join_all(asking)).into_iter().try_for_each(|it| it.map_err(unchanged))?;
    }
    Ok(beginning)
}

/// Checks that a member does not answer this program either.
async fn check_silence(site: &Site<'_>, survey: &Survey, seat: &Seat) -> Result<(), Refusal> {
    let standbys = survey.reports.iter().filter_map(|report| report.seat(report.id));
    let shared: Vec<&String> = standbys.flat_map(|seat| &seat.client_urls).collect();
    let member = Member { client_urls: seat.client_urls.clone(), ..Member::default() };
    for url in site.client.urls_of(&member).iter().filter(|url| !shared.contains(url)) {
        // Unlike a call, this ends at once if there is no connection.
        if let Err(client::Error::Unreachable { .. } | client::Error::DeadlineExceeded { .. }) =
            site.client.http(url, "/version", None).await
        {
            continue;
        }
        let answers = match site.client.status(url).await {
            Ok(status) => status.header.is_some_and(|header| header.member_id == seat.id),
            Err(error) => matches!(error, client::Error::Etcd(_)),
        };
        if answers {
            return Err(Refusal::Answers(seat.to_string()));
        }
    }
    Ok(())
}

fn confirm_new(site: &Site<'_>, round: &Round, plan: Plan, seed: u64) -> Result<Plan, Exit> {
    let survey = round.survey();
    let source = plan.source_name();
    say(&format!(
        "No answer from {}. They will never be members again.",
        names(survey.left_behind())
    ));
    say(&format!("New cluster: {}, with the data of {source}.", names(&plan.members)));
    if plan.members.len() < 3 {
        say("With fewer than three voters, any one failure stops the cluster. Add members soon.");
    }
    print_loss(&plan, &survey);
    say(&match survey.report(plan.source).and_then(|report| report.age) {
        Some(age) => {
            let time = Timestamp::now().checked_sub(age).unwrap_or(Timestamp::MIN);
            let time = gotext::rfc3339(time, &TimeZone::UTC);
            format!("{source} was last known to be current {} ago, at {time}.", age_text(age))
        }
        None => format!("It is not known when {source} was last current. It may be far behind."),
    });
    say(
        "The history is compacted, so watchers list again. A lock that was released may be held again.",
    );
    confirm(site.session)?;
    if site.session.input.bool("yes") {
        return Ok(plan);
    }
    // The operator may have taken any time.
    match decide(site, &site.ask_all(), seed)? {
        Beginning::New(now) if now.keeps_the_same(&plan) => Ok(now),
        Beginning::New(now) => Err(unchanged(Refusal::Changed(now.source_name()))),
        Beginning::Resumed(other) => Err(unchanged(Refusal::Overtaken(other.source_name()))),
    }
}

fn confirm_resumed(site: &Site<'_>, round: &Round, plan: Plan) -> Result<Plan, Exit> {
    say(&format!("A takeover with the data of {} has begun already.", plan.source_name()));
    let survey = round.survey();
    if plan.next_step(&survey).map_err(unchanged)? != Step::Done {
        print_loss(&plan, &survey);
        confirm(site.session)?;
    }
    Ok(plan)
}

fn print_loss(plan: &Plan, survey: &Survey) {
    say(&format!(
        "MAY BE LOST: all writes after revision {}, and the latest changes of leases and users.",
        plan.kept_revision
    ));
    for report in survey.reports.iter().filter(|report| plan.drops_data_of(report)) {
        let first = plan.kept_revision + 1;
        say(&format!(
            "WILL BE LOST: the revisions {first} to {}, which {} has.",
            report.revision,
            report.name()
        ));
    }
}

fn carry_out(site: &Site<'_>, plan: &Plan, mut round: Round) -> Result<(), Exit> {
    let mut patience = Patience::new(site.session);
    loop {
        match plan.next_step(&round.survey()).map_err(failure)? {
            Step::Found => offer(site, plan, &round, plan.source, &mut patience)?,
            Step::Follow(ids) => {
                ids.into_iter().try_for_each(|id| offer(site, plan, &round, id, &mut patience))?;
            }
            Step::Wait => patience.wait(&reason_to_wait(&round))?,
            Step::Done => break,
        }
        round = site.ask_all();
    }
    if round.answers.iter().any(|answer| answer.page.has_alarm) {
        say("An alarm of the old cluster is still raised, so writes fail. Run `etcdctl doctor`.");
    }
    Ok(())
}

fn offer(
    site: &Site<'_>,
    plan: &Plan,
    round: &Round,
    id: u64,
    patience: &mut Patience,
) -> Result<(), Exit> {
    let Answer { endpoint, page } = round.answer_of(id).expect("steps name members that answer");
    match site.offer(endpoint, plan) {
        Ok(Ok(())) => {
            let deed = if id == plan.source { "founds the new cluster" } else { "follows" };
            patience.on_step(&format!("{} {deed}", page.name()));
            Ok(())
        }
        Ok(Err(refusal)) if id == plan.source || refusal.abandons_takeover() => {
            Err(failure(refusal))
        }
        Ok(Err(refusal)) => patience.wait(&format!("{} does not follow: {refusal}", page.name())),
        Err(why) => patience.wait(&format!("{endpoint}: {why}")),
    }
}

fn reason_to_wait(round: &Round) -> String {
    let silent: Vec<&str> = round.failures.iter().map(|(endpoint, _)| endpoint.as_str()).collect();
    match silent.is_empty() {
        true => "the new cluster has no leader yet".to_owned(),
        false => format!(
            "no answer yet from {}; a member is silent while it copies the data",
            silent.join(", ")
        ),
    }
}
