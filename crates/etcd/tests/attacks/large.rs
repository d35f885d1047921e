//! Permitted requests that are expensive: responses as large as the database, and watches by the
//! hundred thousand.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use api::etcdserverpb as pb;
use bytes::Bytes;
use testkit::etcd::{Client, Server};
use testkit::{Scratch, eventually};

use crate::attacks::{CPU_BASE, range, start_with_large_values, watch_create};
use crate::frames::{
    Attacker, DATA, END_STREAM, INITIAL_WINDOW_SIZE, call, message, window_update,
};
use crate::measure::{
    SetOnDrop, cpu_budget, idle_usage, launch, run_well_behaved_client, usage, wait_until_released,
};
use crate::processors::Processor;

/// What an attack has cost while a well-behaved client was served.
struct Cost {
    memory_bytes: u64,
    cpu: Duration,
}

/// Attacks a server while a well-behaved client sends RPCs, some of them after the attack has built
/// up. Then the attackers leave, and the server must have released everything.
fn measure_attack(server: &Server, name: &str, run: impl FnOnce(&str) -> Vec<Attacker>) -> Cost {
    let pid = server.pid();
    let address = &*server.address;
    let before = idle_usage(pid);
    let done = AtomicUsize::new(0);
    let has_ended = AtomicBool::new(false);
    let peak_mib = thread::scope(|scope| {
        let end = SetOnDrop(&has_ended);
        let well_behaved = scope.spawn(|| run_well_behaved_client(address, &done, &has_ended));
        let peak = scope.spawn(move || {
            let mut peak_mib = 0;
            eventually(&format!("the end of the honest client of {name:?}"), || {
                peak_mib = peak_mib.max(usage(pid).memory_mib);
                well_behaved.is_finished()
            });
            peak_mib
        });
        let attackers = run(address);
        let enough = done.load(Ordering::Relaxed) + 4;
        eventually(&format!("responses to the honest client of {name:?}"), || {
            done.load(Ordering::Relaxed) >= enough || peak.is_finished()
        });
        drop(end);
        let peak_mib = peak.join().expect("the honest client is served");
        for attacker in attackers {
            attacker.close();
        }
        peak_mib
    });
    wait_until_released(server, &before, name);
    let cpu = usage(server.pid()).cpu.saturating_sub(before.cpu);
    let grown_mib = peak_mib.saturating_sub(before.memory_mib);
    eprintln!("{name}: {cpu:?}, +{grown_mib} MiB, {} honest calls", done.into_inner());
    Cost { memory_bytes: grown_mib << 20, cpu }
}

/// A connection with large windows that reads nothing on its own.
fn connect_with_large_windows(address: &str) -> Attacker {
    let mut requester = Attacker::without_reading(address, &[(INITIAL_WINDOW_SIZE, 0x7fff_ffff)]);
    requester.send(&window_update(0, 0x7fff_0000));
    requester
}

/// A response that is not read must be in memory only once.
#[test]
fn responses_of_large_values() {
    const KEYS: u64 = 64;
    const REQUESTERS: u64 = 4;
    let _processor = Processor::reserve();
    let scratch = Scratch::new("rows");
    let server = start_with_large_values(&scratch, KEYS);
    let all = pb::RangeRequest { range_end: "largf".into(), ..range(b"large") };
    let cost = measure_attack(&server, "64 MiB for each of 4 who do not read", |address| {
        let requesters = (0..REQUESTERS).map(|_| {
            let mut requester = connect_with_large_windows(address);
            requester.send(&[call(1, "KV/Range"), message(1, &all, END_STREAM)].concat());
            while !matches!(requester.next_frame(), (DATA, 1, _)) {}
            requester
        });
        requesters.collect()
    });
    assert!(cost.memory_bytes <= (REQUESTERS * KEYS + 32) << 20, "{} bytes", cost.memory_bytes);
    assert!(cost.cpu <= cpu_budget(CPU_BASE), "{:?}", cost.cpu);
    let cost = measure_attack(&server, "64 MiB again and again for one", |address| {
        let mut requester = connect_with_large_windows(address);
        requester.flood(20, |iteration| {
            [call(2 * iteration + 1, "KV/Range"), message(2 * iteration + 1, &all, END_STREAM)]
                .concat()
        });
        while !matches!(requester.next_frame(), (DATA, 1, _)) {}
        vec![requester]
    });
    // A connection may have one response of any size, and in addition those that begin below the
    // limit of 32 MiB.
    assert!(cost.memory_bytes <= (2 * KEYS + 64) << 20, "{} bytes", cost.memory_bytes);
    assert!(cost.cpu <= cpu_budget(CPU_BASE), "{:?}", cost.cpu);
    server.terminate();
}

/// A hundred clients read the whole key space at the same time.
#[test]
fn responses_of_many_keys() {
    const KEYS: usize = 3000;
    const CLIENTS: usize = 100;
    /// Memory for a key-value pair in the response, and for the copy from which the response is
    /// built.
    const BYTES_PER_KEY: usize = 300;
    const CPU_PER_KEY: Duration = Duration::from_micros(8);
    let _processor = Processor::reserve();
    let scratch = Scratch::new("many-rows");
    let server = launch(&scratch).start();
    let client = server.client();
    let rows: Vec<usize> = (0..KEYS).collect();
    for rows in rows.chunks(100) {
        let put = |row: &usize| {
            let key = Bytes::from(format!("row {row:04}"));
            let put = pb::PutRequest { key, value: vec![b'x'; 100].into(), ..Default::default() };
            pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
        };
        let txn = pb::TxnRequest { success: rows.iter().map(put).collect(), ..Default::default() };
        client.call::<pb::TxnResponse>("KV/Txn", &txn).expect("a transaction");
    }
    drop(client);
    let cost = measure_attack(&server, "3000 rows for each of 100", |address| {
        thread::scope(|scope| {
            for _ in 0..CLIENTS {
                scope.spawn(|| {
                    let (_, rows) = Client::connect(address).all().expect("an answer");
                    assert!(rows.len() >= KEYS, "{} rows", rows.len());
                });
            }
        });
        Vec::new()
    });
    let responses = (CLIENTS * KEYS * BYTES_PER_KEY) as u64;
    assert!(cost.memory_bytes <= responses, "{} bytes", cost.memory_bytes);
    let rows = (CLIENTS * KEYS) as u32;
    assert!(cost.cpu <= cpu_budget(CPU_BASE + CPU_PER_KEY * rows), "{:?}", cost.cpu);
    server.terminate();
}

/// Opens streams with watches on each, and reads the responses.
fn watch(address: &str, streams: u32, watches: u32) -> Attacker {
    let mut watcher = Attacker::with_preface(address, &[(INITIAL_WINDOW_SIZE, 0x7fff_ffff)]);
    watcher.extend_timeout();
    watcher.send(&window_update(0, 0x7fff_0000));
    for stream in (0..streams).map(|iteration| 2 * iteration + 1) {
        watcher.send(&call(stream, "Watch/Watch"));
        watcher.flood(watches, |_| message(stream, &watch_create(0), 0));
    }
    watcher
}

#[test]
fn watches_by_the_hundred_thousand() {
    const CPU_PER_WATCH: Duration = Duration::from_micros(60);
    let _processor = Processor::reserve();
    let scratch = Scratch::new("watches");
    let server = launch(&scratch).start();
    for (name, streams, watches, bytes_each) in
        [("100,000 watches on a stream", 1, 100_000, 600), ("10,000 streams", 10_000, 1, 3000)]
    {
        let all = streams * watches;
        let cost = measure_attack(&server, name, |address| {
            let watcher = watch(address, streams, watches);
            eventually("all watches", || {
                server.metrics()["etcd_debugging_mvcc_watcher_total"] >= f64::from(all)
            });
            vec![watcher]
        });
        let each = cost.memory_bytes / u64::from(all);
        eprintln!("{name}: {each} bytes for each");
        assert!(each <= bytes_each, "{name}: {each} bytes for each");
        assert!(cost.cpu <= cpu_budget(CPU_BASE + CPU_PER_WATCH * all), "{name}: {:?}", cost.cpu);
        eventually("the end of all watches", || {
            server.metrics()["etcd_debugging_mvcc_watcher_total"] == 0.0
        });
    }
    server.terminate();
}
