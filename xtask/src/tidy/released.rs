//! The programs that were written for a release never change, because those of its users do not
//! either.

use super::{Finding, Text};

/// The directory of the programs.
pub(super) const FROZEN_DIR: &str = "tests/released/frozen/";
/// The file that lists them, as `CHECKSUM PATH`.
const LIST: &str = "xtask/src/tidy/released.txt";

/// Reports programs that were changed, removed or not listed.
pub(super) fn check(texts: &[Text], findings: &mut Vec<Finding>) {
    let list = texts.iter().find(|text| text.path == LIST).map_or("", |text| &text.content);
    let mut programs: Vec<&Text> =
        texts.iter().filter(|text| text.path.starts_with(FROZEN_DIR)).collect();
    for (number, line) in (1..).zip(list.lines()).filter(|(_, line)| !line.starts_with('#')) {
        let (listed, path) = line.split_once(' ').unwrap_or_default();
        let Some(at) = programs.iter().position(|program| program.path == path) else {
            let message = format!("the frozen program {path} is missing: restore it");
            findings.push(Finding::new(LIST, number, message));
            continue;
        };
        if checksum(&programs.remove(at).content) != listed {
            let message =
                "a frozen program was edited: restore it, and make the crates fit it again";
            findings.push(Finding::new(path, 1, message.to_owned()));
        }
    }
    for Text { path, content } in programs {
        let message = format!("a new program: add `{} {path}` to {LIST}", checksum(content));
        findings.push(Finding::new(path, 1, message));
    }
}

/// FNV-1a of a text without its blanks and commas, so that another version of rustfmt may lay it
/// out anew.
fn checksum(text: &str) -> String {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in text.bytes().filter(|byte| !byte.is_ascii_whitespace() && *byte != b',') {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    format!("{hash:016x}")
}

#[cfg(test)]
mod tests {
    use super::{FROZEN_DIR, LIST, Text, check, checksum};

    fn complaints(programs: &[(&str, &str)]) -> String {
        let list = format!("# A comment.\n{} {FROZEN_DIR}a.rs\n", checksum("f(1, 2);"));
        let mut texts = vec![Text { path: LIST.to_owned(), content: list }];
        for (name, content) in programs {
            texts
                .push(Text { path: format!("{FROZEN_DIR}{name}"), content: (*content).to_owned() });
        }
        let mut findings = Vec::new();
        check(&texts, &mut findings);
        findings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_frozen_program_stays_as_it_is() {
        assert_eq!(complaints(&[("a.rs", "f(1, 2);")]), "");
        assert_eq!(complaints(&[("a.rs", "f(\n    1,\n    2,\n);")]), "");
        assert!(complaints(&[("a.rs", "f(1, 2, 3);")]).contains("was edited"));
        assert!(complaints(&[]).contains("a.rs is missing"));
        assert!(complaints(&[("a.rs", "f(1, 2);"), ("b.rs", "")]).contains("b.rs:1: a new"));
    }
}
