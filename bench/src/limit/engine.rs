//! The HTTP/2 engine alone: a server on one thread that gives each request the same answer, as long as that of a range.

use std::io;
use std::time::Duration;

use api::etcdserverpb::{RangeResponse, ResponseHeader};
use api::mvccpb::KeyValue;
use bytes::{Buf as _, Bytes};
use harness::tools::Tools;
use http2::{Config, Event, Field, Server};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::{Load, benchmark, read_report};

/// The CPU time of the engine for each request of a load, in microseconds.
pub(super) fn cpu_us(tools: &Tools, load: &Load, quick: bool) -> Result<f64, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|e| e.to_string())?;
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).map_err(|e| e.to_string())?;
    let endpoint = listener.local_addr().map_err(|e| e.to_string())?.to_string();
    runtime.spawn(async move {
        let answer = answer();
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, answer.clone()));
        }
    });
    let size = load.size(quick);
    let before = thread_cpu();
    let (done, report) = tokio::sync::oneshot::channel();
    let report = std::thread::scope(|scope| {
        scope.spawn(|| done.send(benchmark(tools, &endpoint, &load.args(size))));
        runtime.block_on(report).map_err(|e| e.to_string())?
    });
    let spent = thread_cpu() - before;
    read_report(&report?)?;
    Ok(spent.as_secs_f64() * 1e6 / size as f64)
}

fn thread_cpu() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// A response with one key, in its gRPC frame.
fn answer() -> Bytes {
    let row = KeyValue { key: "bench".into(), value: vec![b'v'; 256].into(), ..Default::default() };
    let header =
        ResponseHeader { cluster_id: u64::MAX, member_id: u64::MAX, revision: 2, raft_term: 2 };
    let response = RangeResponse { header: Some(header), kvs: vec![row], more: false, count: 1 };
    let mut frame = Vec::new();
    api::frame::encode_message(&mut frame, &response).expect("a short message");
    frame.into()
}

async fn serve(mut socket: TcpStream, answer: Bytes) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let mut engine = Server::new(&Config::default());
    let mut buffer = vec![0; 16 << 10];
    let begun = Instant::now();
    loop {
        let len = socket.read(&mut buffer).await?;
        if len == 0 {
            return Ok(());
        }
        let mut input = &buffer[..len];
        let now_ms = begun.elapsed().as_millis() as u64;
        while let Some(event) = engine.receive(now_ms, &mut input).map_err(io::Error::other)? {
            if let Event::Data { stream, end: true, .. } = event {
                let content_type = Field::indexed("content-type", b"application/grpc");
                engine.send_headers(stream, 200, &[content_type], false);
                engine.send_data(stream, &answer, false);
                engine.send_trailers(stream, &[Field::indexed("grpc-status", b"0")]);
            }
        }
        if engine.output().has_remaining() {
            socket.write_all_buf(engine.output()).await?;
        }
    }
}
