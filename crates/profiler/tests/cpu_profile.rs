//! Profiles this process. It has one sampler, so there is one test.
#![cfg(unix)]

use std::hint::black_box;
use std::io::{ErrorKind, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use platform::Usage;
use profiler::pprof::Profile;
use profiler::{Error, Profiler};

const TIME_LIMIT: Duration = Duration::from_secs(60);

#[inline(never)]
fn computes() {
    black_box((0..20_000_u64).fold(0, |sum, number| black_box(sum ^ number)));
}

/// The time of this function is spent in the allocator and the kernel, below the C library.
#[inline(never)]
fn calls_the_system(mut writer: &UnixStream, mut reader: &UnixStream) {
    for _ in 0..20 {
        let mut bytes = vec![1; 4096];
        // Unlike `write_all` and `read_exact`, these would report an interruption.
        assert_eq!(writer.write(&bytes).expect("a write"), bytes.len());
        assert_eq!(reader.read(&mut bytes).expect("a read"), bytes.len());
    }
}

#[inline(never)]
fn works(is_done: &AtomicBool) {
    let (writer, reader) = UnixStream::pair().expect("sockets");
    while !is_done.load(Ordering::Relaxed) {
        computes();
        calls_the_system(&writer, &reader);
    }
}

#[test]
fn a_profile_has_the_stacks_of_busy_threads_and_leaves_waiting_ones_alone() {
    let is_done = AtomicBool::new(false);
    let (mut waker, mut sleeper) = UnixStream::pair().expect("sockets");
    // `SA_RESTART` does not restart a read with a timeout.
    sleeper.set_read_timeout(Some(2 * TIME_LIMIT)).expect("a timeout");
    let gzip = thread::scope(|scope| {
        let waiting = scope.spawn(|| sleeper.read(&mut [0]).map_err(|error| error.kind()));
        let busy = thread::Builder::new().name("busy".to_owned());
        busy.spawn_scoped(scope, || works(&is_done)).expect("a thread");
        let enough = Usage::read().cpu_seconds + 1.0;
        let gzip = Profiler::new()
            .expect("a profiler")
            .run(TIME_LIMIT, || Usage::read().cpu_seconds > enough);
        is_done.store(true, Ordering::Relaxed);
        waker.write_all(&[0]).expect("a write");
        assert_ne!(waiting.join().expect("no panic"), Err(ErrorKind::Interrupted));
        gzip.expect("a profile")
    });

    let profile = Profile::from_gzip(&gzip).expect("a valid profile");
    let periods_in = |function: &str| -> u64 {
        let busy = profile.sample.iter().filter(|sample| {
            sample.label.iter().any(|label| profile.string_table[label.text as usize] == "busy")
        });
        let inside = busy.filter(|sample| {
            function.is_empty() || profile.function_names(sample).contains(&function)
        });
        inside.map(|sample| sample.value[0]).sum()
    };
    let all = periods_in("");
    assert!((10..=150).contains(&all), "{all} periods in a second");
    assert!(periods_in("cpu_profile::works") >= all * 9 / 10);
    assert!(periods_in("cpu_profile::computes") > 0);
    assert!(periods_in("cpu_profile::calls_the_system") > 0);
    assert!(profile.mapping.iter().all(|mapping| mapping.memory_limit < 1 << 32), "ASLR shows");
    let _next = Profiler::new().expect("the sampler is free again");
    assert!(matches!(Profiler::new(), Err(Error::InUse)));
}
