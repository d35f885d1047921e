//! Reads a configuration, and checks the memory and the time that this takes.
//!
//! Short inputs reveal no quadratic cost, so an input is a template whose middle is repeated.

use std::sync::OnceLock;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::CountingAllocator;

/// The most memory that a reader may hold at once.
const PEAK_BYTES_MAX: isize = 64 << 20;
/// The most memory that the readers may allocate in total, which bounds all copying.
const ALLOCATED_BYTES_MAX: usize = 512 << 20;
/// A loop that allocates nothing shows only in the CPU time per byte that is read or allocated.
/// That may be this many times as high as for a plain list, on the same machine.
const SLOWDOWN_MAX: f64 = 10.0;
/// Shorter times are too imprecise to compare.
const MEASURABLE_TIME: Duration = Duration::from_millis(200);

/// Templates that are expensive for a naive reader. See [`expand`] for their syntax.
pub const TEMPLATES: [&str; 26] = [
    "|k№: 1\n|",
    "x: [|:,|]",
    "x: &0 []\n|x: &№ [*←]\n|",
    "x: &0 [a]\n|x: &№ [*←, *←]\n|",
    "x: &0 {}\n|x: &№ {<<: *←, k№: 1}\n|",
    "|<<: {k№: 1}\n|",
    "a: &a …\nhost-whitelist: [|*a,|]",
    "a: &a a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a\nhost-whitelist: [|*a,|]",
    "log-outputs: [|№,|]",
    "name: …\ninitial-advertise-peer-urls: [|http://a№:1,|]",
    "listen-client-urls: [|http://a№:1,|]",
    "prefix-quotas: [|/№/ keys=1,|]",
    "ClientTLSInfo: {CipherSuites: [|47,1,|]}",
    "peer-crl-file: …\n|↕peertlsinfo: {crlfile: a, CRLFile: a}\n|",
    "|↕auto-compaction-mode: a\n↕peertlsinfo: {↕servername: a}\n|",
    "access-log: a\naccess-log-rotation-config-json: '[|{\"\":{\"\":{\"\":{\"\":{\"\":0}}}}},|0]'",
    "export A=…\n|A№=$A\n|",
    "export A=a\n|A=${A}a\n|",
    "[Service]\nExecStart=/etcd |%n|",
    "[Service]\nEnvironment=A=…\nExecStart=/etcd |$A |",
    "[Service]\nExecStart=/etcd |a |",
    "|-\n|",
    "a: &a …\nspec: {containers: [{name: etcd, args: [|*a,|]}]}",
    "spec: {containers: [{name: etcd, env: [{name: A, value: …}], args: [|$(A),|]}]}",
    "spec: {containers: [{name: etcd, env: [|{name: A№, valueFrom: {}, }, {name: B, value: $(C)},|]}]}",
    "metadata: {name: …}\nspec: {containers: [{name: etcd, env: [|{name: A№, valueFrom: {fieldRef: {fieldPath: metadata.name}}},|]}]}",
];

/// The functions under test, with the program's global allocator.
#[derive(Debug)]
pub struct Target {
    /// Counts what `read` allocates.
    pub allocator: &'static CountingAllocator,
    /// Reads a configuration. Its result is ignored.
    pub read: fn(&[u8]) -> usize,
}

impl Target {
    /// The first bytes select a size, a template and a place in it. The others are inserted there.
    pub fn run(&self, data: &[u8]) {
        self.check(data);
        let [size, template, place, inserted @ ..] = data else { return };
        let template = TEMPLATES.get(usize::from(template % 32)).unwrap_or(&"||");
        let (start, end) = template.split_at_checked(usize::from(*place)).unwrap_or((template, ""));
        let template = format!("{start}{}{end}", String::from_utf8_lossy(inserted));
        // Large inputs are slow, so they are rare.
        let bytes = 256 << (size.leading_ones() * 3 / 2);
        self.check(expand(&template, bytes).as_bytes());
    }

    /// Reads `input`, and panics if that is too expensive.
    pub fn check(&self, input: &[u8]) {
        static PLAIN_LIST: OnceLock<f64> = OnceLock::new();
        let usual =
            *PLAIN_LIST.get_or_init(|| self.measure(expand("x:\n|- a\n|", 64 << 10).as_bytes()).1);
        let (time, seconds_per_byte) = self.measure(input);
        let slowdown = seconds_per_byte / usual;
        assert!(
            time < MEASURABLE_TIME || slowdown <= SLOWDOWN_MAX,
            "{time:?} is {slowdown:.0} times the usual time per byte: {}",
            excerpt(input)
        );
    }

    /// Checks the memory. Returns the CPU time, in total and per byte that is read or allocated.
    fn measure(&self, input: &[u8]) -> (Duration, f64) {
        let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("a time");
        let start = now();
        let allocated = self.allocator.measure(|| {
            (self.read)(input);
        });
        let time = now() - start;
        assert!(
            allocated.peak_bytes <= PEAK_BYTES_MAX && allocated.bytes <= ALLOCATED_BYTES_MAX,
            "{allocated:?}: {}",
            excerpt(input)
        );
        (time, time.as_secs_f64() / (1 + input.len() + allocated.bytes) as f64)
    }
}

/// Expands `start|middle|end` to about `bytes` bytes, by repeating the middle.
///
/// In the middle, `№` is the number of the repetition and `←` that of the one before. After `↕`,
/// the letter case differs in each repetition. The first `…` of the start is a long word.
#[must_use]
pub fn expand(template: &str, bytes: usize) -> String {
    let (start, rest) = template.split_once('|').unwrap_or((template, ""));
    let (middle, end) = rest.split_once('|').unwrap_or((rest, ""));
    let mut text = start.replacen('…', &"x".repeat(bytes / 4), 1);
    for number in 1..=bytes {
        if text.len() >= bytes {
            break;
        }
        let mut uppercase_bits = 0;
        for c in middle.chars() {
            match c {
                '№' => text += &number.to_string(),
                '←' => text += &(number - 1).to_string(),
                '↕' => uppercase_bits = number,
                c if c.is_ascii_lowercase() => {
                    text.push(if uppercase_bits & 1 == 1 { c.to_ascii_uppercase() } else { c });
                    uppercase_bits >>= 1;
                }
                c => text.push(c),
            }
        }
    }
    text + end
}

/// The end of an input, which shows its template.
fn excerpt(input: &[u8]) -> String {
    input[input.len().saturating_sub(80)..].escape_ascii().to_string()
}
