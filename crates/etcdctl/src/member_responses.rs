//! Reads the same [`DebugEndpoint`] from each endpoint of a command, and prints the responses in
//! the simple, table or JSON format.

use gotext::json;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::command::endpoint::endpoints;
use crate::debug_endpoint::{self, DebugEndpoint};
use crate::exit::{BAD_ARGUMENTS, ERROR, Exit};
use crate::output;
use crate::printable::{escape, escape_json, shorten};
use crate::printer::Format;
use crate::session::Session;
use crate::terminal::{Colorizer, Style};

/// The maximum width of a table cell. The other formats show a longer value in full.
const CELL_COLUMNS_MAX: usize = 200;

/// The response of one endpoint.
#[derive(Debug, Serialize)]
pub(crate) struct MemberResponse<T> {
    pub(crate) endpoint: String,
    #[serde(flatten)]
    pub(crate) body: T,
}

/// The responses received, and the command's exit status.
pub(crate) type Responses<T> = (Vec<MemberResponse<T>>, Result<(), Exit>);

/// A fact about an endpoint, as the simple format and the table show it.
pub(crate) struct Row<'a> {
    pub(crate) endpoint: &'a str,
    pub(crate) line: String,
    pub(crate) cells: Vec<String>,
}

impl<'a> Row<'a> {
    pub(crate) fn new(endpoint: &'a str, line: String, cells: &[&str]) -> Self {
        Self { endpoint, line, cells: cells.iter().map(|cell| (*cell).to_owned()).collect() }
    }
}

/// Queries each endpoint in turn. A failure is printed and does not stop the others, so that a
/// member that is down does not block a change to the rest.
pub(crate) fn query_each<T: DeserializeOwned>(
    session: &Session,
    debug_endpoint: &DebugEndpoint,
    json_body: Option<&str>,
) -> Result<Responses<T>, Exit> {
    session.own_format()?;
    let mut responses = Vec::new();
    let mut result = Ok(());
    for endpoint in endpoints(session).map_err(Exit::printable)? {
        let response = match session.client_at(&endpoint) {
            Ok(client) => session
                .wait(debug_endpoint.query(&client, &endpoint, json_body))
                .map_err(|reason| (ERROR, reason)),
            // The TLS files are wrong, for all endpoints alike.
            Err(exit) if exit.code == BAD_ARGUMENTS => return Err(exit),
            Err(exit) => Err((exit.code, debug_endpoint::without_client(&exit))),
        };
        match response {
            Ok(body) => responses.push(MemberResponse { endpoint, body }),
            Err((code, reason)) => {
                let line = format!("{}: {reason}", escape(&endpoint));
                output::stderr(&(Colorizer::stderr().on(Style::Bad, &line) + "\n"));
                result = Err(Exit::silent(code));
            }
        }
    }
    Ok((responses, result))
}

/// Formats the responses as JSON, or `rows` in the other formats. The first column of `header` is
/// the endpoint.
pub(crate) fn print(
    responses: &[impl Serialize],
    header: &[&str],
    rows: &[Row<'_>],
    format: Format,
) -> String {
    match format {
        Format::Json => escape_json(&json::to_string(responses, json::Style::Html)) + "\n",
        Format::Table if !rows.is_empty() => {
            let cells = |row: &Row<'_>| {
                let cells =
                    std::iter::once(row.endpoint).chain(row.cells.iter().map(String::as_str));
                cells.map(|cell| shorten(&escape(cell), CELL_COLUMNS_MAX)).collect()
            };
            gotext::table(header, &rows.iter().map(cells).collect::<Vec<Vec<String>>>())
        }
        _ => rows
            .iter()
            .map(|row| escape(&format!("{}: {}", row.endpoint, row.line)) + "\n")
            .collect(),
    }
}
