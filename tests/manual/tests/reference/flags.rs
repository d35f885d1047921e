//! The page of the server's flags, from the table of settings.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use settings::former::{self, Successor};
use settings::{Declaration, Kind, Sources};

use crate::{check_page, code};

const INTRODUCTION: &str = "\
`etcd --help` prints these flags. Each is also
[an environment variable and a key of the configuration file](../operate/upgrade.md#flags-variables-and-the-configuration-file).
The flags of the proxy and of the tools are listed with their [commands](commands.md).

Each entry has the name, then `=` and the default if there is one, and the type and exceptions in
parentheses. Settings marked *changeable* can
[be changed at runtime](../operate/upgrade.md#change-settings-without-a-restart), and all others
need a restart. etcd refuses to start with a flag marked *not in etcd*.
";

const FORMER_NAMES: &str = "
## Names of etcd 3.5 and 3.6

These names work as flags, variables and keys, although etcd 3.7 lacks them. If a former and a
present name are both given, the present one counts.

";

#[test]
fn the_page_is_current() {
    check_page("flags.md", "Flags of the server", &body());
}

fn body() -> String {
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
        Successor::Gone { cause, finds_cluster } => {
            let off = if default.is_empty() { "empty".to_owned() } else { code(default) };
            let exception = match finds_cluster {
                true => " (a variable or key stops only a member that would found its own cluster)",
                false => " (a variable or key only causes a warning)",
            };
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
