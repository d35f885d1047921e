//! Tests the table as a whole, and writes `docs/reference/configuration.md` from it.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::{env, fs};

use settings::former::{self, Successor};
use settings::{Declaration, Kind, Sources};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");

const INTRODUCTION: &str = "\
# Configuration: flags, environment variables and the config file

<!-- `UPDATE=1 cargo test -p settings` writes this page from crates/settings/src/table.rs. -->

A setting can be given in three ways:

- As a flag: `--data-dir=one`. If a flag is repeated, the last value wins. Feature gates accumulate.
- As an environment variable: `ETCD_DATA_DIR=one`, which is `ETCD_` and the flag's name in upper
  case. Startup fails if the flag is set, too.
- As a key of `--config-file`: `data-dir: one`. The file is YAML or JSON, and replaces all flags and
  environment variables except
  [`max-cluster-version`](../tasks/migration.md#pin-the-cluster-version). A key like `a.b` stands
  for `a: {b: ...}`.

Durations are written like `100ms` or `1h30m`. Lists are comma-separated. A setting whose name ends
in `-bytes` takes a unit, such as `8GiB`, in the file and in `etcdctl settings set`, but not as a
flag or variable. An unknown flag is a fatal error. An unknown variable or key causes a warning,
unless it stands for [a setting that must not be ignored](security.md#settings-that-stop-a-start).
A negative duration or limit is an error, except for `quota-backend-bytes`.

Each entry has the name, then `=` and the default if there is one, and the type and exceptions in
parentheses. Settings marked *changeable* can [be changed at runtime](settings.md), and all others
need a restart. etcd refuses to start with a flag marked *not in etcd*.
";

const FORMER_NAMES: &str = "
## Names of etcd 3.5 and 3.6

These names work as flags, variables and keys, although etcd 3.7 lacks them. If a former and a
present name are both given, their values must agree.

";

#[test]
fn no_two_settings_have_the_same_name_or_key() {
    let mut names = BTreeSet::new();
    let mut keys = BTreeSet::new();
    for setting in settings::all().chain(former::ALL.iter().map(|former| &former.declaration)) {
        assert!(names.insert(setting.name), "{}", setting.name);
        assert!(setting.file_key().is_none_or(|key| keys.insert(key)), "{}", setting.name);
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the page is a file")]
fn the_reference_page_is_current() {
    let page = reference_page();
    if env::var_os("UPDATE").is_some() {
        fs::write(PAGE, &page).expect("the page is written");
    }
    // The formatter of Markdown decides where the lines break, and escapes what then begins one.
    let words = |text: &str| -> Vec<String> {
        text.split_whitespace().map(|word| word.replace('\\', "")).collect()
    };
    let is_current = |written: String| words(&written) == words(&page);
    assert!(
        fs::read_to_string(PAGE).is_ok_and(is_current),
        "docs/reference/configuration.md differs from the table; \
         run `UPDATE=1 cargo test -p settings && .ci/markdown`"
    );
}

fn reference_page() -> String {
    let listed = || settings::all().filter(|setting| !setting.is_ignored());
    let mut page = INTRODUCTION.to_owned();
    let mut seen = BTreeSet::new();
    for heading in listed().map(|setting| setting.heading).filter(|heading| seen.insert(*heading)) {
        let _ = writeln!(page, "\n## {heading}\n");
        page.extend(listed().filter(|setting| setting.heading == heading).map(entry));
    }
    let ignored = settings::all().filter(|setting| setting.is_ignored());
    let ignored: Vec<String> = ignored.map(|setting| code(setting.name)).collect();
    page += FORMER_NAMES;
    page.extend(former::ALL.iter().map(former_entry));
    page += "\n## Flags of old releases\n\nAs in etcd, these are accepted and ignored: ";
    page + &ignored.join(", ") + ".\n"
}

fn entry(setting: &Declaration) -> String {
    let name = match setting.default {
        "" => code(setting.name),
        default => code(&format!("{}={default}", setting.name)),
    };
    let description = setting.description().replace('*', "\\*");
    format!("- {name} ({}): {description}\n", notes(setting))
}

fn former_entry(former: &former::Former) -> String {
    let Declaration { name, default, sources, .. } = former.declaration;
    let meaning = match former.successor {
        Successor::Setting(setting) => code(setting.name),
        Successor::Gate(gate) => format!("the feature gate {}", code(gate)),
        Successor::Gone { cause, is_template_default } => {
            let off = if default.is_empty() { "empty".to_owned() } else { code(default) };
            let exception =
                if is_template_default { " (a variable or key only causes a warning)" } else { "" };
            format!("must be {off}{exception}, because {cause}")
        }
        Successor::Unused { .. } => "accepted, and without effect".to_owned(),
    };
    let note = if sources == Sources::FileOnly { " (no flag or variable)" } else { "" };
    format!("- {}{note}: {meaning}\n", code(name))
}

fn type_name(kind: Kind) -> String {
    let name = match kind {
        Kind::Text => "text",
        Kind::Bool => "boolean",
        Kind::Int => "signed number",
        Kind::Uint | Kind::Uint32 => "number",
        Kind::Duration => "duration",
        Kind::List | Kind::Names => "list",
        Kind::Urls => "list of URLs",
        Kind::Choice(choices) => {
            return choices.iter().map(|choice| code(choice)).collect::<Vec<_>>().join(" or ");
        }
    };
    name.to_owned()
}

fn notes(setting: &Declaration) -> String {
    let labels = [
        (setting.is_changeable(), "changeable"),
        (!setting.is_in_etcd, "not in etcd"),
        (setting.deprecation.is_some(), "deprecated"),
        (setting.sources == Sources::FileOnly, "no flag or variable"),
        (setting.sources == Sources::NotInFile, "not in the file"),
    ];
    let labels = labels.into_iter().filter(|(applies, _)| *applies);
    let mut notes = vec![type_name(setting.kind)];
    notes.extend(labels.map(|(_, label)| label.to_owned()));
    if let Some(key) = setting.file_key().filter(|key| key != setting.name) {
        notes.push(format!("key {}", code(&key)));
    }
    notes.join("; ")
}

fn code(text: &str) -> String {
    format!("`{text}`")
}
