//! The files of a directory in a request of the API.

use api_types::v2::DirectoryFile;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::limits::DIRECTORY;
use unitfile::UnitName;

use crate::desired::PER_OPTION;
use crate::{FileKind, Refusal, SourceFile, UnitDirectory};

impl From<SourceFile> for DirectoryFile {
    fn from(mut file: SourceFile) -> Self {
        // a Quadlet has become its service
        if let FileKind::Unit(name) = &file.kind {
            file.path.set_file_name(name.as_str());
        }
        let (text, base64) = match (file.kind, String::from_utf8(file.content)) {
            (FileKind::Other, _) => (None, None),
            (_, Ok(text)) if !text.contains('\0') => (Some(text), None),
            (_, Ok(text)) => (None, Some(STANDARD.encode(text))),
            (_, Err(error)) => (None, Some(STANDARD.encode(error.as_bytes()))),
        };
        DirectoryFile {
            path: file.path.to_string_lossy().into_owned(),
            text,
            base64,
            link: file
                .link_target
                .map_or_else(String::new, |target| target.to_string()),
        }
    }
}

impl UnitDirectory {
    /// Reads the files of a request.
    ///
    /// # Errors
    /// Everything that is wrong with the files.
    pub fn from_request(files: &[DirectoryFile]) -> Result<Self, Refusal> {
        let files: Vec<SourceFile> = files.iter().map(source_file).collect::<Result<_, _>>()?;
        // check the limit before parsing: parsed options take many times the memory of their text
        let least_size = PER_OPTION.saturating_mul(files.iter().map(count_options).sum());
        DIRECTORY
            .check(least_size)
            .map_err(|error| Refusal::new(error.to_string()))?;
        UnitDirectory::new(&files).map_err(Refusal::of_all)
    }
}

fn count_options(file: &SourceFile) -> usize {
    if matches!(file.kind, FileKind::Credential(_)) {
        return 0;
    }
    let text = unitfile::decode_lossy(&file.content);
    let lines = text.lines().filter(|line| line.contains('='));
    lines
        .filter(|line| !line.trim_start().starts_with(['#', ';']))
        .count()
}

fn source_file(file: &DirectoryFile) -> Result<SourceFile, Refusal> {
    let invalid = |problem: String| Refusal::new(format!("{}: {problem}", file.path));
    let path = file.path.as_str().into();
    let content = match (&file.text, &file.base64) {
        (Some(text), None) => text.clone().into_bytes(),
        (None, Some(encoded)) => STANDARD
            .decode(encoded)
            .map_err(|error| invalid(format!("invalid Base64: {error}")))?,
        (Some(_), Some(_)) => return Err(invalid("has both text and base64".to_owned())),
        (None, None) => {
            return Ok(SourceFile {
                path,
                kind: FileKind::Other,
                content: Vec::new(),
                link_target: None,
                parts: Vec::new(),
            });
        }
    };
    Ok(SourceFile {
        content,
        link_target: UnitName::parse(&file.link).ok(),
        parts: Vec::new(),
        ..SourceFile::new(path).map_err(|error| Refusal::of_all([error]))?
    })
}
