//! Builds the commands that the first node prints for the others.
use super::TOKEN_VARIABLE;
use crate::serve::site::lines::quoted;
use crate::serve::site::{Args, S3_PORT};
use isthmus_config as config;
use isthmus_config::setup::node::{NewNode, members};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The distance between the S3 ports of nodes on one machine. It leaves room for node ports from 9002 upwards.
const S3_PORT_STEP: u16 = 100;

/// Whether `--listen` has port 0.
pub(super) fn picks_free_ports(args: &Args) -> bool {
    args.listen.as_ref().is_some_and(|text| config::address::listen(text, S3_PORT).is_ok_and(|s3| s3.port() == 0))
}

/// Returns the lines to print. `converted` lists all drives of a site that is being converted, and is otherwise empty.
///
/// The commands assume that all machines have the same paths. Nodes that share a machine get their own paths and ports.
pub(super) fn for_others(args: &Args, first: &NewNode<'_>, converted: &[PathBuf]) -> anyhow::Result<Vec<String>> {
    let (all, token) = (&first.token.members, first.token.text()?);
    let mut lines =
        vec!["The site serves S3 once all nodes have started. Keep the token in these commands secret.".into()];
    for (position, member) in all.iter().enumerate().skip(1) {
        let (name, host, is_here) = (&member.name, members::host(member), members::is_here(member));
        let neighbours =
            all[..position].iter().filter(|it| members::host(it) == host || (is_here && members::is_here(it)));
        let neighbours = neighbours.count() as u16;
        let own = |path: &Path| {
            let path =
                if path.file_name().is_some() { path.components().as_path() } else { Path::new(&first.token.site) };
            quoted(&if neighbours == 0 { path.display().to_string() } else { format!("{}-{name}", path.display()) })
        };
        let mut command = format!("  {TOKEN_VARIABLE}={token} isthmus serve {} --node {name}", own(first.dir));
        let mut heading = format!("On {host}, run:");
        if let Some(drives) = converted.chunks(first.token.drives_per_node).nth(position) {
            let drives = drives.iter().map(|drive| quoted(&drive.display().to_string())).collect::<Vec<_>>().join(" ");
            command += &format!(" --drives {drives}");
            if !is_here {
                heading = format!("Move {drives} to {host}, and run there:");
            }
        } else if !args.drives.is_empty() {
            let drives = args.drives.iter().map(|pattern| own(Path::new(pattern)));
            command += &format!(" --drives {}", drives.collect::<Vec<_>>().join(" "));
        }
        let mut s3 = first.s3_listen;
        s3.set_port(if picks_free_ports(args) { 0 } else { s3.port().saturating_add(neighbours * S3_PORT_STEP) });
        s3.set_ip(members::client_ip(member, &all[0], s3.ip()));
        if s3 != SocketAddr::from((Ipv4Addr::UNSPECIFIED, S3_PORT)) {
            command += &format!(" --listen {}", quoted(&s3.to_string()));
        }
        lines.extend([String::new(), heading, command]);
    }
    lines.push(String::new());
    Ok(lines)
}
