//! Members that reach each other through proxies, which delay or cut their links.

use std::io;
use std::time::Duration;

use harness::server::{Member, free_port};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::Result;
use super::fixture::Fixture;

const DELAY: Duration = Duration::from_millis(900);
/// The path at which members measure RTTs.
const PROBE: &str = "/raft/probing";
/// The member that is cut off.
const VICTIM: usize = 2;

pub(super) fn slow_and_cut(fixture: &mut Fixture) -> Result {
    let proxies = harness::runtime_with(1)?;
    let (cut, victim) = watch::channel(None);
    let members: Vec<Member> = ["a", "b", "c"].map(|name| fixture.member(name)).to_vec();
    fixture.prepare(members.clone(), Vec::new());
    for (index, member) in members.iter().enumerate() {
        let port = free_port();
        let listener = proxies.block_on(TcpListener::bind(("127.0.0.1", member.peer_port)));
        proxies.spawn(serve(listener.map_err(|e| e.to_string())?, port, index, victim.clone()));
        fixture.cluster.launch(index, &[&format!("--listen-peer-urls=http://127.0.0.1:{port}")])?;
    }
    fixture.cluster.wait_all_healthy()?;
    fixture.expect_finding("network", "warning", "round trips between members are slow")?;

    // A member that is cut off makes the cluster reject additions, but not removals.
    let add =
        format!("member add d --learner --peer-urls={} -w=json", fixture.member("d").peer_url());
    let added: serde_json::Value =
        serde_json::from_str(&fixture.retry(&add)?).map_err(|e| e.to_string())?;
    fixture.call(VICTIM, async |client| client.member_list().await)?;
    cut.send_replace(Some(fixture.id(VICTIM)?));
    fixture.expect_finding("quorum", "critical", "c is cut off")?;
    fixture.call(0, async |client| {
        for _ in 0..110 {
            client.put("key", "value").await?;
        }
        Ok(())
    })?;
    fixture.expect_finding("lag", "warning", "c is at least")?;
    fixture.retry(&format!(
        "member remove {:x}",
        added["member"]["ID"].as_u64().unwrap_or_default()
    ))?;
    fixture.expect_finding("members", "critical", "list different members")?;

    cut.send_replace(None);
    let checks = ["quorum", "lag", "members", "hashes"];
    fixture
        .expect("the link is back", |report| checks.iter().all(|check| report.has_passed(check)))
        .map(drop)
}

/// Passes connections on to the member `index`. `victim` has the ID of the victim while it is cut
/// off.
async fn serve(
    listener: TcpListener,
    port: u16,
    index: usize,
    victim: watch::Receiver<Option<u64>>,
) {
    while let Ok((socket, _)) = listener.accept().await {
        tokio::spawn(proxy_connection(socket, port, index == VICTIM, victim.clone()));
    }
}

async fn proxy_connection(
    mut from: TcpStream,
    port: u16,
    is_to_victim: bool,
    mut victim: watch::Receiver<Option<u64>>,
) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(from.read_u8().await?);
    }
    let text = String::from_utf8_lossy(&head).to_ascii_lowercase();
    let is_cut = |id: &Option<u64>| {
        id.is_some_and(|id| is_to_victim || text.contains(&format!("x-server-from: {id:x}")))
    };
    let relay = async {
        let mut to = TcpStream::connect(("127.0.0.1", port)).await?;
        to.set_nodelay(true).and(from.set_nodelay(true))?;
        to.write_all(&head).await?;
        // Raft's own messages are not delayed, which keeps the scenario short.
        let delay = if text.contains(PROBE) { DELAY } else { Duration::ZERO };
        let (requests, to_client) = from.split();
        let (responses, to_server) = to.split();
        tokio::select! {
            result = copy(requests, to_server, Duration::ZERO) => result,
            result = copy(responses, to_client, delay) => result,
        }
    };
    tokio::select! {
        biased;
        _ = victim.wait_for(is_cut) => Ok(()),
        result = relay => result,
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
) -> io::Result<()> {
    let mut buffer = vec![0; 16 << 10];
    while let count @ 1.. = from.read(&mut buffer).await? {
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        to.write_all(&buffer[..count]).await?;
    }
    Ok(())
}
