//! A member on hosts whose system calls fail in harmless ways, and with an unusual environment.

use testkit::Scratch;
use testkit::etcd::Launch;

use crate::disk::has_strace;
use crate::support::defragment;

/// Starts a member twice under a wrapper, and uses its files and its endpoints.
fn serves_under(name: &str, wrapper: &[&str]) {
    let scratch = Scratch::new(name);
    let log = format!("--log-outputs=stderr,{}", scratch.join("logs/etcd.log").display());
    let flags =
        ["--snapshot-count=2", "--peer-auto-tls", "--self-heal", "--enable-log-rotation", &log];
    let launch = Launch::new(&scratch.data()).flags(&flags).under(wrapper);
    for key in [b"a", b"b"] {
        let server = launch.start();
        let client = server.client();
        for _ in 0..3 {
            client.put(key, b"value").expect("a write");
        }
        defragment(&client).expect("defragmented");
        assert!(client.get(b"a").expect("a read").is_some());
        assert!(server.page("/metrics").contains("process_max_fds"));
        assert!(server.page("/debug/vars").contains("cmdline"));
        drop(client);
        server.terminate();
    }
}

fn serves_despite(name: &str, calls: &str, fault: &str) {
    if !has_strace() {
        return;
    }
    let injection = format!("--inject={calls}:{fault}");
    serves_under(name, &["strace", "-D", "-f", "-qq", "-o", "/dev/null", &injection]);
}

#[test]
fn interrupted_calls_are_retried() {
    let calls =
        "/^(statx|getdents64|(mkdir|rename|unlink)(at2?)?|f(data)?sync|ftruncate|flock|pwrite64)$";
    serves_despite("interrupted", calls, "error=EINTR:when=1+2");
}

#[test]
fn the_host_need_not_answer_queries() {
    let calls = "/^(prctl|prlimit64|uname|f?statfs|statx|readlink(at)?|sched_getaffinity)$";
    serves_despite("no-answers", calls, "error=EPERM");
}

#[test]
fn variables_of_other_programs_need_not_be_utf_8() {
    serves_under("not-utf-8", &["bash", "-c", r#"exec env $'TZ=\xff' $'\xff=1' "$@""#, "bash"]);
}
