//! The log settings.

use std::collections::HashSet;
use std::mem::discriminant;
use std::path::PathBuf;

use daemon::log::{Format, LogOptions, Output, Rotation};
use serde_json::Value;
use server::AccessLogFile;
use settings::{Values, table};

/// The entry of `--log-outputs` for systemd's journal.
const JOURNAL: &str = "systemd/journal";
/// The longest JSON text for log rotation. Its tree can take a hundred times as much memory.
const ROTATION_BYTES_MAX: usize = 64 << 10;

pub(super) fn read(values: &Values) -> Result<LogOptions, String> {
    match values.text(&table::LOGGER) {
        "zap" => {}
        "capnslog" => return Err("--logger=capnslog is removed in v3.5".to_owned()),
        other => return Err(format!("unknown logger option {other:?}")),
    }
    let level = values.text(&table::LOG_LEVEL);
    let level = daemon::log::parse_level(level).ok_or_else(|| {
        format!("unrecognized level: {level:?}, supported values debug, info, warn, error, dpanic, panic, fatal")
    })?;
    let format = match values.text(&table::LOG_FORMAT) {
        "" | "json" => Format::Json,
        "console" => Format::Console,
        other => {
            return Err(format!("unknown log format: {other}, supported values json, console"));
        }
    };
    let mut outputs: Vec<Output> =
        values.get(&table::LOG_OUTPUTS).iter().filter_map(|output| self::output(output)).collect();
    if values.get(&table::ENABLE_LOG_ROTATION) {
        enable_rotation(&mut outputs, values.text(&table::LOG_ROTATION_CONFIG_JSON))?;
    }
    if outputs.is_empty() && !uses_journal(values) {
        outputs.push(Output::Stderr);
    }
    // Duplicates are removed, because they would get each line twice.
    let mut seen = HashSet::new();
    outputs.retain(|output| {
        let path = if let Output::File(path) = output { Some(path.clone()) } else { None };
        seen.insert((discriminant(output), path))
    });
    Ok(LogOptions { level, format, outputs, http2_debug: false })
}

pub(super) fn access_log(values: &Values) -> Result<Option<AccessLogFile>, String> {
    let Some(path) = values.get(&table::ACCESS_LOG) else { return Ok(None) };
    let setting = &table::ACCESS_LOG_ROTATION_CONFIG_JSON;
    let rotation =
        rotation(values.text(setting)).map_err(|reason| format!("--{}: {reason}", setting.name))?;
    Ok(Some(AccessLogFile { path, rotation }))
}

pub(super) fn uses_journal(values: &Values) -> bool {
    values.get(&table::LOG_OUTPUTS).iter().any(|text| output(text).is_none())
}

/// `None` for the journal, which is opened separately.
fn output(text: &str) -> Option<Output> {
    let name = text.to_ascii_lowercase();
    // DIFF(etcd): only RKE2's etcd has the scheme `nonblock`. No output blocks here.
    let stream = name.strip_prefix("nonblock:").and_then(|rest| rest.split('?').next());
    match stream.unwrap_or(&name) {
        JOURNAL => None,
        "default" | "stderr" => Some(Output::Stderr),
        "stdout" => Some(Output::Stdout),
        _ => Some(Output::File(PathBuf::from(text.strip_prefix("file://").unwrap_or(text)))),
    }
}

/// Enables rotation for the log file, which must be the only one among the outputs.
fn enable_rotation(outputs: &mut [Output], config: &str) -> Result<(), String> {
    let rotation = rotation(config)?;
    let mut files = outputs.iter_mut().filter(|output| matches!(output, Output::File(_)));
    let (Some(file), None) = (files.next(), files.next()) else {
        return Err(
            "--log-outputs requires a single file path when --log-rotate-config-json is defined"
                .to_owned(),
        );
    };
    if let Output::File(path) = file {
        *file = Output::RotatedFile(std::mem::take(path), rotation);
    }
    Ok(())
}

/// Parses `{"maxsize": 100, …}`. As in Go, the case of keys does not matter, and unknown keys are
/// ignored.
fn rotation(text: &str) -> Result<Rotation, String> {
    if text.len() > ROTATION_BYTES_MAX {
        return Err(format!("a log rotation config has at most {ROTATION_BYTES_MAX} bytes"));
    }
    let value: Value = serde_json::from_str(text)
        .map_err(|err| format!("improperly formatted log rotation config: {err}: {text}"))?;
    let Value::Object(fields) = value else {
        return Err(format!("invalid log rotation config: expected an object: {text}"));
    };
    let mut rotation = Rotation::default();
    for (key, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        let type_error = |expected| {
            format!("invalid log rotation config: {key} must be {expected}, not {value}")
        };
        let number = || value.as_u64().ok_or_else(|| type_error("a whole number of 0 or more"));
        let boolean = || value.as_bool().ok_or_else(|| type_error("true or false"));
        match key.to_ascii_lowercase().as_str() {
            "maxsize" => rotation.max_megabytes = number()?,
            "maxage" => rotation.max_days = number()?,
            "maxbackups" => rotation.max_backups = number()?,
            "localtime" => rotation.is_local_time = boolean()?,
            "compress" => rotation.compresses = boolean()?,
            _ => {}
        }
    }
    Ok(rotation)
}
