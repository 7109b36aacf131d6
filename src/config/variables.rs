//! Refuses shell variables such as `$HOME` in settings. No shell expands them in a configuration file or in a
//! container's environment, so they would become the names of folders.

use std::path::{Path, PathBuf};

/// Fails if `path` contains a shell variable. A folder that already exists under that literal name
/// is accepted, because it may hold a store.
pub(crate) fn check_expanded(path: &Path) -> Result<(), String> {
    // The password in a URL may contain a dollar sign.
    let is_url = path.to_string_lossy().contains("://");
    let variable = path.ancestors().find_map(|it| {
        let (before, after) = it.file_name()?.to_str()?.split_once('$')?;
        let is_name = |it: char| it.is_ascii_alphanumeric() || it == '_';
        let name = match after.chars().next()? {
            '{' | '(' => &after[..=after.find(['}', ')'])?],
            'A'..='Z' | 'a'..='z' if before.is_empty() || !is_url => {
                after.split(|it| !is_name(it)).next()?
            }
            _ => return None,
        };
        // Access the file system only after a variable is found, because the access could hang on a
        // failing drive.
        (!it.exists()).then(|| format!("${name}"))
    });
    match variable {
        Some(variable) => Err(format!(
            "`{variable}` looks like a shell variable, but is not expanded here: write its value, or `~` for the home folder"
        )),
        None => Ok(()),
    }
}

/// Checks the path of a folder that may be created, and expands `~`.
pub(crate) fn folder_path(path: PathBuf) -> Result<PathBuf, String> {
    check_expanded(&path)?;
    let text = path.to_string_lossy();
    let mistake = match text.strip_prefix('~') {
        _ if text.contains("://") => "is a URL, but this setting needs a folder",
        Some(rest) if !rest.is_empty() && !rest.starts_with('/') => {
            "is not expanded to that user's home folder: write the full path"
        }
        _ => return Ok(super::expand_home(path)),
    };
    match path.exists() {
        true => Ok(path),
        false => Err(format!("`{text}` {mistake}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn a_variable_is_refused_unless_a_folder_has_its_name() {
        let folder = tempfile::tempdir().unwrap();
        let store = folder.path().join("$HOME/store");
        assert!(check_expanded(&store).unwrap_err().contains("`$HOME`"));
        std::fs::create_dir(folder.path().join("$HOME")).unwrap();
        assert_eq!(check_expanded(&store), Ok(()));
        assert_eq!(check_expanded("postgres://a:b$C@host/d".as_ref()), Ok(()));
    }

    #[test]
    fn the_message_names_the_setting() {
        for (text, expected) in [
            ("cluster.data = '$HOME/store'", "cluster.data: `$HOME`"),
            ("audit.target = '/var/log/audit-${N}.log'", "`${N}`"),
            ("metadata.servers = [{ name = '$(POD)' }]", "`$(POD)`"),
            ("metadata.url = 'postgres://a:${PASS}@b/c'", "`${PASS}`"),
            ("cluster.data = 's3://bucket/x'", "is a URL"),
            ("cluster.data = '~root/store'", "write the full path"),
            ("metadata.url = '$DATABASE_URL'", "metadata.url: `$DATA"),
        ] {
            let message = Config::parse(text).unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
