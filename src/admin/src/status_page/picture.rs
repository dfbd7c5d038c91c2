//! Draws the mesh of sites and the last hour of lag as SVG. Colours come from the style sheet, and everything that a
//! colour conveys is also written as text.
use super::markup::{class, escaped};
use isthmus_replicator::commands::history::{Lags, POINTS};
use isthmus_report::state::{State, Tone};
use isthmus_report::view::links::worst_state;
use isthmus_report::{SiteReport, verdict};
use isthmus_support::words;
use std::f64::consts::TAU;
use std::fmt::Write;

/// Most peers drawn; the table of peers lists more.
const PEERS_MAX: usize = 16;
/// Width and height of the mesh: its words are readable on a screen 400 pixels wide.
const SIZE: (f64, f64) = (400.0, 230.0);
/// Height of a mesh of up to two peers, which are drawn in one row.
const ROW_HEIGHT: f64 = 90.0;
/// Height of the picture of an hour of lag.
const HEIGHT: f64 = 20.0;

/// Draws this site and its peers as SVG, and labels each connection with the highest lag of its links.
pub(super) fn mesh(report: &SiteReport) -> String {
    let peers = &report.peers[..report.peers.len().min(PEERS_MAX)];
    let height = if peers.len() > 2 { SIZE.1 } else { ROW_HEIGHT };
    let middle = (SIZE.0 / 2.0, height / 2.0 - 10.0);
    let (mut lines, mut nodes, mut labels) = (String::new(), String::new(), Vec::new());
    for (number, peer) in peers.iter().enumerate() {
        let angle = TAU * number as f64 / peers.len() as f64;
        let at = (middle.0 + 160.0 * angle.cos(), middle.1 + 70.0 * angle.sin());
        let links = || report.links.iter().filter(|l| l.peer == peer.peer && !l.is_standby());
        let lag = links().max_by(|a, b| a.by_lag(b)).map_or("no link".into(), verdict::lag);
        let (tone, texts) = if peer.is_up {
            (worst_state(links()).map_or(Tone::Idle, State::tone), vec![lag])
        } else {
            (Tone::Bad, vec![State::Unreachable.to_string(), lag])
        };
        let class = class(tone);

        let _ = write!(
            lines,
            "<line class=\"{class}\" x1=\"{:.0}\" y1=\"{:.0}\" x2=\"{:.0}\" y2=\"{:.0}\"/>",
            middle.0, middle.1, at.0, at.1
        );
        // Two texts are too wide for the space between the circles, so the second stands below the line.
        let half = ((at.0 + middle.0) / 2.0, (at.1 + middle.1) / 2.0);
        for (text, offset) in texts.iter().zip([-6.0, 16.0]) {
            let _ = write!(lines, "<text class=\"lag\" x=\"{:.0}\" y=\"{:.0}\">{text}</text>", half.0, half.1 + offset);
        }

        let name = escaped(&peer.peer);
        node(&mut nodes, at, class, &name);
        labels.push(format!("{name} {}", texts.join(", ")));
    }
    node(&mut nodes, middle, "own", &escaped(&report.site));
    format!(
        "<svg class=\"mesh\" viewBox=\"0 0 {} {}\" role=\"img\" aria-label=\"Lag to peers: {}\">{lines}{nodes}</svg>",
        SIZE.0,
        height,
        if labels.is_empty() { "no peers".into() } else { labels.join(", ") }
    )
}

fn node(out: &mut String, at: (f64, f64), class: &str, name: &str) {
    let (x, y) = at;
    let _ = write!(out, "<circle class=\"{class}\" cx=\"{x:.0}\" cy=\"{y:.0}\" r=\"16\"/>");
    let _ = write!(out, "<text x=\"{x:.0}\" y=\"{:.0}\">{name}</text>", y + 32.0);
}

/// Draws a link's last hour of lag as an SVG sparkline, with gaps where the lag was unknown.
pub(super) fn sparkline(lags: &Lags) -> String {
    let most = lags.iter().flatten().copied().fold(1.0, f64::max);
    let first = POINTS - lags.len().min(POINTS);
    let (mut lines, mut points) = (String::new(), String::new());
    for (x, lag) in lags.iter().enumerate().map(|(i, lag)| (first + i, *lag)).chain([(POINTS, None)]) {
        match lag {
            Some(lag) => {
                let _ = write!(points, "{x},{:.0} ", HEIGHT - 1.0 - (HEIGHT - 2.0) * lag / most);
            }
            None if !points.is_empty() => {
                // A single point is drawn as a line to itself, which shows as a dot.
                let dot = if points.matches(' ').count() == 1 { points.clone() } else { String::new() };
                let _ = write!(lines, "<polyline points=\"{}\"/>", (dot + &points).trim_end());
                points.clear();
            }
            None => {}
        }
    }
    let label = match lags.iter().flatten().count() {
        0 => "unknown".into(),
        _ => format!("at most {}", words::seconds(lags.iter().flatten().copied().fold(0.0, f64::max))),
    };
    format!(
        "<svg class=\"hour\" viewBox=\"0 0 {POINTS} {HEIGHT}\" role=\"img\" aria-label=\"{label}\">{lines}</svg><span class=\"idle\" aria-hidden=\"true\">{label}</span>"
    )
}
