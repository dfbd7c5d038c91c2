//! Why a site is not ready for a switch, in parts that the coordinator can address to that site. Pure.
use isthmus_report::verdict::{Remedy, at_site};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most characters of each part of a peer's obstacle that are kept.
const CHARS_MAX: usize = 1_000;

/// Why one site is not ready for a switch, with the commands that help.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::operations::failover) struct Obstacle {
    what: String,
    /// The command that shows more at that site.
    see: Option<String>,
    /// The buckets without which the switch could go on, separated by commas.
    skip: Option<String>,
    /// Whether the obstacle remains however long the switch waits.
    pub is_lasting: bool,
}

impl Obstacle {
    pub fn new(what: impl Into<String>) -> Self {
        Obstacle { what: what.into(), ..Obstacle::default() }
    }

    pub fn see(self, command: &str) -> Self {
        Obstacle { see: Some(command.into()), ..self }
    }

    pub fn or_skip(self, buckets: &str) -> Self {
        Obstacle { skip: Some(buckets.into()), ..self }
    }

    pub fn lasting(self) -> Self {
        self.lasting_if(true)
    }

    pub fn lasting_if(self, is_lasting: bool) -> Self {
        Obstacle { is_lasting, ..self }
    }

    /// Converts the error of a failed check into an obstacle. Any error that is not already an obstacle counts as temporary.
    pub fn of(error: anyhow::Error) -> Self {
        error.downcast::<Obstacle>().unwrap_or_else(|error| Obstacle::new(error.to_string()))
    }

    /// Truncates the obstacle's texts, to limit what a peer can make this site save.
    pub fn shortened(self) -> Self {
        let cut = |text: String| text.chars().take(CHARS_MAX).collect::<String>();
        Obstacle { what: cut(self.what), see: self.see.map(cut), skip: self.skip.map(cut), is_lasting: self.is_lasting }
    }

    /// Describes the obstacle of `site`. Every member may show the text, so each command names that site.
    pub fn at(&self, site: &str) -> String {
        let see = self.see.as_ref().map(|command| format!("; see `{command}` at {site}")).unwrap_or_default();
        format!("at {site}, {}{see}{}", at_site(&self.what, site), self.skip_advice())
    }

    /// Returns the advice to skip buckets, if that would help. It names the commands that have the option, because a
    /// drill of the whole site prints it too.
    fn skip_advice(&self) -> String {
        let Some(buckets) = &self.skip else { return String::new() };
        format!("; to go on anyway, add --skip {buckets} to `failover switch` or `failover active-active`")
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let see = self.see.as_ref().map(|command| format!("; see `{command}` there")).unwrap_or_default();
        let text = format!("{}{see}{}", self.what, self.skip_advice());
        let remedy = if self.is_lasting { Remedy::ManualAction(text) } else { Remedy::Waiting(text) };
        write!(f, "{remedy}")
    }
}

impl std::error::Error for Obstacle {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_of_a_golden_obstacle_name_the_site_that_has_it() {
        let golden = r#"{"what":"it has a backlog","see":"isthmus rule backlog","skip":"logs","is_lasting":false}"#;
        let obstacle = Obstacle::new("it has a backlog").see("isthmus rule backlog").or_skip("logs");
        assert_eq!(serde_json::to_string(&obstacle).unwrap(), golden);

        let text = serde_json::from_str::<Obstacle>(golden).unwrap().at("fra");
        let expected = "at fra, it has a backlog; see `isthmus rule backlog` at fra; to go on anyway, add --skip logs";
        assert!(text.starts_with(expected), "{text}");
    }

    #[test]
    fn a_lasting_obstacle_asks_for_manual_action() {
        let text = "manual action is needed: it is suspended; run: isthmus rule resume logs";
        let obstacle = Obstacle::new("it is suspended; run: isthmus rule resume logs").lasting();
        assert_eq!(Obstacle::of(obstacle.clone().into()).to_string(), text);
        assert_eq!(obstacle.at("fra"), "at fra, it is suspended; run at fra: isthmus rule resume logs");
    }
}
