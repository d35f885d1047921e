//! Renders the hot spot screens as a table or as JSON. In a table, the statistics come before the
//! names, so that no name can push them off the terminal.

use gotext::json::{Style as JsonStyle, to_string};
use gotext::size;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Serialize;

use super::{Entry, LoadByName, Report, SlowRequest};
use crate::command::top::layout::{Canvas, Cell, UNKNOWN, duration};
use crate::command::top::selection::{Screen, Selection, Sort};
use crate::gojson::Object;
use crate::log::authority;
use crate::terminal::Style;

/// The rows of a table, the first of which has the titles.
type Rows = Vec<Vec<Cell>>;

/// The chosen screen: a summary, a line for each member without statistics, and a table.
pub(crate) fn text(
    report: &Report,
    selection: Selection,
    canvas: Canvas,
    zone: &TimeZone,
) -> String {
    let (title, rows) = match selection.screen {
        Screen::Slowest => ("slowest requests of the last hour".to_owned(), slowest(report, zone)),
        Screen::Watchers => ("watchers by prefix".to_owned(), watchers(report)),
        Screen::Leases => ("leases by prefix".to_owned(), leases(report)),
        screen => {
            let title = format!("busiest {} by {}", screen.name(), selection.sort.name());
            (title, ranking(report, selection))
        }
    };
    let responding = report.responding(selection.screen);
    let member_count = report.responding + report.failures.len();
    let mut out =
        canvas.line(Style::Plain, &format!("{title}, from {responding} of {member_count} members"));
    if responding > 0 && selection.screen.is_sortable() {
        let window = report.window_seconds;
        let total = report.total;
        let requests = total.requests;
        let bytes = size(total.bytes);
        let time = duration(total.seconds);
        let line = format!("total of the last {window:.0}s: {requests} requests, {bytes}, {time}");
        out += &canvas.line(Style::Plain, &line);
    }
    for failure in report.failures(selection.screen) {
        out += &canvas.line(Style::Bad, &format!("{}: {}", failure.endpoint, failure.error));
    }
    match (responding, rows.len()) {
        (0, _) => out,
        (_, 1) => out + "\nnone\n",
        _ => out + "\n" + &canvas.table(rows),
    }
}

/// The loads that a sortable screen shows, and the title of their names.
fn loads(report: &Report, screen: Screen) -> (&LoadByName, &'static str) {
    match screen {
        Screen::Prefixes => (&report.prefixes, "PREFIX"),
        Screen::Clients => (&report.clients, "CLIENT"),
        _ => (&report.keys, "KEY"),
    }
}

fn ranking(report: &Report, Selection { screen, sort }: Selection) -> Rows {
    let (loads, title) = loads(report, screen);
    let row = |Entry { name, load }: Entry| {
        let name = if screen == Screen::Prefixes { prefix(&name) } else { Cell::name(&name) };
        let mut row = [load.requests.to_string(), size(load.bytes), duration(load.seconds)]
            .map(Cell::number)
            .to_vec();
        row.extend([share(report, load.sort_value(sort), sort), name]);
        row
    };
    let titles = titles(&["REQUESTS", "BYTES", "TIME", "SHARE"], &[title]);
    std::iter::once(titles).chain(loads.ranking(sort).into_iter().map(row)).collect()
}

/// A figure as a percentage of the total.
fn share(report: &Report, amount: f64, sort: Sort) -> Cell {
    let total = report.total.sort_value(sort);
    match total > 0.0 {
        // A member's statistics are estimates, which may exceed its total.
        true => Cell::number(format!("{:.0}%", (100.0 * amount / total).clamp(0.0, 100.0))),
        false => Cell::number(UNKNOWN),
    }
}

fn slowest(report: &Report, zone: &TimeZone) -> Rows {
    let has_several_members = report.responding > 1;
    let mut names = vec!["AT", "METHOD", "RESULT", "CLIENT", "KEY"];
    if has_several_members {
        names.insert(1, "MEMBER");
    }
    let row = |request: &SlowRequest| {
        let SlowRequest { endpoint, time, seconds, method, result, .. } = request;
        let at = match time.parse::<Timestamp>() {
            Ok(time) => zone.to_datetime(time).strftime("%H:%M:%S").to_string(),
            Err(_) => UNKNOWN.to_owned(),
        };
        let mut row = vec![Cell::number(duration(*seconds)), Cell::word(at)];
        if has_several_members {
            row.push(Cell::name(authority(endpoint)));
        }
        // A method's name is clear without its service.
        row.push(Cell::name(method.rsplit('/').next().unwrap_or_default()));
        row.push(Cell::name(result).styled(if result == "OK" { Style::Plain } else { Style::Bad }));
        row.extend([Cell::name(client(request)), Cell::name(range(request))]);
        row
    };
    std::iter::once(titles(&["TOOK"], &names)).chain(report.slowest.iter().map(row)).collect()
}

/// The client of a request, as the screen of clients names it: the user and the address without its
/// port.
fn client(SlowRequest { client, user, .. }: &SlowRequest) -> String {
    let host = client.rsplit_once(':').map_or(client.as_str(), |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    if user.is_empty() { host.to_owned() } else { format!("{user}@{host}") }
}

fn range(SlowRequest { key, range_end, .. }: &SlowRequest) -> String {
    match (key.is_empty(), range_end.is_empty()) {
        (true, true) => UNKNOWN.to_owned(),
        (false, true) => key.clone(),
        (_, false) => format!("[{key}, {range_end})"),
    }
}

fn watchers(report: &Report) -> Rows {
    let rows = report.watchers.iter();
    let rows = rows.map(|row| vec![Cell::number(row.watchers.to_string()), prefix(&row.prefix)]);
    std::iter::once(titles(&["WATCHERS"], &["PREFIX"])).chain(rows).collect()
}

fn leases(report: &Report) -> Rows {
    let count = |count: u64| Cell::number(count.to_string());
    let rows = report.leases.iter();
    let rows = rows.map(|row| vec![count(row.leases), count(row.keys), prefix(&row.prefix)]);
    std::iter::once(titles(&["LEASES", "KEYS"], &["PREFIX"])).chain(rows).collect()
}

fn prefix(prefix: &str) -> Cell {
    match prefix {
        "" => Cell::name("(no prefix)").styled(Style::Faint),
        prefix => Cell::name(prefix),
    }
}

fn titles(numbers: &[&str], names: &[&str]) -> Vec<Cell> {
    let cells = numbers.iter().map(Cell::number).chain(names.iter().map(Cell::word));
    cells.map(|cell| cell.styled(Style::Bold)).collect()
}

/// An object with the rows of the chosen screen under its name. The rows have the fields of
/// `/debug/busy`.
pub(crate) fn json(report: &Report, Selection { screen, sort }: Selection) -> String {
    let object = Object::new().raw("members", &value(&report.responding(screen)));
    let (object, rows) = match screen {
        Screen::Slowest => (object, value(&report.slowest)),
        Screen::Watchers => (object, value(&report.watchers)),
        Screen::Leases => (object, value(&report.leases)),
        _ => {
            let object = object
                .text("sort", sort.name())
                .raw("window_seconds", &value(&report.window_seconds))
                .raw("total", &value(&report.total));
            (object, value(&loads(report, screen).0.ranking(sort)))
        }
    };
    object.raw(screen.name(), &rows).raw("errors", &value(&report.failures(screen))).end()
}

fn value(value: &impl Serialize) -> String {
    to_string(value, JsonStyle::Html)
}
