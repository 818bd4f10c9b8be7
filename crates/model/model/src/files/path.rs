//! The paths and links that the files of a unit may have. None of them leads out of its directory.

/// The longest name that file systems accept, in bytes.
const MAX_NAME: usize = 255;
/// The longest path, in bytes. Linux accepts 4,096, including the directory on the machine.
const MAX_PATH: usize = 3072;

/// Why a unit cannot have a path or a link among its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The path is absolute, or has `..`.
    #[error("the path leaves the directory of the unit file")]
    Outside,
    /// The path has an empty name or `.`.
    #[error("the path must consist of the names of files and directories")]
    NotPlain,
    /// The path has a control character.
    #[error("the path has a control character")]
    Control,
    /// The path or one of its names is too long.
    #[error("a name may have {MAX_NAME} bytes, and a path {MAX_PATH}")]
    TooLong,
    /// The target of a link is absolute, or is above the directory.
    #[error("the link leaves the directory of the unit file; replace it with a copy of its target")]
    LinkOutside,
    /// The target of a link has `..` after a name. That name may be a link itself.
    #[error("the target of a link may have \"..\" only at its start")]
    LinkDetour,
}

/// Checks the path of a file, relative to the directory of the unit.
///
/// # Errors
/// The path may lead elsewhere, or a machine could not create it.
pub fn check_path(path: &str) -> Result<(), PathError> {
    check_text(path)?;
    if path.starts_with('/') {
        return Err(PathError::Outside);
    }
    path.split('/').try_for_each(|name| match name {
        ".." => Err(PathError::Outside),
        "" | "." => Err(PathError::NotPlain),
        name if name.len() > MAX_NAME => Err(PathError::TooLong),
        _ => Ok(()),
    })
}

/// Checks the target of the link at `path`, and returns the path that it names.
///
/// A target first goes up through the directories that contain the link, and then only down. So no
/// chain of such links leaves the directory either.
///
/// # Errors
/// The link may lead out of the directory.
pub fn check_link(path: &str, target: &str) -> Result<String, PathError> {
    check_text(target)?;
    if target.is_empty() || target.starts_with('/') {
        return Err(PathError::LinkOutside);
    }
    let mut names: Vec<&str> = path.split('/').collect();
    names.pop();
    let mut has_descended = false;
    for name in target.split('/') {
        match name {
            "" | "." => {}
            ".." if has_descended => return Err(PathError::LinkDetour),
            ".." => drop(names.pop().ok_or(PathError::LinkOutside)?),
            name => {
                names.push(name);
                has_descended = true;
            }
        }
    }
    Ok(names.join("/"))
}

fn check_text(text: &str) -> Result<(), PathError> {
    if text.len() > MAX_PATH {
        Err(PathError::TooLong)
    } else if text.contains(char::is_control) {
        Err(PathError::Control)
    } else {
        Ok(())
    }
}
