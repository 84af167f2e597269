//! An SVG with one panel per metric, and the events as bands across all panels.

use std::fmt::Write as _;

use super::recorder::{Event, LATENCY_MAX, LATENCY_MEDIAN, Record, Series};

/// Size of a panel, and the space around it, in pixels.
const WIDTH: f64 = 1_100.0;
const HEIGHT: f64 = 160.0;
const MARGIN: f64 = 60.0;
/// Least distance between the labels of two events.
const LABEL_PITCH: f64 = 13.0;
/// Divisions of each axis.
const TICKS: u32 = 5;

/// Plots the first `seconds` of a run. Its names are constants, and need no escaping.
pub(super) fn svg(record: &Record, seconds: f64) -> String {
    let panels_height = record.samples.len() as f64 * (HEIGHT + MARGIN);
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {} {}' font-family='sans-serif' font-size='11'>\n\
         <rect width='100%' height='100%' fill='white'/><g transform='translate({MARGIN} {MARGIN})'>\n",
        WIDTH + 3.0 * MARGIN,
        panels_height + 2.0 * MARGIN
    );
    let mut label_x = f64::MIN;
    for Event { name, start, end, is_ok } in &record.events {
        let (x, width) = (start / seconds * WIDTH, (end - start) / seconds * WIDTH + 1.0);
        label_x = x.max(label_x + LABEL_PITCH);
        let shift = label_x - x;
        let colour = if *is_ok { "black" } else { "red" };
        let _ = writeln!(
            svg,
            "<g transform='translate({x:.1})' fill='{colour}'><text transform='translate({shift:.1}) rotate(-60)'>{name}</text>\
             <rect width='{width:.1}' height='{panels_height}' opacity='0.07'/></g>"
        );
    }
    for (index, (metric, series)) in record.samples.iter().enumerate() {
        let top = index as f64 * (HEIGHT + MARGIN) + MARGIN / 2.0;
        let panel = panel(metric, series, seconds);
        let _ = writeln!(svg, "<g transform='translate(0 {top})'>{panel}</g>");
    }
    svg + "</g></svg>\n"
}

fn panel(metric: &str, series: &Series, seconds: f64) -> String {
    // One decade per division, from 1 ms.
    let is_logarithmic = [LATENCY_MEDIAN, LATENCY_MAX].contains(&metric);
    let max = series.values().flatten().map(|point| point.1).fold(1.0, f64::max);
    let mut svg = format!("<text y='-8' font-weight='bold'>{metric}</text>\n");
    for tick in 0..=TICKS {
        let share = f64::from(tick) / f64::from(TICKS);
        let (x, y, minutes) = (share * WIDTH, (1.0 - share) * HEIGHT, share * seconds / 60.0);
        let value = if is_logarithmic { f64::from(10_u32.pow(tick)) } else { share * max };
        let _ = writeln!(
            svg,
            "<path d='M0 {y:.1}h{WIDTH}' stroke='#ddd'/><text x='-4' y='{y:.1}' text-anchor='end'>{value:.1}</text>\
             <text x='{x:.1}' y='{HEIGHT}' dy='14' text-anchor='middle'>{minutes:.1} min</text>"
        );
    }
    for (index, (name, points)) in series.iter().enumerate() {
        let colour = format!("hsl({},70%,40%)", index * 360 / series.len());
        let _ = write!(
            svg,
            "<text x='{WIDTH}' dx='8' y='{}' fill='{colour}'>{name}</text><polyline fill='none' stroke='{colour}' points='",
            index * 13
        );
        for &(at, value) in points {
            let share = if is_logarithmic {
                value.max(1.0).log10() / f64::from(TICKS)
            } else {
                value / max
            };
            let _ = write!(svg, "{:.1},{:.1} ", at / seconds * WIDTH, (1.0 - share) * HEIGHT);
        }
        svg += "'/>\n";
    }
    svg
}
