//! Python: pip, uv, Poetry or Pipenv, and the static files of Django.

use super::{Part, version};
use crate::{Converter, Place, advice};

/// The series in the order of preference: packages that a project has pinned lack wheels for later ones.
/// A project gets the latest patch release of its series.
const SERIES: [&str; 6] = ["3.12", "3.13", "3.14", "3.11", "3.10", "3.9"];

const VERSION_SOURCES: [(&str, &str); 7] = [
    (".python-version", ""),
    ("runtime.txt", "python-"),
    (".tool-versions", "python "),
    ("Pipfile", "python_version"),
    ("Pipfile", "python_full_version"),
    ("pyproject.toml", "requires-python"),
    ("pyproject.toml", "python ="),
];

const LIBRARIES: [(&str, &str); 8] = [
    ("psycopg2-binary", "libpq-dev"),
    ("psycopg", "libpq-dev"),
    ("psycopg2", "libpq-dev"),
    ("mysqlclient", "default-libmysqlclient-dev"),
    ("python-ldap", "libldap-dev libsasl2-dev"),
    ("python-magic", "libmagic1"),
    ("weasyprint", "libpango-1.0-0 libpangoft2-1.0-0"),
    ("pycairo", "libcairo2-dev"),
];

/// The servers that a Procfile starts by the name of their package.
const PROGRAMS: [&str; 6] = [
    "celery",
    "daphne",
    "gunicorn",
    "hypercorn",
    "uvicorn",
    "uwsgi",
];

/// Django's settings often insist on these, although collecting files uses none.
const PLACEHOLDERS: &str = "SECRET_KEY=unused DJANGO_SECRET_KEY=unused DATABASE_URL=postgres://unused/unused \\\n    REDIS_URL=redis://unused";

/// A Django project.
pub(crate) struct Django {
    /// The directory of `manage.py`, with a slash at its end unless it is empty.
    pub(crate) directory: String,
    /// The module that `manage.py` names, such as `shop.settings`.
    pub(crate) module: String,
    /// The lines of the settings without comments, each after its path and number.
    pub(crate) lines: Vec<(String, String)>,
}

impl Converter<'_> {
    pub(crate) fn django(&self) -> Option<Django> {
        let below = self.project.list("").into_iter().map(|name| name + "/");
        let mut directories = [String::new()].into_iter().chain(below);
        let directory = directories.find(|it| self.project.has(&format!("{it}manage.py")))?;
        let manage = self.text(&format!("{directory}manage.py"));
        let (_, rest) = manage.split_once("DJANGO_SETTINGS_MODULE")?;
        let module = rest.split(['"', '\'']).nth(2)?.to_owned();
        let path = format!("{directory}{}", module.replace('.', "/"));
        let package = path
            .rfind("settings")
            .map(|start| &path[..start + "settings".len()]);
        let package = package.unwrap_or(&path);
        let others = self
            .project
            .list(package)
            .into_iter()
            .map(|it| format!("{package}/{it}"));
        let mut lines = Vec::new();
        for file in [format!("{package}.py")].into_iter().chain(others) {
            let text = self.text(&file);
            let code = (1..)
                .zip(text.lines())
                .filter(|(_, line)| !line.trim().starts_with('#'));
            lines.extend(
                code.map(|(number, line)| (format!("{file}:{number}"), line.trim().to_owned())),
            );
        }
        Some(Django {
            directory,
            module,
            lines,
        })
    }

    /// The texts that list the dependencies.
    pub(crate) fn python_dependencies(&self) -> String {
        let more = self.project.list("requirements").into_iter();
        let files = [
            "requirements.txt",
            "pyproject.toml",
            "Pipfile",
            "setup.py",
            "uv.lock",
            "poetry.lock",
        ];
        let files = files
            .map(str::to_owned)
            .into_iter()
            .chain(more.map(|it| format!("requirements/{it}")));
        let text: String = files.map(|file| self.text(&file) + "\n").collect();
        let included = text
            .lines()
            .filter_map(|line| line.strip_prefix("-r "))
            .map(|it| it.trim().trim_start_matches("./"));
        String::from_iter(included.map(|file| self.text(file) + "\n")) + &text
    }
}

impl Django {
    /// The lines that assign a setting.
    pub(crate) fn setting<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = &'a (String, String)> {
        let assigns = move |line: &str| {
            line.strip_prefix(name)
                .is_some_and(|it| it.starts_with([' ', '=']))
        };
        self.lines.iter().filter(move |(_, line)| assigns(line))
    }
}

pub(super) fn part(converter: &mut Converter<'_>) -> Part {
    let named = converter.named_version(&VERSION_SOURCES);
    let series = version::choose(named.as_ref().map_or("", |it| &it.text), &SERIES);
    let (image, origin) = converter.language_image("python", (&series, named.as_ref()), &[3, 8]);
    let dependencies = converter.python_dependencies();
    if named.is_none() && converter.text("requirements.txt").contains("==") {
        let message = format!(
            "the project names no version of Python, and gets {series}; if a pinned package cannot be built, choose an earlier one in FROM"
        );
        converter.note(Place::of_file("requirements.txt"), message);
    }
    let mut part = Part {
        image,
        origin,
        packages: converter.packages_for(&dependencies, &LIBRARIES),
        ..installation(converter)
    };
    part.setup.push(
        "RUN python -m venv /opt/venv && chown -R app:app /opt/venv\n\
         ENV VIRTUAL_ENV=/opt/venv PATH=/opt/venv/bin:$PATH PYTHONPATH=/app PYTHONUNBUFFERED=1 \\\n    \
         PIP_NO_CACHE_DIR=1 FORWARDED_ALLOW_IPS=*"
            .to_owned(),
    );
    if let Some(django) = converter.django() {
        let root = django.setting("STATIC_ROOT").last();
        if let Some((_, line)) = root {
            let manage = format!(
                "python {}manage.py collectstatic --noinput",
                django.directory
            );
            part.build
                .push(format!("{PLACEHOLDERS} {}{manage}", settings(converter)));
            let names = Vec::from_iter(line.split(['"', '\'']).skip(1).step_by(2));
            if let [name] = names[..]
                && line.contains("BASE_DIR")
                && name
                    .chars()
                    .all(|char| char.is_ascii_alphanumeric() || "_-".contains(char))
            {
                part.assets.push(format!("{}{name}", django.directory));
            }
        }
        let words = django
            .lines
            .iter()
            .flat_map(|(_, line)| line.split(['"', '\'']).skip(1).step_by(2));
        for name in words.filter(|word| ["SECRET_KEY", "DJANGO_SECRET_KEY"].contains(word)) {
            converter.generate_secret(name, Place::of_file("manage.py"));
        }
    }
    name_missing_programs(converter, &dependencies);
    part
}

/// Chooses the settings with which the application will run, because they decide how files are collected.
fn settings(converter: &Converter<'_>) -> String {
    const NAME: &str = "DJANGO_SETTINGS_MODULE";
    let app: serde_json::Value =
        serde_json::from_str(&converter.text("app.json")).unwrap_or_default();
    let own = converter
        .variables
        .get(NAME)
        .map(|(_, value)| value.as_str());
    let module = own
        .or(app["env"][NAME].as_str())
        .or(app["env"][NAME]["value"].as_str());
    let module = module.filter(|it| it.split('.').all(crate::is_name));
    module.map(|it| format!("{NAME}={it} ")).unwrap_or_default()
}

/// Installs what the lock file names, with the program that has written it.
fn installation(converter: &Converter<'_>) -> Part {
    let has = |file| converter.project.has(file);
    let requirements = converter.text("requirements.txt");
    let (tool, manifests, command) = if has("uv.lock") {
        let command = "UV_PROJECT_ENVIRONMENT=/opt/venv uv sync --python /opt/venv --locked --no-default-groups --no-cache";
        ("uv", vec!["pyproject.toml", "uv.lock"], command)
    } else if has("poetry.lock") {
        let command = "poetry install --only main --no-interaction --no-cache";
        ("poetry", vec!["pyproject.toml", "poetry.lock"], command)
    } else if has("Pipfile.lock") && !has("requirements.txt") {
        let command =
            "pipenv requirements >/tmp/requirements.txt && pip install -r /tmp/requirements.txt";
        ("pipenv", vec!["Pipfile", "Pipfile.lock"], command)
    } else if has("requirements.txt") {
        let names_files = requirements.lines().any(|line| {
            ["-r", "-c", "-e", "--req", "--con", "--edit", "."]
                .iter()
                .any(|it| line.starts_with(it))
                || line.contains("file:")
        });
        let manifests = if names_files {
            vec![]
        } else {
            vec!["requirements.txt"]
        };
        ("", manifests, "pip install -r requirements.txt")
    } else if has("Pipfile") {
        ("pipenv", vec!["Pipfile"], "pipenv install --skip-lock")
    } else if has("pyproject.toml") || has("setup.py") {
        ("", vec![], "pip install --editable .")
    } else {
        return Part::default();
    };
    let (project, pipfile) = (converter.text("pyproject.toml"), converter.text("Pipfile"));
    let has_local_packages = [&project, &pipfile].iter().any(|it| {
        it.contains("path =") || it.contains("path=") || it.contains("[tool.uv.workspace]")
    });
    let manifests = if has_local_packages {
        Vec::new()
    } else {
        converter.existing(&manifests)
    };
    // the project itself is installed after its files are copied, if it is a package
    let (without_project, is_package) = match tool {
        _ if manifests.is_empty() => ("", false),
        "uv" => (" --no-install-project", project.contains("[build-system]")),
        "poetry" => (
            " --no-root",
            converter.project.has("src") || project.contains("[tool.poetry.scripts]"),
        ),
        _ => ("", false),
    };
    let install = vec![format!("{command}{without_project}")];
    Part {
        setup: Vec::from_iter(
            (!tool.is_empty()).then(|| format!("RUN pip install --no-cache-dir {tool}")),
        ),
        build: Vec::from_iter(is_package.then(|| command.to_owned())),
        manifests,
        install,
        ..Part::default()
    }
}

fn name_missing_programs(converter: &mut Converter<'_>, dependencies: &str) {
    let installed = advice::words(dependencies);
    let commands = converter
        .processes
        .values()
        .filter_map(|it| Some((it.place?, it.command.clone()?)));
    for (place, command) in Vec::from_iter(commands) {
        let is_missing = |word: &&str| PROGRAMS.contains(word) && !installed.contains(*word);
        if let Some(program) = command.split(' ').find(is_missing) {
            converter.note(place, format!("the dependencies do not name {program}, so the image may lack it; add it to them"));
        }
    }
}

/// Heroku has no default for Python. A Django project that installs gunicorn leaves no doubt.
pub(super) fn default_web(converter: &Converter<'_>) -> Option<String> {
    let django = converter.django()?;
    let (_, line) = django.setting("WSGI_APPLICATION").next()?;
    let (module, name) = line.split(['"', '\'']).nth(1)?.rsplit_once('.')?;
    let directory = django
        .directory
        .strip_suffix('/')
        .map(|it| format!("--chdir {it} "));
    advice::words(&converter.python_dependencies())
        .contains("gunicorn")
        .then(|| format!("gunicorn {}{module}:{name}", directory.unwrap_or_default()))
}
