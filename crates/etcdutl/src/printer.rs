//! Prints a result in the format of `--write-out`.

use cobra::Input;
use serde_json::Value;
use stdio::{exit_code, output};

use crate::failure::{Failure, Result};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Format {
    Simple,
    Table,
    Json,
    Fields,
}

/// One value of a result.
#[derive(Debug)]
pub(crate) struct Column {
    title: &'static str,
    json_name: &'static str,
    field_name: &'static str,
    /// The machine-readable value, in the formats `json` and `fields`.
    value: Value,
    /// The human-readable value, in the formats `simple` and `table`.
    text: String,
}

impl Column {
    /// The names are those in the formats `table`, `json` and `fields`.
    pub(crate) fn new(
        [title, json_name, field_name]: [&'static str; 3],
        value: impl Into<Value>,
    ) -> Self {
        let value = value.into();
        Self { title, json_name, field_name, text: unquoted(&value), value }
    }

    pub(crate) fn with_text(self, text: String) -> Self {
        Self { text, ..self }
    }
}

impl Format {
    pub(crate) fn of(input: &Input) -> Result<Self> {
        let unsupported = |message: &str| Err(Failure::with_code(exit_code::BAD_FEATURE, message));
        match input.bytes("write-out") {
            b"simple" => Ok(Self::Simple),
            b"table" => Ok(Self::Table),
            b"json" => Ok(Self::Json),
            b"fields" => Ok(Self::Fields),
            b"protobuf" => unsupported("protobuf not supported as output format"),
            _ => unsupported("unsupported output format"),
        }
    }

    pub(crate) fn print(self, columns: &[Column]) {
        let map_columns =
            |part: fn(&Column) -> String| columns.iter().map(part).collect::<Vec<_>>();
        let text = match self {
            Self::Simple => map_columns(|column| column.text.clone()).join(", ") + "\n",
            Self::Table => {
                let titles: Vec<&str> = columns.iter().map(|column| column.title).collect();
                gotext::table(&titles, &[map_columns(|column| column.text.clone())])
            }
            Self::Json => {
                let members =
                    map_columns(|column| format!("\"{}\":{}", column.json_name, column.value));
                format!("{{{}}}\n", members.join(","))
            }
            Self::Fields => map_columns(|column| {
                format!("\"{}\" : {}\n", column.field_name, unquoted(&column.value))
            })
            .concat(),
        };
        output::stdout(text.as_bytes());
    }
}

fn unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
