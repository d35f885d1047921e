use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::process::Command;
use std::sync::atomic::Ordering;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Instant;

use testkit::{PATIENCE, must};

use super::queue::{Line, QUEUE_BYTES_MAX};
use super::sink::Sink;
use super::*;

pub(super) const LONG_TIMEOUTS: Timeouts = Timeouts { stall: PATIENCE, total: None };

pub(super) fn flush_with(timeouts: Timeouts) {
    with_log(|log| log.writers.flush(timeouts)).expect("a log");
}

fn log_to(outputs: Vec<Output>, journal: Option<Journal>) -> Log {
    let options = LogOptions { outputs, ..LogOptions::default() };
    Log::new(&options, Writers::start(&options, journal).expect("open outputs"))
}

/// A path that is removed at the end of the test.
struct TempPath(PathBuf);

impl TempPath {
    fn new(name: &str) -> Self {
        Self(std::env::temp_dir().join(format!("log-{name}-{}", std::process::id())))
    }

    fn fifo(name: &str) -> Self {
        let path = Self::new(name);
        must(testkit::process::succeed(Command::new("mkfifo").arg(&path.0), PATIENCE));
        path
    }

    /// Opens a FIFO without waiting for its other end.
    fn open(&self) -> BufReader<File> {
        BufReader::new(File::options().read(true).write(true).open(&self.0).expect("a FIFO"))
    }

    /// The lines that arrive in a FIFO. They have no end.
    fn lines(&self) -> impl Iterator<Item = String> + use<> {
        let mut lines = self.open().lines();
        let (sender, receiver) = channel();
        thread::spawn(move || lines.try_for_each(|line| sender.send(line.expect("text"))));
        std::iter::repeat_with(move || receiver.recv_timeout(PATIENCE).expect("a line in the FIFO"))
    }
}

impl Drop for TempPath {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

fn line(level: &'static str, text: &str) -> Line {
    Line { text: format!("{text}\n").into(), level, caller: String::new() }
}

#[test]
fn new_log_files_are_private() {
    let [plain, rotated] = ["private", "private-rotated"].map(TempPath::new);
    let mut sinks = [
        Output::File(plain.0.clone()),
        Output::RotatedFile(rotated.0.clone(), Rotation::default()),
    ]
    .map(|output| Sink::open(&output).expect("an output"));
    for (sink, path) in sinks.iter_mut().zip([&plain, &rotated]) {
        assert_eq!(sink.write(&[line("info", "a key").into()]), 1);
        assert_eq!(fs::metadata(&path.0).expect("a file").mode() & 0o077, 0);
    }
}

#[test]
fn stuck_outputs_hold_up_neither_the_caller_nor_another_output_nor_a_flush() {
    let [unread, rotated, read] = ["unread", "unread-rotated", "read"].map(TempPath::fifo);
    let _idle_readers = [unread.open(), rotated.open()];
    let mut lines = read.lines();
    let socket = TempPath::new("stuck-journal");
    let journald = UnixDatagram::bind(&socket.0).expect("a socket");
    let outputs = vec![
        Output::File(unread.0.clone()),
        Output::RotatedFile(rotated.0.clone(), Rotation::default()),
        Output::File(read.0.clone()),
    ];
    let log = log_to(outputs, Some(Journal::open(&socket.0, "etcd").expect("a journal")));
    // Once the socket is closed, the journal's lines would flood the test's standard error.
    std::mem::forget(journald);
    for number in 0..2 * QUEUE_BYTES_MAX / 16_000 {
        let text = format!("{number}{}", " ".repeat(16_000));
        log.writers.push(line("info", &text));
        assert_eq!(lines.next(), Some(text));
    }
    assert!(log.writers.dropped.load(Ordering::Relaxed) > 0);
    log.writers.flush(Timeouts { stall: Duration::from_millis(1), ..LONG_TIMEOUTS });
}

#[test]
fn a_late_reader_gets_a_whole_queue_in_order_and_the_fatal_line_and_the_rest_is_counted() {
    const LINE_BYTES: usize = 1024;
    const QUEUED_LINES: usize = QUEUE_BYTES_MAX / LINE_BYTES;
    let text = |number: usize| format!("{number:08}{}", " ".repeat(LINE_BYTES - 9));
    // Without a reader, even opening the output blocks.
    let fifo = TempPath::fifo("late");
    let log = log_to(vec![Output::File(fifo.0.clone())], None);
    (0..QUEUED_LINES + 7).for_each(|number| log.writers.push(line("info", &text(number))));
    log.writers.push(line("fatal", "why"));
    log.writers.flush(Timeouts { total: Some(Duration::ZERO), ..LONG_TIMEOUTS });
    let started_at = Instant::now();
    log.writers.flush(LONG_TIMEOUTS);
    assert!(started_at.elapsed() < PATIENCE, "it has waited for an output that is known to stall");

    let lines = fifo.lines().take(QUEUED_LINES + 1);
    assert!(lines.eq((0..QUEUED_LINES).map(text).chain(["why".to_owned()])));
    assert_eq!(log.writers.dropped.load(Ordering::Relaxed), 7);
}

#[test]
fn after_a_flush_all_outputs_have_a_burst_of_several_threads_in_the_same_order() {
    let paths = ["burst-a", "burst-b"].map(TempPath::new);
    let log = log_to(paths.iter().map(|path| Output::File(path.0.clone())).collect(), None);
    let writers = &log.writers;
    thread::scope(|scope| {
        for name in ["a", "b", "c"] {
            scope.spawn(move || (0..10_000).for_each(|_| writers.push(line("debug", name))));
        }
    });
    writers.flush(LONG_TIMEOUTS);
    let [first, second] = paths.map(|path| fs::read_to_string(&path.0).expect("a file"));
    assert!(first.lines().count() == 30_000 && first == second);
}

#[test]
fn a_non_blocking_output_loses_nothing() {
    let (mut reader, writer) = UnixStream::pair().expect("sockets");
    reader.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    writer.set_nonblocking(true).expect("non-blocking");
    let lines = vec![Line::plain(&"x".repeat(1023)); 4096];
    let writing = thread::spawn(move || Sink::stream(writer).write(&lines));
    assert_eq!(reader.read_to_end(&mut Vec::new()).expect("text"), 4 << 20);
    assert_eq!(writing.join().expect("no panic"), 4096);
}

#[test]
fn a_wrong_path_is_an_error() {
    let outputs = vec![Output::File(TempPath::new("absent").0.join("log"))];
    let started = Writers::start(&LogOptions { outputs, ..LogOptions::default() }, None);
    assert_eq!(started.err().map(|err| err.kind()), Some(io::ErrorKind::NotFound));
}

#[test]
fn levels_may_be_written_in_capitals() {
    for (text, expected) in [
        ("WARN", Some(Level::WARN)),
        ("warning", Some(Level::WARN)),
        ("", Some(Level::INFO)),
        ("Fatal", Some(Level::ERROR)),
        ("chatty", None),
    ] {
        assert_eq!(parse_level(text), expected, "{text}");
    }
}

#[test]
fn a_list_is_an_array_and_what_looks_like_one_is_a_string() {
    let path = std::env::temp_dir().join(format!("log-list-{}", std::process::id()));
    let log = log_to(vec![Output::File(path.clone())], None);
    tracing::subscriber::with_default(log, || {
        tracing::info!(
            list = ?List::new(["a\"b", "c"]),
            text = "[\"d\"]",
            looks_alike = ?format_args!("[1]"),
            none = ?List::new([0_u8; 0]),
            "m"
        );
        flush_with(LONG_TIMEOUTS);
    });
    let line = fs::read_to_string(&path).expect("the line");
    fs::remove_file(&path).expect("removed");
    let (_, fields) = line.split_once("\"msg\":").expect("a message");
    let expected = r#""m","list":["a\"b","c"],"text":"[\"d\"]","looks_alike":"[1]","none":[]}"#;
    assert_eq!(fields.trim_end(), expected);
}
