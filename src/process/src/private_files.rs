//! Protects the files of a server process from other users of the machine.
//!
//! `main.rs` sets a umask that makes new files private. This module lists the paths that a role uses, and allows group access
//! if one of them is in a setgid directory. It also tightens the permissions of files that an earlier release or a restore
//! left readable. Secret files that an administrator provides only cause a warning, because other programs may need to read
//! them too.
use isthmus_config as config;
use isthmus_journal as journal;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use storage_drive::{folder, parallel, permissions};
use storage_services::config::{KeyPlace, ReceiverKind, Settings};

/// How long the other drives are waited for once half of them have been checked. A hung drive must not delay the start.
const DRIVE_GRACE: Duration = Duration::from_millis(500);

/// The files and directories that this process uses and that may contain secrets or user data.
#[derive(Default)]
pub(super) struct PrivateFiles {
    drives: Vec<PathBuf>,
    audit_dir: Option<PathBuf>,
    /// The journal, the admin socket, and the directories beside the socket.
    state: Vec<PathBuf>,
    /// Directories that administrators own, and in which joining creates files.
    configuration: Vec<PathBuf>,
    /// Secret files that the process only reads.
    secrets: Vec<PathBuf>,
}

impl PrivateFiles {
    /// Lists the paths that the process uses. If one that it writes to is shared with a group, relaxes the umask to allow
    /// group access. Call this before any of the paths is created.
    pub(super) fn prepare(store: Option<&Settings>, replicator: Option<&config::Replicator>) -> PrivateFiles {
        let mut files = PrivateFiles::default();
        if let Some(store) = store {
            files.add_store(store);
        }
        if let Some(replicator) = replicator {
            files.add_replicator(replicator);
        }
        let mut written = files.audit_dir.iter().chain(&files.state).chain(&files.configuration);
        let has_shared_drive = on_drives(&files.drives, permissions::is_shared_with_group).contains(&true);
        if has_shared_drive || written.any(|path| permissions::is_shared_with_group(path)) {
            permissions::create_files_for_group();
        }
        files
    }

    /// Adds a secret file that the process only reads.
    pub(super) fn with_secret(mut self, file: &Path) -> PrivateFiles {
        self.secrets.push(file.to_owned());
        self
    }

    fn add_store(&mut self, store: &Settings) {
        self.drives = store.all_drives();
        self.audit_dir.clone_from(&store.audit_dir);
        let secrets = &mut self.secrets;
        secrets.extend(store.keys().map(|key| key.secret_key_file.clone()));
        secrets.extend(store.encryption_keys_file.clone());
        secrets.extend(store.s3_tls_dir.iter().map(|dir| dir.join("tls.key")));
        secrets.extend(store.console.iter().filter_map(|console| console.session_key_file.clone()));
        secrets.extend(store.console.iter().filter_map(|console| console.oidc.as_ref()?.client_secret_file.clone()));
        secrets.extend(store.tiers.iter().filter_map(|tier| tier.secret_key_file.clone()));
        let webhooks = store.encryption_vault.iter().chain(&store.audit_webhook);
        secrets.extend(webhooks.filter_map(|webhook| webhook.token_file.clone()));
        secrets.extend(store.event_receivers.iter().filter_map(|target| match &target.kind {
            ReceiverKind::Webhook(webhook) => webhook.token_file.clone(),
            kind => kind.broker()?.password_file.clone(),
        }));
        secrets.extend(store.web_identities.iter().filter_map(|issuer| match &issuer.keys {
            KeyPlace::Url { token_file, .. } => token_file.clone(),
            KeyPlace::File(_) => None,
        }));
    }

    fn add_replicator(&mut self, replicator: &config::Replicator) {
        match &replicator.journal {
            journal::Settings::Sqlite(file) => self.state.extend(["", "-wal", "-shm", "-journal"].map(|suffix| {
                let mut name = file.clone().into_os_string();
                name.push(suffix);
                PathBuf::from(name)
            })),
            journal::Settings::Postgres(database) => self.secrets.push(database.url_file.clone()),
        }
        let socket = &replicator.admin_socket;
        self.state.extend([socket.clone(), socket.with_file_name("drills"), socket.with_file_name("invitations")]);
        self.configuration.extend([replicator.rules_dir.clone(), replicator.refs_dir.clone()]);
        self.secrets.extend(replicator.join_token_file.iter().chain(&replicator.page_token_file).cloned());
        for secret in entries(&replicator.refs_dir.join("secrets")) {
            self.secrets.extend(["tls.key", "secretAccessKey"].map(|key| secret.join(key)));
        }
    }

    /// Removes other users' access to the process's existing files, and logs a warning for each file that stays readable.
    /// Call this after the files have been opened, so that a mistyped path does not change the files of another program.
    pub(super) fn restrict(mut self) {
        let mut paths = self.state;
        // The audit directory may be shared with other logs, so its own mode stays.
        let is_audit_file = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with("audit-") && name.ends_with(".jsonl") && !path.is_symlink()
        };
        paths.extend(self.audit_dir.iter().flat_map(|dir| entries(dir)).filter(is_audit_file));
        let restricted = on_drives(&self.drives, restrict_drive).iter().sum::<usize>()
            + paths.iter().filter(|path| restrict(path)).count();
        if restricted > 0 {
            tracing::info!(paths = restricted, "Made drive, journal or audit files inaccessible to other users.");
        }
        self.secrets.sort();
        self.secrets.dedup();
        for file in self.secrets.iter().filter(|file| permissions::is_world_readable(file)) {
            tracing::warn!(file = %file.display(), "A secret file is world-readable; restrict it with `chmod o= FILE`.");
        }
    }
}

/// Runs `work` on all drives in parallel, and returns the results of those that respond in time.
fn on_drives<T: Send + 'static>(drives: &[PathBuf], work: fn(&Path) -> T) -> Vec<T> {
    let jobs = drives.iter().cloned().map(|drive| move || work(&drive));
    let results = parallel::run_all(jobs, |done| (done.len() * 2 >= drives.len()).then_some(DRIVE_GRACE));
    results.into_iter().flatten().collect()
}

/// Restricts the files of one drive, and returns the number of paths whose mode changed.
fn restrict_drive(drive: &Path) -> usize {
    // Closing the top level closes everything below it, however many shard files there are.
    let mut paths = folder::top_level_paths(drive);
    // The root of a mounted volume often belongs to root, and holds nothing but the top level.
    if !paths.is_empty() && fs::metadata(drive).is_ok_and(|root| permissions::is_owned(&root)) {
        paths.insert(0, drive.to_owned());
    }
    paths.iter().filter(|path| restrict(path)).count()
}

/// Restricts one path and returns whether its mode changed. A failure is logged and does not stop the process.
fn restrict(path: &Path) -> bool {
    let keeps_group = path.ancestors().take(2).any(permissions::is_shared_with_group);
    permissions::restrict(path, keeps_group).unwrap_or_else(|error| {
        tracing::warn!(
            path = %path.display(),
            %error,
            "Cannot make private data inaccessible to other users; chown it to this process's user, or run `chmod go= PATH`."
        );
        false
    })
}

/// The entries of a directory; none if it cannot be read.
fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}
