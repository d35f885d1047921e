//! Flips a bit in each page of a small database. The commands that our `verify` prints must keep at
//! least as many rows as the best repair with bbolt's own tool.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use harness::process;
use harness::server::{Member, Server};
use platform::OsDisk;

use super::{Setup, TIMEOUT, finish};

const PAGE_BYTES: usize = 4096;
/// A bit is chosen among this many of a page, in turn: those of its header, those of its first
/// rows, and all.
const SPANS: [usize; 3] = [8 * 16, 8 * 80, 8 * PAGE_BYTES];

/// bbolt's repairs of the file `db`, in which `$PAGE` is corrupted. Each leaves its result in
/// `out`.
const BBOLT_REPAIRS: [&str; 3] = [
    r#""$TOOL" compact db -o out"#,
    r#""$TOOL" surgery revert-meta-page db --output step && "$TOOL" compact step -o out"#,
    r#""$TOOL" surgery clear-page db --pageId "$PAGE" --output step && "$TOOL" compact step -o out"#,
];
const OURS: &str = r#"
etcdutl() { "$TOOL" "$@"; }
if etcdutl verify db 2>advice; then mv db out; else eval "$(grep '^  ' advice)" && mv db.salvaged out || mv db.reshaped out; fi"#;

/// The keys and values in the bucket `key`.
type Rows = BTreeSet<(Vec<u8>, Vec<u8>)>;

pub(super) fn compare(setup: &Setup<'_>, our_tool: &Path, server: &Path) -> Result<(), String> {
    let work = setup.work.join("flipped");
    let intact = write_database(setup, server, &work)?;
    fs::write(work.join("intact"), &intact).map_err(|e| e.to_string())?;
    let rows = read_rows(&work.join("intact")).ok_or("the intact database cannot be read")?;
    let mut random = fastrand::Rng::with_seed(1);
    for (page, span) in
        (0..intact.len() / PAGE_BYTES).flat_map(|page| SPANS.map(|bits| (page, bits)))
    {
        let bit = random.usize(..span);
        let mut bytes = intact.clone();
        bytes[page * PAGE_BYTES + bit / 8] ^= 1 << (bit % 8);
        let surviving_rows = |tool: &Path, script: &str| {
            let dir = work.join("trial");
            let _ = fs::remove_dir_all(&dir);
            fs::create_dir(&dir).and_then(|()| fs::write(dir.join("db"), &bytes)).ok()?;
            let mut shell = Command::new("sh");
            shell.current_dir(&dir).env("TOOL", tool).env("PAGE", page.to_string());
            // bbolt's tool can take all memory for a row whose length is corrupted.
            shell.arg("-c").arg(format!("ulimit -d 2000000\n{script}"));
            process::run(&mut shell, b"", TIMEOUT).ok().filter(|output| output.code == 0)?;
            Some(read_rows(&dir.join("out"))?.intersection(&rows).count())
        };
        let reference = BBOLT_REPAIRS
            .iter()
            .filter_map(|script| surviving_rows(&setup.tools.bin("bbolt"), script))
            .max();
        let quorate = surviving_rows(our_tool, OURS);
        if quorate.is_none() || quorate < reference {
            return Err(format!(
                "bit {bit} of page {page}: ours keep {quorate:?} rows, bbolt's {reference:?}"
            ));
        }
    }
    Ok(())
}

/// Returns the pages of a database with small and long rows, and with free pages from a compaction.
fn write_database(setup: &Setup<'_>, server: &Path, work: &Path) -> Result<Vec<u8>, String> {
    let _ = fs::remove_dir_all(work);
    let server = Server::start(server, &Member::new(work.join("data")), &[])?;
    let run = |args: &[&str]| finish(setup.tools.etcdctl(&server.endpoint()).args(args));
    for number in 0..90 {
        let value = "v".repeat(if number % 30 == 20 { 6000 } else { 400 });
        run(&["put", &format!("key{}", number % 70), &value])?;
        if number == 80 {
            run(&["compaction", "80", "--physical"])?;
        }
    }
    server.stop()?;
    let file = bolt::raw::RawFile::open(&OsDisk, &work.join("data/member/snap/db"));
    let file = file.map_err(|e| e.to_string())?;
    Ok(file.bytes()[..file.page_count() as usize * PAGE_BYTES].to_vec())
}

fn read_rows(path: &Path) -> Option<Rows> {
    let file = bolt::open_read_only(&OsDisk, path).ok()?;
    let mut rows = Rows::new();
    if let Some(mut cursor) = file.cursor(b"key").ok()? {
        while let Some(row) = cursor.next().ok()? {
            rows.insert((row.key.to_vec(), row.value.to_vec()));
        }
    }
    Some(rows)
}
