//! The protocol that decides which site of a failover group is active. `machine` changes the types of `state`, which the sites
//! exchange, and `local` has what each keeps to itself.
mod forced;
mod incidents;
pub mod local;
mod machine;
mod state;

pub use incidents::{Incident, Incidents, Selection, Tally, later_changes};
pub use local::{Amendment, Joined, Local, Locals};
pub use machine::{Event, Plan, Refusal, Remedy};
pub use state::{Consent, EndedSwitch, FailoverTerm, Group, Outage, Patterns, Role, Switch};
