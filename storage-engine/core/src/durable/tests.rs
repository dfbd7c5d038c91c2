use super::*;
use std::fs::Permissions;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o777
}

#[test]
fn a_reader_of_a_replaced_file_still_gets_all_of_the_old_contents() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    for write in [write, write_output] {
        write(&path, "old", ORDINARY).unwrap();
        let reader = File::open(&path).unwrap();
        write(&path, "new", ORDINARY).unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "old");
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}

#[test]
fn a_failed_write_leaves_no_temporary_file() {
    let dir = tempfile::tempdir().unwrap();
    create_private_dir_all(&dir.path().join("a/b")).unwrap();
    assert_eq!(mode(&dir.path().join("a")), 0o700);
    assert_eq!(write(&dir.path().join("a"), "text", SECRET).unwrap_err().kind(), ErrorKind::IsADirectory);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}

#[test]
fn an_output_file_keeps_its_mode_unless_it_gets_a_secret() {
    let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::set_permissions(&file, Permissions::from_mode(0o664)).unwrap();
    write_output(&file, "text", ORDINARY).unwrap();
    assert_eq!(mode(&file), 0o664);
    write_output(&file, "key", SECRET).unwrap();
    assert_eq!(mode(&file), 0o600);
}

#[test]
fn output_reaches_the_target_of_a_link_and_a_pipe() {
    let dir = tempfile::tempdir().unwrap();
    let link = dir.path().join("link");
    symlink(Path::new("target"), &link).unwrap();
    for text in ["a long text", "short"] {
        write_output(&link, text, ORDINARY).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join("target")).unwrap(), text);
    }
    let (reader, writer) = io::pipe().unwrap();
    write_output(Path::new(&format!("/dev/fd/{}", writer.as_raw_fd())), "text", ORDINARY).unwrap();
    drop(writer);
    assert_eq!(io::read_to_string(reader).unwrap(), "text");
}
