//! Converts the dashboards to Grafana's JSON model, one file each. `just docs` writes them to `manifests/`.
//!
//! # Source
//! Grafana 11, "Dashboard JSON model" and "Panels" of its documentation; what is left out takes Grafana's defaults.
//! `tests/monitoring/grafana.rs` validates the result against Grafana's published schema, and checks what the panels display.
use super::{ALARM, Board, Chart, Choice, Colour, Panel, Query, Unit};
use serde_json::{Value as Json, json};

/// Version of the JSON model that Grafana 11 writes. Later versions migrate it when they load it.
const SCHEMA: u32 = 39;
/// Width of Grafana's grid.
const COLUMNS: u32 = 24;
/// Colours of the queries of a panel, distinct for any colour vision (Okabe and Ito). Lines also differ by their
/// dashes.
const HUES: [&str; 5] = ["#0072B2", "#D55E00", "#009E73", "#CC79A7", "#56B4E9"];
/// The colour of what is unknown. Grafana would use that of the lowest threshold, which usually means health.
const GREY: &str = "#999999";

/// Returns the file name and JSON text of every dashboard.
pub fn files() -> Vec<(String, String)> {
    super::boards().iter().map(|board| (format!("{}.json", board.name), text(board))).collect()
}

fn text(board: &Board) -> String {
    serde_json::to_string_pretty(&json(board)).expect("a board has string keys") + "\n"
}

/// Returns a dashboard in Grafana's JSON model.
pub fn json(board: &Board) -> Json {
    let (mut layout, mut panels) = (Layout::default(), Vec::new());
    for (id, shown) in (1..).zip(&board.panels) {
        panels.push(panel(id, shown, layout.next(shown.chart)));
    }
    json!({
        "uid": format!("isthmus-{}", board.name),
        "title": board.title,
        "description": board.about,
        "tags": ["isthmus"],
        "schemaVersion": SCHEMA,
        "version": 1,
        "timezone": "utc",
        "refresh": "30s",
        "time": {"from": "now-6h", "to": "now"},
        "graphTooltip": 1,
        "links": [{
            "type": "dashboards", "title": "isthmus", "tags": ["isthmus"], "asDropdown": true, "keepTime": true,
            "icon": "dashboard", "tooltip": "", "includeVars": false, "targetBlank": false,
        }],
        "templating": {"list": variables(board)},
        "panels": panels,
    })
}

/// Lays panels side by side, row after row.
#[derive(Default)]
struct Layout {
    x: u32,
    y: u32,
    /// Height of the current row.
    height: u32,
}

impl Layout {
    fn next(&mut self, chart: Chart) -> Json {
        let (w, h) = match chart {
            Chart::Number => (6, 5),
            Chart::Lines | Chart::Heatmap => (12, 8),
            Chart::Table | Chart::States => (24, 8),
        };
        if self.x + w > COLUMNS {
            (self.x, self.y, self.height) = (0, self.y + self.height, 0);
        }
        let place = json!({"x": self.x, "y": self.y, "w": w, "h": h});
        (self.x, self.height) = (self.x + w, self.height.max(h));
        place
    }
}

fn datasource() -> Json {
    json!({"type": "prometheus", "uid": "${datasource}"})
}

fn variables(board: &Board) -> Vec<Json> {
    let source = json!({"name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus"});
    let pages = "https://example.org/isthmus/docs";
    let runbooks = json!({
        "name": "docs", "label": "Documentation URL", "type": "textbox", "query": pages,
        "current": {"text": pages, "value": pages},
    });
    // These metrics exist for every bucket that has a link, for every peer, and for every team.
    let choices = board.choices.iter().map(|choice| match choice {
        Choice::Bucket => ("bucket", "Bucket", "isthmus_link_state"),
        Choice::Peer => ("peer", "Peer", "isthmus_peer_up"),
    });
    let has_team = board.panels.iter().flat_map(|panel| &panel.queries).any(|query| query.expr.contains("$team"));
    let team = has_team.then_some(("team", "Team", "isthmus_team_resources_not_ready"));
    let chosen = choices.chain(team).map(|(name, label, of)| {
        let query = format!("label_values({of}, {name})");
        json!({
            "name": name, "label": label, "type": "query", "datasource": datasource(),
            "query": {"query": query, "refId": name},
            "refresh": 2, "sort": 1, "multi": true, "includeAll": true, "allValue": ".*",
            "current": {"text": ["All"], "value": ["$__all"]},
        })
    });
    [source].into_iter().chain(chosen).chain([runbooks]).collect()
}

fn panel(id: u32, panel: &Panel, place: Json) -> Json {
    let targets: Vec<Json> =
        ('A'..).zip(&panel.queries).map(|(name, query)| target(name, query, panel.chart)).collect();
    let mut made = json!({
        "id": id,
        "type": panel.chart.panel_type(),
        "title": panel.title,
        "description": format!("What to do: {}\n\nMore: docs/{}", panel.todo, panel.page),
        "links": [{
            "type": "link", "title": "What to do", "url": format!("${{docs}}/{}", panel.page), "targetBlank": true,
            "icon": "doc", "tooltip": "", "tags": [], "asDropdown": false, "includeVars": false, "keepTime": false,
        }],
        "gridPos": place,
        "datasource": datasource(),
        "fieldConfig": {"defaults": defaults(panel), "overrides": overrides(panel)},
        "options": options(panel.chart),
        "targets": targets,
    });
    if let Some(over) = panel.over {
        made["timeFrom"] = over.into();
    }
    if panel.chart == Chart::Table {
        made["transformations"] = columns(&panel.queries);
    }
    made
}

fn target(name: char, query: &Query, chart: Chart) -> Json {
    let format = match chart {
        Chart::Table => "table",
        Chart::Heatmap => "heatmap",
        _ => "time_series",
    };
    let is_instant = matches!(chart, Chart::Table | Chart::Number);
    let mut target = json!({
        "refId": name.to_string(),
        "datasource": datasource(),
        "editorMode": "code",
        "expr": query.expr,
        "legendFormat": query.legend,
        "format": format,
        "instant": is_instant,
        "range": !is_instant,
    });
    if query.exemplars {
        target["exemplar"] = true.into();
    }
    target
}

fn defaults(panel: &Panel) -> Json {
    let color = match panel.chart {
        Chart::Lines => json!({"mode": "palette-classic"}),
        // With thresholds, a state timeline replaces each value by its threshold step, and ignores the mappings.
        Chart::States => json!({"mode": "fixed", "fixedColor": GREY}),
        Chart::Number | Chart::Table | Chart::Heatmap => json!({"mode": "thresholds"}),
    };
    let mut defaults = json!({
        "unit": panel.unit.id(),
        "color": color,
        "thresholds": {"mode": "absolute", "steps": steps(panel)},
        "mappings": mappings(panel),
    });
    if panel.absent.is_some() {
        defaults["noValue"] = no_data(panel).into();
    }
    if (panel.chart, panel.unit) == (Chart::Number, Unit::Share) {
        // Grafana would round 99.86 % up to the objective of 99.9 %.
        defaults["decimals"] = 3.into();
    }
    if panel.chart == Chart::Lines {
        // Lines have gaps where nothing was scraped, because the values are not known.
        let has_steps = !panel.steps.1.is_empty();
        defaults["custom"] = json!({
            "lineWidth": 2, "fillOpacity": 0, "spanNulls": false, "showPoints": "auto",
            "thresholdsStyle": {"mode": if has_steps { "dashed" } else { "off" }},
        });
    }
    defaults
}

/// Returns a panel's text for an empty result. Grafana shows the same text for every empty result, so it must also be true if
/// nothing is scraped.
fn no_data(panel: &Panel) -> String {
    panel.absent.map_or("No data".into(), |why| format!("No data: nothing is scraped, or {why}"))
}

fn steps(panel: &Panel) -> Vec<Json> {
    let (first, rest) = &panel.steps;
    let first = json!({"color": first.hex(), "value": null});
    [first].into_iter().chain(rest.iter().map(|(from, hue)| json!({"color": hue.hex(), "value": from}))).collect()
}

fn mappings(panel: &Panel) -> Vec<Json> {
    let word = |(index, (value, text, hue)): (usize, &(f64, &str, Colour))| {
        (value.to_string(), json!({"text": text, "color": hue.hex(), "index": index}))
    };
    let words: serde_json::Map<String, Json> = panel.words.iter().enumerate().map(word).collect();
    let mut mappings = Vec::new();
    if !words.is_empty() {
        mappings.push(json!({"type": "value", "options": words}));
    }
    if let Some((from, text)) = panel.from_on {
        mappings.push(json!({"type": "range", "options": {"from": from, "to": 1e30, "result": {"text": text}}}));
    }
    let empty = match panel.chart {
        Chart::Number => no_data(panel),
        Chart::Table => "-".into(),
        Chart::Lines | Chart::Heatmap | Chart::States => return mappings,
    };
    mappings
        .push(json!({"type": "special", "options": {"match": "null+nan", "result": {"text": empty, "color": GREY}}}));
    mappings
}

/// Colour and dash of the lines of each query, the colour of an alarm, or the unit of its column.
fn overrides(panel: &Panel) -> Vec<Json> {
    let of_query = |(place, (name, query)): (usize, (char, &Query))| match (panel.chart, query.unit) {
        (Chart::Lines, _) => {
            let dash = match place {
                0 => json!({"fill": "solid"}),
                nth => json!({"fill": "dash", "dash": [10, 4 * nth]}),
            };
            Some(json!({
                "matcher": {"id": "byFrameRefID", "options": name.to_string()},
                "properties": [
                    {"id": "color", "value": {"mode": "shades", "fixedColor": HUES[place % HUES.len()]}},
                    {"id": "custom.lineStyle", "value": dash},
                ],
            }))
        }
        (Chart::Number, _) if query.legend.starts_with(ALARM) => Some(json!({
            "matcher": {"id": "byFrameRefID", "options": name.to_string()},
            "properties": [{"id": "color", "value": {"mode": "fixed", "fixedColor": Colour::Vermillion.hex()}}],
        })),
        (_, Some(own)) => Some(json!({
            "matcher": {"id": "byName", "options": query.legend},
            "properties": [{"id": "unit", "value": own.id()}],
        })),
        _ => None,
    };
    ('A'..).zip(&panel.queries).enumerate().filter_map(of_query).collect()
}

/// Joins the results of all queries: a row for each set of labels, and a column for each query.
fn columns(queries: &[Query]) -> Json {
    // Grafana numbers the columns only if there are several queries.
    let name = |letter: char| if queries.len() == 1 { "Value".into() } else { format!("Value #{letter}") };
    let names: serde_json::Map<String, Json> =
        ('A'..).zip(queries).map(|(letter, query)| (name(letter), query.legend.into())).collect();
    json!([
        {"id": "merge", "options": {}},
        {"id": "organize", "options": {"excludeByName": {"Time": true}, "indexByName": {"site": 0}, "renameByName": names}},
    ])
}

fn options(chart: Chart) -> Json {
    match chart {
        // By default, Grafana hides the name of a single series.
        Chart::Number => json!({
            "reduceOptions": {"calcs": ["lastNotNull"], "fields": "", "values": false},
            "colorMode": "value", "graphMode": "none", "textMode": "value_and_name",
        }),
        Chart::Lines => json!({
            "legend": {"displayMode": "table", "placement": "bottom", "showLegend": true, "calcs": ["lastNotNull", "max"]},
            "tooltip": {"mode": "multi", "sort": "desc"},
        }),
        Chart::Table => json!({"cellHeight": "sm", "showHeader": true}),
        // Cividis is readable with any colour vision.
        Chart::Heatmap => json!({
            "calculate": false, "yAxis": {"unit": "s"}, "cellGap": 1,
            "color": {"mode": "scheme", "scheme": "Cividis", "steps": 64},
        }),
        Chart::States => {
            json!({"showValue": "auto", "mergeValues": true, "rowHeight": 0.8, "legend": {"showLegend": false}})
        }
    }
}
