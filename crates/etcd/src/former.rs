//! Replaces the settings of etcd 3.5 and 3.6 by their successors in [`settings::former`].

use server::Config;
use settings::former::{self, Successor};
use settings::{Declaration, Given, Kind, Source, Values, table};

use crate::diagnostic::Diagnostic;

/// Leaves only present settings in `values`. Returns an error for each former one that asks for
/// something that is gone, and cannot be ignored. A present name overrides a former one.
pub(crate) fn resolve(values: &mut Values, diagnostics: &mut Vec<Diagnostic>) -> Vec<String> {
    let is_former = |given: &Given| former::find(given.setting.name).is_some();
    let (old, present) = std::mem::take(&mut values.0).into_iter().partition(is_former);
    let old = Values(old);
    values.0 = present;
    let mut errors = Vec::new();
    for former in &former::ALL {
        let Some(given) = last(&old, &former.declaration) else { continue };
        diagnostics.push(match former.successor {
            Successor::Setting(setting) => set_setting(values, given, setting),
            Successor::Gate(gate) => set_gate(values, given, gate),
            Successor::Gone { cause, finds_cluster } if old.is_changed(given.setting) => {
                if given.source == Source::CommandLine || (finds_cluster && starts_alone(values)) {
                    errors.push(format!("{} cannot be honoured; remove it: {cause}", name(given)));
                    continue;
                }
                Diagnostic::Warning(format!("{} has no effect: {cause}", name(given)))
            }
            Successor::Gone { .. } | Successor::Unused { .. } => continue,
        });
    }
    errors
}

/// Whether the member would found a cluster of its own, and serve its empty keyspace.
fn starts_alone(values: &Values) -> bool {
    let ways: [&Declaration; 3] =
        [&table::INITIAL_CLUSTER, &table::DISCOVERY_ENDPOINTS, &table::DISCOVERY_SRV];
    !ways.iter().any(|way| values.is_changed(way)) && Config::from_values(values).is_first_start()
}

fn last<'a>(values: &'a Values, setting: &Declaration) -> Option<&'a Given> {
    values.0.iter().rfind(|given| given.setting.is(setting))
}

/// The name as the user wrote it. The value is left out, because a discovery URL is a secret.
fn name(given: &Given) -> String {
    match &given.source {
        Source::CommandLine => format!("--{}", given.setting.name),
        Source::Variable => given.setting.variable(),
        Source::File { key, line } => format!("{key} (line {line})"),
    }
}

fn set_setting(values: &mut Values, old: &Given, setting: &'static Declaration) -> Diagnostic {
    match last(values, setting) {
        Some(present) if is_same(setting.kind, &old.text, &present.text) => {}
        Some(present) => return contradiction(old, present),
        None => values.0.push(Given { setting, ..old.clone() }),
    }
    Diagnostic::Info(format!("{} is the former name of {}", name(old), setting.name))
}

fn set_gate(values: &mut Values, old: &Given, gate: &str) -> Diagnostic {
    let setting: &'static Declaration = &table::FEATURE_GATES;
    // The last mention of a gate counts, and takes precedence over `AllAlpha` and `AllBeta`.
    let mut lists = values.0.iter().rev().filter(|given| given.setting.is(setting));
    let mention = lists.find_map(|given| {
        let mut pairs = given.text.rsplit(',').filter_map(|pair| pair.split_once('='));
        let (_, text) = pairs.find(|(name, _)| name.trim() == gate)?;
        Some((given, text.trim()))
    });
    match mention {
        Some((_, text)) if is_same(Kind::Bool, &old.text, text) => {}
        Some((present, _)) => return contradiction(old, present),
        None => {
            let text = format!("{gate}={}", old.text);
            values.0.push(Given { setting, text, source: old.source.clone() });
        }
    }
    Diagnostic::Info(format!("{} is the former name of the feature gate {gate}", name(old)))
}

fn contradiction(old: &Given, present: &Given) -> Diagnostic {
    let text = format!("{old} has no effect, because it contradicts {present}, its present name");
    Diagnostic::Warning(crate::file::shorten(&text))
}

/// Whether two valid strings stand for the same value, as `60s` and `1m` do.
fn is_same(kind: Kind, one: &str, other: &str) -> bool {
    let number = |text| cobra::goflag::number::<i128>(text).ok();
    match kind {
        Kind::Bool => gotext::parse_bool(one).ok() == gotext::parse_bool(other).ok(),
        Kind::Duration => gotext::parse_duration(one).ok() == gotext::parse_duration(other).ok(),
        Kind::Int | Kind::Uint | Kind::Uint32 => number(one) == number(other),
        _ => one == other,
    }
}

#[cfg(test)]
mod tests;
