//! Tests getting data back, and removing it for good: the recovery window, restores, views of the past and erasure.
pub mod adding_windows;
pub mod bucket_windows;
pub mod default_window;
pub mod erasure;
pub mod from_peers;
pub mod plans;
pub mod restore;
pub mod space;
pub mod views;
pub mod ways_in;
pub mod who_deleted;
pub mod window;
