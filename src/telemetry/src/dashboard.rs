//! The Grafana dashboards, defined as data. Each panel has a question as its title, the queries that answer it, and
//! advice on what to do.
//!
//! `dashboard/grafana.rs` converts them to Grafana's JSON, and `just docs` writes that to `manifests/`; do not edit those files
//! by hand. The binary embeds the files, and never calls this module. Queries may use only the metrics in `docs/metrics.md`.
mod drill;
pub mod grafana;
mod link;
mod mesh;
mod nodes;
mod pools;
mod sites;
mod slo;
mod store;
mod teams;

/// Returns all dashboards, from overview to detail.
pub fn boards() -> Vec<Board> {
    vec![mesh::board(), link::board(), drill::board(), store::board(), slo::board(), teams::board()]
}

/// Selector for metrics of the buckets selected on a dashboard.
const BUCKET: &str = r#"bucket=~"$bucket""#;
/// Selector for metrics of the buckets and peers selected on a dashboard.
const CHOSEN: &str = r#"bucket=~"$bucket", peer=~"$peer""#;

/// The start of the legend of a query whose every result is bad, whatever its value.
const ALARM: &str = "⚠ ";

/// One dashboard.
#[derive(Clone, Debug)]
pub struct Board {
    /// The dashboard's file name, and the last part of its UID.
    pub name: &'static str,
    pub title: &'static str,
    pub about: &'static str,
    /// The dashboard's variables, besides the data source.
    pub choices: &'static [Choice],
    pub panels: Vec<Panel>,
}

/// A dashboard variable that filters the panels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    Bucket,
    Peer,
}

/// One dashboard panel.
#[derive(Clone, Debug)]
pub struct Panel {
    pub title: &'static str,
    pub chart: Chart,
    pub unit: Unit,
    /// Advice on how to read the panel and what to do.
    pub todo: &'static str,
    /// The documentation page for this panel, relative to `docs/`. For an alert, it is a section of `alerts.md`.
    pub page: String,
    pub queries: Vec<Query>,
    /// The thresholds: the base colour, then each value at which the colour changes, ascending.
    pub steps: (Colour, Vec<(f64, Colour)>),
    /// Why there may be no data although the sites are scraped; `None` if the query then always returns data.
    pub absent: Option<&'static str>,
    /// Value mappings: the text and colour to show in place of a value.
    pub words: Vec<(f64, &'static str, Colour)>,
    /// A Grafana range mapping: a threshold, and the text to show in place of any value at or above it.
    pub from_on: Option<(f64, &'static str)>,
    /// A time range such as `90d` that overrides the dashboard's.
    pub over: Option<&'static str>,
}

storage_core::word_enum! {
    /// The visualization of a panel.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Chart {
        Number = "stat",
        Lines = "timeseries",
        Table = "table",
        Heatmap = "heatmap",
        /// A state timeline.
        States = "state-timeline",
    }
    /// Grafana's name for the visualization.
    fn panel_type;
}

storage_core::word_enum! {
    /// The unit in which a panel displays its values.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Unit {
        Seconds = "s",
        Days = "d",
        Versions = "short",
        VersionsPerSecond = "cps",
        RequestsPerSecond = "reqps",
        Bytes = "bytes",
        BytesPerSecond = "binBps",
        Share = "percentunit",
        /// No unit: a factor, a state, or a count.
        Plain = "none",
    }
    /// Grafana's name for the unit.
    fn id;
}

storage_core::word_enum! {
    /// Colours that people with any colour vision can tell apart.
    ///
    /// # Source
    /// M. Okabe and K. Ito, "Color Universal Design" (2008).
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Colour {
        Blue = "#0072B2",
        Orange = "#E69F00",
        Vermillion = "#D55E00",
    }
    /// The colour in CSS notation.
    fn hex;
}

/// One query of a panel.
#[derive(Clone, Debug)]
pub struct Query {
    pub expr: String,
    /// The legend of the query's series, or the heading of its table column.
    pub legend: &'static str,
    /// The unit of the query's table column, if it differs from the panel's unit.
    pub unit: Option<Unit>,
    /// Whether to show exemplars, which link to traces.
    pub exemplars: bool,
}

impl Panel {
    fn new(chart: Chart, title: &'static str, unit: Unit, page: &str) -> Self {
        let page =
            if page.ends_with(".md") { page.into() } else { format!("operations/alerts.md#{}", page.to_lowercase()) };
        Panel {
            title,
            chart,
            unit,
            todo: "",
            page,
            queries: Vec::new(),
            steps: (Colour::Blue, Vec::new()),
            absent: None,
            words: Vec::new(),
            from_on: None,
            over: None,
        }
    }

    fn number(title: &'static str, unit: Unit, page: &str) -> Self {
        Panel::new(Chart::Number, title, unit, page)
    }

    fn lines(title: &'static str, unit: Unit, page: &str) -> Self {
        Panel::new(Chart::Lines, title, unit, page)
    }

    /// Says how to read the panel and what to do. Every panel needs this.
    fn advice(self, todo: &'static str) -> Self {
        Panel { todo, ..self }
    }

    fn asks(self, legend: &'static str, expr: impl Into<String>) -> Self {
        self.asks_in(None, legend, expr)
    }

    /// Adds a query with one series per link, of which only the highest are shown.
    fn asks_worst(self, legend: &'static str, expr: String) -> Self {
        self.asks(legend, worst(&expr))
    }

    fn asks_in(mut self, unit: Option<Unit>, legend: &'static str, expr: impl Into<String>) -> Self {
        self.queries.push(Query { expr: expr.into(), legend, unit, exemplars: false });
        self
    }

    /// Shows the traces behind the values of the last query.
    fn with_exemplars(mut self) -> Self {
        self.queries.last_mut().expect("a query was added").exemplars = true;
        self
    }

    /// Sets thresholds: values from `warn` upwards are a warning, and values from `bad` upwards are bad.
    fn worse_from(mut self, warn: f64, bad: f64) -> Self {
        self.steps = (Colour::Blue, vec![(warn, Colour::Orange), (bad, Colour::Vermillion)]);
        self
    }

    /// Sets a threshold: values from `bad` upwards are bad.
    fn bad_from(mut self, bad: f64) -> Self {
        self.steps = (Colour::Blue, vec![(bad, Colour::Vermillion)]);
        self
    }

    /// Sets thresholds: values below `warn` are bad, and values below `good` are a warning.
    fn good_from(mut self, warn: f64, good: f64) -> Self {
        self.steps = (Colour::Vermillion, vec![(warn, Colour::Orange), (good, Colour::Blue)]);
        self
    }

    /// Sets thresholds: values below `low`, and from `high` upwards, are bad.
    fn good_between(mut self, low: f64, high: f64) -> Self {
        self.steps = (Colour::Vermillion, vec![(low, Colour::Blue), (high, Colour::Vermillion)]);
        self
    }

    fn absent(mut self, text: &'static str) -> Self {
        self.absent = Some(text);
        self
    }

    fn words(mut self, words: impl IntoIterator<Item = (f64, &'static str, Colour)>) -> Self {
        self.words.extend(words);
        self
    }

    fn word_from(mut self, value: f64, word: &'static str) -> Self {
        self.from_on = Some((value, word));
        self
    }
}

/// Limits a query with one series per link to the 20 highest values at each time.
fn worst(expr: &str) -> String {
    format!("topk(20, {expr})")
}

/// Gives a query for problems the result 0, with `label` set to `none`, if it is empty although the metric `scraped` exists.
/// An empty panel then never stands for health.
fn or_none(problems: &str, label: &str, scraped: &str) -> String {
    format!(r#"{problems} or on () label_replace(count({scraped}) * 0, "{label}", "none", "", "")"#)
}

/// Query for quantile `q` of a histogram, by these labels. Series without observations are left out, because their
/// quantile is not a number.
fn quantile(q: f64, histogram: &str, selector: &str, by: &str) -> String {
    let rate = |part: &str| format!("rate(isthmus_{histogram}_{part}{{{selector}}}[$__rate_interval])");
    let (of_buckets, some) = (rate("bucket"), rate("count"));
    let with_le = if by.is_empty() { "le".into() } else { format!("le, {by}") };
    format!("histogram_quantile({q}, sum by ({with_le}) ({of_buckets})) and on ({by}) sum by ({by}) ({some}) > 0")
}
