//! Refuses shell variables such as `$HOME` in settings. No shell expands them in a configuration file or in a
//! container's environment, so they would become the names of folders.

use std::path::Path;

/// Accepts a path that exists up to its variable, because the folder may hold a store.
pub(crate) fn check_expanded(path: &Path) -> Result<(), String> {
    let mut unexpanded = path.ancestors().filter(|it| !it.exists());
    let variable = unexpanded.find_map(|it| {
        let name = it.file_name()?.to_str()?;
        let is_name = |it: char| it.is_ascii_uppercase() || it == '{';
        name.strip_prefix('$')?.starts_with(is_name).then_some(name)
    });
    match variable {
        Some(variable) => Err(format!(
            "`{variable}` looks like a shell variable, but is not expanded here: write its value, or `~` for the home folder"
        )),
        None => Ok(()),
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
            ("storage_node.drives = ['/a', '/mnt/${DISK}']", "`${DISK}`"),
            ("metadata.url = '$DATABASE_URL'", "metadata.url: `$DATA"),
        ] {
            let message = Config::parse(text).unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
