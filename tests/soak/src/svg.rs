//! Draws the samples: a panel for each measure, with a line for each process.

use std::fmt::{self, Write as _};
use std::time::Duration;

use crate::measures::Measure;
use crate::samples::{Sample, Series};
use crate::trend::warm_up;

const COLORS: [&str; 4] = ["#0072b2", "#e69f00", "#cc79a7", "#009e73"];
/// The size of a panel, and the space around it.
const WIDTH: f64 = 840.0;
const HEIGHT: f64 = 160.0;
const MARGIN: f64 = 60.0;
/// A line has about this many points at most, and each point is the level of several samples.
const POINTS_MAX: usize = 200;
const SAMPLES_PER_POINT_MIN: usize = 5;

struct Point {
    time: Duration,
    level: f64,
}

pub(crate) fn draw(all: &[Series], run: Duration) -> Result<String, fmt::Error> {
    let width = WIDTH + 2.0 * MARGIN;
    let top = |panel: usize| MARGIN + panel as f64 * (HEIGHT + MARGIN);
    let height = top(Measure::ALL.len());
    let mut svg = String::new();
    writeln!(
        svg,
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' font-family='sans-serif' font-size='13'>"
    )?;
    writeln!(svg, "<rect width='{width}' height='{height}' fill='white'/>")?;
    for (number, (Series { process, .. }, color)) in all.iter().zip(COLORS).enumerate() {
        let x = MARGIN + WIDTH * number as f64 / all.len() as f64;
        let label = if process.restarts { "killed and replaced" } else { "never killed" };
        writeln!(svg, "<text x='{x}' y='22' fill='{color}'>{}: {label}</text>", process.name)?;
    }
    for (number, measure) in Measure::ALL.into_iter().enumerate() {
        writeln!(svg, "<g transform='translate({MARGIN} {})'>", top(number))?;
        draw_panel(&mut svg, measure, all, run)?;
        writeln!(svg, "</g>")?;
    }
    Ok(svg + "</svg>\n")
}

fn draw_panel(svg: &mut String, measure: Measure, all: &[Series], run: Duration) -> fmt::Result {
    let lines: Vec<_> = all.iter().map(|series| points(measure, &series.samples)).collect();
    let highest = lines.iter().flatten().map(|point| point.level).fold(1.0, f64::max);
    // The grid has four steps, each of a whole number.
    let step = (highest / 4.0).floor() + 1.0;
    let x = |time: Duration| WIDTH * time.div_duration_f64(run);
    let y = |level: f64| HEIGHT * (1.0 - level / (4.0 * step));
    writeln!(svg, "<text y='-8' font-weight='bold'>{}</text>", measure.title())?;
    writeln!(svg, "<rect width='{:.1}' height='{HEIGHT}' fill='#eee'/>", x(warm_up(run)))?;
    writeln!(svg, "<text x='4' y='14' fill='#777'>warm-up</text>")?;
    for tick in 0..=4 {
        let level = f64::from(tick) * step;
        writeln!(svg, "<path d='M0 {}h{WIDTH}' stroke='#ccc'/>", y(level))?;
        writeln!(svg, "<text x='-6' y='{}' text-anchor='end'>{level}</text>", y(level) + 4.0)?;
        let time = tick * run / 4;
        let minutes = time.as_secs_f64() / 60.0;
        writeln!(
            svg,
            "<text x='{:.1}' y='{HEIGHT}' dy='18' text-anchor='middle'>{minutes:.1} min</text>",
            x(time)
        )?;
    }
    for (line, color) in lines.iter().zip(COLORS) {
        write!(svg, "<polyline fill='none' stroke='{color}' points='")?;
        for point in line {
            write!(svg, "{:.1},{:.1} ", x(point.time), y(point.level))?;
        }
        writeln!(svg, "'/>")?;
    }
    Ok(())
}

fn points(measure: Measure, samples: &[Sample]) -> Vec<Point> {
    let parts = samples.chunks((samples.len() / POINTS_MAX).max(SAMPLES_PER_POINT_MIN));
    let point = |part: &[Sample]| {
        Some(Point { time: part[part.len() / 2].time, level: measure.level(part)? })
    };
    parts.filter_map(point).collect()
}
