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
        let dir = server_directory()?;
        let data = dir.path().join("data");
        let made = as_user(&bin.join("initdb"))
            .args(["--username=isthmus", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync", "-D"])
            .arg(&data)
            .current_dir(dir.path())
            .output()
            .map_err(|e| format!("initdb: {e}"))?;
        if !made.status.success() {
            return Err(format!("initdb: {}", String::from_utf8_lossy(&made.stderr).trim()));
        }
        Server::run(bin, dir, more).await
    }

    async fn run(bin: PathBuf, dir: tempfile::TempDir, more: &[&str]) -> Result<Server, String> {
        let log = std::fs::File::create(dir.path().join("log")).map_err(|e| e.to_string())?;
        let child = spawn(&bin, dir.path(), more, log)?;
        let mut server = Server { child, bin, dir };
        server.wait_ready().await?;
        Ok(server)
    }

    /// Starts a standby that has all commits so far, and follows this server until it is stopped.
    pub async fn start_standby(&self) -> Server {
        let dir = server_directory().expect("create a directory");
        let mut copy = as_user(&self.bin.join("pg_basebackup"));
        copy.args(["--username=isthmus", "--write-recovery-conf", "--checkpoint=fast", "--no-sync", "-h"]);
        copy.arg(self.dir.path()).arg("-D").arg(dir.path().join("data")).current_dir(dir.path());
        assert!(copy.status().expect("run pg_basebackup").success());
        Server::run(self.bin.clone(), dir, &[]).await.expect("the standby starts")
    }

    /// Loses this server, and promotes `standby` at its address.
    pub async fn fail_over_to(&mut self, mut standby: Server) {
        self.stop();
        standby.stop();
        let data = self.dir.path().join("data");
        std::fs::remove_dir_all(&data).expect("remove the primary's data");
        std::fs::rename(standby.dir.path().join("data"), &data).expect("move the standby's data");
        self.crash_and_restart().await;
        assert_eq!(self.query("SELECT pg_promote()"), "t");
    }

    /// Runs a statement, and returns its output.
    pub fn query(&self, sql: &str) -> String {
        let output = Command::new(self.bin.join("psql")).args([&self.url(), "-XAtc", sql]).output().expect("run psql");
        assert!(output.status.success(), "{sql}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().into()
    }

    /// Starts PgBouncer in front of this server. `settings` has lines for its section `[pgbouncer]`.
    pub async fn start_pooler(&self, settings: &str) -> Pooler {
        let dir = server_directory().expect("create a directory");
        let (server, own) = (self.dir.path().display(), dir.path().display());
        let configuration = format!(
            "[databases]\npostgres = host={server} user=isthmus\n\
             [pgbouncer]\nunix_socket_dir = {own}\nlisten_port = 5432\nauth_type = any\n{settings}\n"
        );
        std::fs::write(dir.path().join("pgbouncer.ini"), configuration).expect("write the configuration");

        // Debian installs it outside the PATH of ordinary users.
        let program = ["/usr/sbin/pgbouncer", "/usr/bin/pgbouncer"].map(Path::new).into_iter().find(|it| it.is_file());
        let mut command = as_user(program.expect("PgBouncer is installed (apt-get install pgbouncer)"));
        let child = command.args(["-q", "pgbouncer.ini"]).current_dir(dir.path()).spawn().expect("start PgBouncer");
        let pooler = Pooler { child, dir };
        let listens = async {
            while !pooler.dir.path().join(".s.PGSQL.5432").exists() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_mins(1), listens).await.expect("PgBouncer listens");
        pooler
    }

    /// The URL of the server.
    pub fn url(&self) -> String {
        url_of(self.dir.path())
    }

    /// Writes the server's URL to a file, as the journal's settings require.
    pub fn url_file(&self) -> PathBuf {
        write_url(self.dir.path())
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
        tokio::time::timeout(Duration::from_mins(2), ready)
            .await
            .map_err(|_| "timed out waiting for postgres to accept connections")?
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A running PgBouncer.
pub struct Pooler {
    child: Child,
    dir: tempfile::TempDir,
}

impl Pooler {
    /// Writes the pooler's URL to a file.
    pub fn url_file(&self) -> PathBuf {
        write_url(self.dir.path())
    }
}

impl Drop for Pooler {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn url_of(socket_dir: &Path) -> String {
    format!("postgres:///postgres?host={}&user=isthmus", socket_dir.display())
}

fn write_url(socket_dir: &Path) -> PathBuf {
    let file = socket_dir.join("url");
    std::fs::write(&file, url_of(socket_dir)).expect("the temporary directory is writable");
    file
}

/// Creates a directory that belongs to the user of [`as_user`].
fn server_directory() -> Result<tempfile::TempDir, String> {
    let dir = tempfile::Builder::new().prefix("pg").tempdir().map_err(|e| e.to_string())?;
    std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).map_err(|e| e.to_string())?;
    if is_root() {
        // PostgreSQL refuses to run as root; Debian's package creates the user `postgres`.
        let user = user_ids("postgres").ok_or("cannot run PostgreSQL as root, and the user postgres does not exist")?;
        chown(dir.path(), Some(user.0), Some(user.1)).map_err(|e| e.to_string())?;
    }
    Ok(dir)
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
