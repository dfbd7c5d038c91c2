//! Draws series of samples as SVG paths in a square of 100 units. The macro `chart` in `ui.html` shows them. Pure.
use serde::Serialize;

/// Series that share their axes.
#[derive(Debug, Serialize)]
pub struct Chart {
    series: Vec<Paths>,
    /// The value at the top edge.
    top: u64,
    /// The time between the left and the right edge.
    span_seconds: u64,
}

#[derive(Debug, Default, Serialize)]
struct Paths {
    line: String,
    area: String,
}

/// Draws series whose last samples are the newest. Unknown samples leave a gap.
pub fn draw(step_seconds: u64, series: &[Vec<Option<f64>>]) -> Chart {
    let top = series.iter().flatten().flatten().copied().fold(1.0, f64::max).ceil();
    let steps = series.iter().map(Vec::len).max().unwrap_or(0).saturating_sub(1).max(1);
    let series = series.iter().map(|samples| paths(samples, steps, top)).collect();
    Chart { series, top: top as u64, span_seconds: steps as u64 * step_seconds }
}

fn paths(samples: &[Option<f64>], steps: usize, top: f64) -> Paths {
    let x = |index: usize| 100.0 * (index + steps + 1 - samples.len()) as f64 / steps as f64;
    let points: Vec<_> =
        samples.iter().enumerate().map(|(i, value)| Some((x(i), 100.0 - 100.0 * (*value)? / top))).collect();
    let mut paths = Paths::default();
    for run in points.split(Option::is_none) {
        let Some(Some((left, _))) = run.first() else { continue };
        let path = run.iter().flatten().map(|(x, y)| format!("{x:.1} {y:.0}")).collect::<Vec<_>>().join(" ");
        paths.line += &format!("M{path}h0");
        paths.area += &format!("M{path}V100H{left:.1}Z");
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::resources::{LagHistory, worst_lags};

    #[test]
    fn an_unknown_sample_is_a_gap_and_series_share_their_scale() {
        let chart = draw(30, &[vec![Some(0.0), None, Some(2.0)], vec![Some(1.0)], Vec::new()]);
        let lines = Vec::from_iter(chart.series.iter().map(|paths| paths.line.as_str()));
        assert_eq!(lines, ["M0.0 100h0M100.0 0h0", "M100.0 50h0", ""]);
        assert_eq!((chart.top, chart.span_seconds), (2, 60));
    }

    #[test]
    fn the_worst_lag_is_unknown_while_that_of_any_link_is() {
        let history =
            |step_seconds, lags: &[_]| LagHistory { step_seconds, lag_seconds: lags.into(), ..Default::default() };
        let links = [history(10, &[Some(1.0); 3]), history(5, &[None, Some(3.0), Some(0.0)])];
        assert_eq!(worst_lags(10, links), history(10, &[Some(1.0), None, Some(3.0)]));
    }
}
