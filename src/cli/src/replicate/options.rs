//! The options that describe what a whole site shares. `replicate`, `peer invite` and `peer join` all take them.
use isthmus_admin::setup::site_replication::{SiteRequest, window};
use isthmus_rule::days::parse_days;
use isthmus_rule::resource::site_replication::SitePeer;
use serde_json::{Map, Value as Json, json};

/// The heading of these options in the help text.
const HEADING: &str = "Options for --all";

// An option that is not given leaves the resource's field as it is.
#[derive(clap::Args, Debug)]
pub(crate) struct SiteOptions {
    /// Replicate all present and future buckets. In both directions, also share their settings and all users.
    #[arg(long)]
    pub all: bool,
    /// Change for how many days this site can undo overwrites and deletes, such as 7d. The default, `auto`, is 30d, or no limit
    /// at a site that only receives. A named bucket's length wins over the site's, and `none` ends the window of what is not
    /// replicated.
    #[arg(long, value_name = "DAYS", value_parser = parse_recovery_window)]
    pub recovery_window: Option<Window>,
    /// Give up commit order with `none`, so that a large object delays no other. The default, auto, is commit-order, unless the
    /// peer has an external store.
    #[arg(long, value_parser = ["commit-order", "none", "auto"])]
    pub ordering: Option<String>,
    /// Expire overwritten and deleted versions after this many days, such as 90d, including those that exist now. `auto` removes
    /// the setting. For a named bucket, `forever` keeps all versions at every site, and cannot be undone.
    #[arg(long, value_name = "DAYS", value_parser = parse_history_window)]
    pub history_window: Option<Window>,
    /// No effect: permanent deletes always replicate. The guides of 0.4.0 show this option.
    #[arg(long = "version-deletes", hide = true)]
    _version_deletes: bool,
    /// Refused with the reason.
    #[arg(long, hide = true)]
    no_version_deletes: bool,
    /// Replicate only these buckets: names, or patterns such as 'team-*'.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',', help_heading = HEADING)]
    include: Vec<String>,
    /// Leave out these buckets. Without a peer, they are added for all peers, and keep their recovery window. With one, the list
    /// replaces the earlier one. '' clears it.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',', help_heading = HEADING)]
    exclude: Vec<String>,
    /// Share bucket settings, including policies.
    #[arg(long, help_heading = HEADING)]
    settings: bool,
    /// Do not share bucket settings.
    #[arg(long, conflicts_with = "settings", help_heading = HEADING)]
    no_settings: bool,
    /// Share users, groups, policies and keys.
    #[arg(long, help_heading = HEADING)]
    accounts: bool,
    /// Do not share users, groups, policies and keys.
    #[arg(long, conflicts_with = "accounts", help_heading = HEADING)]
    no_accounts: bool,
    /// Let the peers introduce further sites.
    #[arg(long, help_heading = HEADING)]
    introductions: bool,
    /// Do not let the peers introduce further sites.
    #[arg(long, conflicts_with = "introductions", help_heading = HEADING)]
    no_introductions: bool,
    /// Ask the peers for an object that has not arrived yet, so that a client can read its new object at any site.
    #[arg(long, help_heading = HEADING)]
    read_from_peers: bool,
    /// Answer 404 for an object that has not arrived yet.
    #[arg(long, conflicts_with = "read_from_peers", help_heading = HEADING)]
    no_read_from_peers: bool,
    /// Let each site decide its own conditional writes with `within-site`. They then never need another site, but two sites can
    /// grant the same lock. The default is across-sites.
    #[arg(long, value_name = "WHERE", value_parser = ["across-sites", "within-site"], help_heading = HEADING)]
    exclusive: Option<String>,
    /// Set each bucket's recovery point objective, such as 5m, or `none`.
    #[arg(long, value_name = "DURATION", help_heading = HEADING)]
    rpo: Option<String>,
    /// Limit the bytes per second for each bucket and peer, such as 10Mi, or `none`.
    #[arg(long, value_name = "RATE", help_heading = HEADING, value_parser = crate::shared::resource::rate)]
    bandwidth_limit: Option<String>,
}

/// The value of `--recovery-window` or `--history-window`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Window {
    Days(u32),
    None,
    /// The bucket keeps its versions.
    Forever,
    /// The site or the bucket has no setting of its own.
    Auto,
}

impl Window {
    pub fn days(self) -> Option<u32> {
        if let Window::Days(days) = self { Some(days) } else { None }
    }
}

fn parse_recovery_window(text: &str) -> Result<Window, &'static str> {
    match text {
        window::NONE => Ok(Window::None),
        "auto" => Ok(Window::Auto),
        window::FOREVER => {
            Err("a recovery window is a number of days; to keep all versions, use --history-window forever")
        }
        _ => parse_days(text).map(Window::Days),
    }
}

fn parse_history_window(text: &str) -> Result<Window, &'static str> {
    if text == window::FOREVER { Ok(Window::Forever) } else { parse_recovery_window(text) }
}

/// Returns what a resource has for a value of `--ordering`.
pub(crate) fn ordering_value(option: &str) -> Option<&'static str> {
    (option != "auto").then_some(if option == "none" { "None" } else { "CommitOrder" })
}

fn switch(on: bool, off: bool) -> Option<Json> {
    (on || off).then(|| json!(if on { "Enabled" } else { "Disabled" }))
}

impl SiteOptions {
    /// Returns the path and new value of each field that the options set. Null removes a field.
    fn fields(&self) -> Vec<(&'static str, Json)> {
        let text = |text: &String| if text == "none" { Json::Null } else { json!(text) };
        let list = |list: &[String]| {
            (!list.is_empty()).then(|| json!(Vec::from_iter(list.iter().filter(|it| !it.is_empty()))))
        };
        let window = |window: Window| json!(window.days().map(|days| format!("{days}d")));
        // Only the site knows whether it may be without a recovery window.
        let recovery = |value: Window| if value == Window::None { json!(window::NONE) } else { window(value) };
        let exclusive = |option: &str| json!((option == "within-site").then(|| json!({"exclusive": "WithinSite"})));
        let fields = [
            ("buckets.include", list(&self.include)),
            ("buckets.exclude", list(&self.exclude)),
            ("settings", switch(self.settings, self.no_settings)),
            ("accounts", switch(self.accounts, self.no_accounts)),
            ("introductions", switch(self.introductions, self.no_introductions)),
            ("historyWindow", self.history_window.map(window)),
            ("recoveryWindow", self.recovery_window.map(recovery)),
            ("template.readFromPeers", switch(self.read_from_peers, self.no_read_from_peers)),
            ("template.ordering", self.ordering.as_deref().map(|option| json!(ordering_value(option)))),
            ("template.conditionalWrites", self.exclusive.as_deref().map(exclusive)),
            ("template.recoveryPointObjective", self.rpo.as_ref().map(text)),
            ("template.bandwidthLimit", self.bandwidth_limit.as_ref().map(text)),
        ];
        fields.into_iter().filter_map(|(path, value)| Some((path, value?))).collect()
    }

    /// Whether any option other than `--all` is given.
    pub fn are_given(&self) -> bool {
        !self.fields().is_empty()
    }

    pub fn excludes(&self) -> bool {
        !self.exclude.is_empty()
    }

    /// Whether all given options also apply to a single bucket.
    pub fn suit_one_bucket(&self) -> bool {
        let windows = [self.history_window, self.recovery_window].into_iter().filter_map(|window| window?.days());
        self.fields().len() == windows.count() + usize::from(self.ordering.is_some())
    }

    /// Returns why no site can do what the options ask for, if that is so.
    pub fn objection(&self) -> Option<&'static str> {
        let checks = [
            (
                self.no_version_deletes,
                "permanent deletes can no longer stay at one site, because the peers would keep serving what was deleted. Each \
                 site keeps those versions for its recovery window; omit --no-version-deletes",
            ),
            (
                !self.all && self.exclusive.is_some(),
                "--exclusive needs --all. For one bucket, set `conditionalWrites: {exclusive: WithinSite}` in its ReplicationRule \
                 at every site",
            ),
            (
                self.all && self.history_window == Some(Window::Forever),
                "forever applies only to a named bucket; with --all, use a number of days or auto",
            ),
        ];
        checks.into_iter().find_map(|(applies, why)| applies.then_some(why))
    }

    /// Returns the request that changes one bucket at this site. There, no history window is a setting of its own.
    pub fn request_for_bucket(&self, bucket: &str) -> SiteRequest {
        let mut request = SiteRequest { bucket: Some(bucket.into()), ..self.request(Vec::new()) };
        if matches!(self.history_window, Some(Window::None | Window::Forever)) {
            request.spec.insert("historyWindow".into(), window::FOREVER.into());
        }
        request
    }

    pub fn request(&self, peers: Vec<SitePeer>) -> SiteRequest {
        let mut spec = Json::Object(Map::new());
        for (path, value) in self.fields() {
            *path.split('.').fold(&mut spec, |parent, name| &mut parent[name]) = value;
        }
        if peers.is_empty() && self.excludes() {
            // The site adds to its list, so it must see the empty entry that clears it.
            spec["buckets"]["exclude"] = json!(self.exclude);
        }
        SiteRequest { peers, spec: spec.as_object().cloned().unwrap_or_default(), ..SiteRequest::default() }
    }
}
