//! Starts a temporary PostgreSQL server for one test or benchmark. The data directory and Unix socket are removed when
//! the value is dropped. It needs `initdb` and `postgres`.
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A running temporary PostgreSQL server.
pub struct Server {
    child: Child,
    bin: PathBuf,
    dir: tempfile::TempDir,
}

impl Server {
    /// Creates a database cluster and starts it. `more` contains extra settings as `name=value`.
    ///
    /// # Errors
    /// Returns why PostgreSQL cannot run here.
    pub async fn start(more: &[&str]) -> Result<Server, String> {
        let bin = binaries().ok_or("PostgreSQL is not installed (apt-get install postgresql)")?;
        let dir = tempfile::Builder::new().prefix("pg").tempdir().map_err(|e| e.to_string())?;
        std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).map_err(|e| e.to_string())?;
        let data = dir.path().join("data");
        std::fs::create_dir(&data).map_err(|e| e.to_string())?;
        if is_root() {
            // PostgreSQL refuses to run as root; Debian's package creates the user `postgres`.
            let user =
                user_ids("postgres").ok_or("cannot run PostgreSQL as root, and the user postgres does not exist")?;
            for path in [dir.path(), &data] {
                chown(path, Some(user.0), Some(user.1)).map_err(|e| e.to_string())?;
            }
        }
        let made = as_user(&bin.join("initdb"))
            .args(["--username=isthmus", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync", "-D"])
            .arg(&data)
            .current_dir(dir.path())
            .output()
            .map_err(|e| format!("initdb: {e}"))?;
        if !made.status.success() {
            return Err(format!("initdb: {}", String::from_utf8_lossy(&made.stderr).trim()));
        }
        let log = std::fs::File::create(dir.path().join("log")).map_err(|e| e.to_string())?;
        let child = spawn(&bin, dir.path(), more, log)?;
        let mut server = Server { child, bin, dir };
        server.wait_ready().await?;
        Ok(server)
    }

    /// The URL of the server.
    pub fn url(&self) -> String {
        format!("postgres:///postgres?host={}&user=isthmus", self.dir.path().display())
    }

    /// Writes the server's URL to a file, as the journal's settings require.
    pub fn url_file(&self) -> PathBuf {
        let file = self.dir.path().join("url");
        std::fs::write(&file, self.url()).expect("the temporary directory is writable");
        file
    }

    /// Stops the server without a shutdown, as a power cut would, and starts it again on the same files.
    pub async fn crash_and_restart(&mut self) {
        self.signal("QUIT");
        let log =
            std::fs::File::options().append(true).open(self.dir.path().join("log")).expect("the server log exists");
        self.child = spawn(&self.bin, self.dir.path(), &[], log).expect("PostgreSQL starts again");
        self.wait_ready().await.expect("PostgreSQL recovers from the crash");
    }

    /// Stops the server.
    pub fn stop(&mut self) {
        self.signal("QUIT");
    }

    fn signal(&mut self, name: &str) {
        if self.child.try_wait().ok().flatten().is_some() {
            return;
        }
        let pid = self.child.id().to_string();
        let _ = Command::new("kill").args(["-s", name, &pid]).status();
        let _ = self.child.wait();
    }

    async fn wait_ready(&mut self) -> Result<(), String> {
        let ready = async {
            loop {
                let probe = Command::new(self.bin.join("pg_isready")).arg("-q").arg("-h").arg(self.dir.path()).status();
                if probe.is_ok_and(|s| s.success()) {
                    return Ok(());
                }
                if self.child.try_wait().ok().flatten().is_some() {
                    let log = std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
                    return Err(format!("postgres exited during startup: {}", log.trim()));
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(120), ready)
            .await
            .map_err(|_| "timed out waiting for postgres to accept connections")?
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}

fn spawn(bin: &Path, dir: &Path, more: &[&str], log: std::fs::File) -> Result<Child, String> {
    let mut command = as_user(&bin.join("postgres"));
    command.arg("-D").arg(dir.join("data")).arg("-k").arg(dir).args(["-c", "listen_addresses="]);
    for setting in more {
        command.args(["-c", setting]);
    }
    let out = log.try_clone().map_err(|e| e.to_string())?;
    command.current_dir(dir).stdin(Stdio::null()).stdout(out).stderr(log);
    command.spawn().map_err(|e| format!("postgres: {e}"))
}

/// A command that runs as this user, or as `postgres` if this user is root. It ends with its parent process.
fn as_user(program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    if is_root() {
        command.args(["--reuid=postgres", "--regid=postgres", "--init-groups"]);
    }
    command.args(["--pdeathsig=QUIT", "--"]).arg(program);
    command
}

fn is_root() -> bool {
    id(&["-u"]) == Some(0)
}
fn user_ids(name: &str) -> Option<(u32, u32)> {
    Some((id(&["-u", name])?, id(&["-g", name])?))
}
fn id(args: &[&str]) -> Option<u32> {
    let out = Command::new("id").args(args).output().ok()?;
    String::from_utf8(out.stdout).ok()?.trim().parse().ok()
}

/// Finds the directory of `initdb` and `postgres`: Debian's newest version, or else the first in `PATH`.
fn binaries() -> Option<PathBuf> {
    let mut folders: Vec<PathBuf> = std::fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path().join("bin")))
        .collect();
    folders.sort();
    folders.reverse();
    folders.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    folders.into_iter().find(|f| f.join("initdb").is_file() && f.join("postgres").is_file())
}
