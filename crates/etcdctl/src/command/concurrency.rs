//! The commands `lock` and `elect`.

use client::concurrency::{Election, Mutex};
use client::{Client, GetResponse, ResponseHeader};

use super::job::Job;
use crate::command_output::CommandOutput;
use crate::exit::{ERROR, Exit, check_output};
use crate::session::Session;

pub(crate) fn lock(session: &mut Session) -> Result<(), Exit> {
    if session.args().is_empty() {
        return Err(Exit::arguments(
            "lock takes a lock name argument and an optional command to execute",
        ));
    }
    let client = session.client()?;
    let name = session.arg(0);
    let ttl = session.input.int("ttl");
    let command = session.args()[1..].to_vec();
    session.wait(async {
        let mut stop = Stop::new()?;
        let lease_session = stop.open_session(client.session().ttl(ttl)).await?;
        let mut mutex = Mutex::new(&lease_session, &name);
        let lock_result = tokio::select! {
            lock_result = mutex.lock() => Some(lock_result),
            () = stop.wait() => None,
        };
        let Some(lock_result) = lock_result else { return canceled(lease_session).await };
        lock_result.map_err(|error| match error {
            client::Error::SessionExpired => Exit::new(ERROR, "mutex: session is expired"),
            error => Exit::from(error),
        })?;
        if let Some((program, arguments)) = command.split_first() {
            let job = Job { program, arguments, mutex: &mutex };
            let job_failure = if session.input.bool("keep-running") {
                job.run_unsupervised().await
            } else {
                job.run_while_locked(&lease_session).await?
            };
            let unlock_result = mutex.unlock().await;
            return match job_failure {
                Some(failure) => Err(Exit::new(failure.code, failure.message)),
                None => unlock_result.map_err(Exit::from),
            };
        }
        print_key(session, &client, mutex.key().to_vec(), Some("lock lost on init")).await?;
        tokio::select! {
            () = stop.wait() => mutex.unlock().await.map_err(Exit::from),
            () = lease_session.done() => Err(Exit::new(ERROR, "session expired")),
        }
    })
}

/// Prints a key that was just written.
async fn print_key(
    session: &Session,
    client: &Client,
    key: Vec<u8>,
    missing_key_error: Option<&str>,
) -> Result<(), Exit> {
    let response = client.get(key).await?;
    if response.kvs.is_empty()
        && let Some(message) = missing_key_error
    {
        return Err(Exit::new(ERROR, message));
    }
    session.print(&CommandOutput::Get(&response))?;
    check_output()
}

/// Ends the session after an interrupt while waiting. Revoking the lease also removes the waiter
/// from the queue.
async fn canceled(lease_session: client::concurrency::Session) -> Result<(), Exit> {
    // If this fails, the lease expires by itself.
    let _ = lease_session.close().await;
    Err(Exit::new(ERROR, "context canceled"))
}

pub(crate) fn elect(session: &mut Session) -> Result<(), Exit> {
    let (name, proposal) = match session.args() {
        [_] => (session.arg(0), None),
        [_, proposal] => (session.arg(0), Some(proposal.clone())),
        _ => {
            return Err(Exit::arguments(
                "elect takes one election name argument and an optional proposal argument",
            ));
        }
    };
    let client = session.client()?;
    match (proposal, session.input.bool("listen")) {
        (None, true) => session.wait(observe(session, &client, &name)),
        (Some(proposal), false) => session.wait(campaign(session, &client, &name, proposal)),
        (None, false) => Err(Exit::arguments("no proposal argument but -l not set")),
        (Some(_), true) => Err(Exit::arguments("proposal given but -l is set")),
    }
}

async fn observe(session: &Session, client: &Client, name: &str) -> Result<(), Exit> {
    let mut stop = Stop::new()?;
    let lease_session = stop.open_session(client.session()).await?;
    // The header of the member that responds, for the formats that print it.
    let header = client.get(name).count_only().await?.header.unwrap_or_default();
    let mut observer = Election::new(&lease_session, name).observe();
    loop {
        let leader = tokio::select! {
            leader = observer.next() => leader,
            () = stop.wait() => return Ok(()),
        };
        let leader = leader.map_err(|_| Exit::new(ERROR, "elect: observer lost"))?;
        let header = ResponseHeader { revision: leader.mod_revision, ..header };
        let response =
            GetResponse { header: Some(header), kvs: vec![leader], ..GetResponse::default() };
        session.print(&CommandOutput::Get(&response))?;
        check_output()?;
    }
}

async fn campaign(
    session: &Session,
    client: &Client,
    name: &str,
    proposal: Vec<u8>,
) -> Result<(), Exit> {
    let mut stop = Stop::new()?;
    let lease_session = stop.open_session(client.session()).await?;
    let mut election = Election::new(&lease_session, name);
    let campaign_result = tokio::select! {
        campaign_result = election.campaign(proposal) => Some(campaign_result),
        () = stop.wait() => None,
    };
    let Some(campaign_result) = campaign_result else { return canceled(lease_session).await };
    let expired = || Exit::new(ERROR, "elect: session expired");
    campaign_result.map_err(|error| match error {
        client::Error::SessionExpired => expired(),
        error => Exit::from(error),
    })?;
    let (key, _) = election.lead().ok_or_else(expired)?;
    print_key(session, client, key.to_vec(), None).await?;
    tokio::select! {
        () = stop.wait() => election.resign().await.map_err(Exit::from),
        () = lease_session.done() => Err(expired()),
    }
}

/// Waits for Ctrl-C or SIGTERM.
pub(super) struct Stop(stdio::stop::Stop);

impl Stop {
    pub(super) fn new() -> Result<Self, Exit> {
        stdio::stop::Stop::new().map(Self).map_err(|error| Exit::new(ERROR, error))
    }

    pub(super) fn unless_ignored() -> Result<Self, Exit> {
        stdio::stop::Stop::unless_ignored().map(Self).map_err(|error| Exit::new(ERROR, error))
    }

    /// Opens a session. Without a response from a server, this can be interrupted.
    async fn open_session(
        &mut self,
        session: client::concurrency::SessionBuilder,
    ) -> Result<client::concurrency::Session, Exit> {
        tokio::select! {
            lease_session = session.into_future() => Ok(lease_session?),
            () = self.wait() => Err(Exit::new(ERROR, "context canceled")),
        }
    }

    pub(super) async fn wait(&mut self) {
        self.0.wait().await;
    }
}
