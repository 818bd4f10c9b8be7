//! Node.js: npm, Yarn or pnpm, and the build scripts that Heroku runs.

use serde_json::Value;

use super::Part;
use super::version::{self, Named};
use crate::{Converter, Place, advice};

const FILE: &str = "package.json";

/// The series with long-term support, in the order of preference.
const SERIES: [&str; 7] = ["24", "22", "26", "20", "18", "16", "14"];

/// What nvm calls them.
const CODE_NAMES: [(&str, &str); 6] = [
    ("fermium", "14"),
    ("gallium", "16"),
    ("hydrogen", "18"),
    ("iron", "20"),
    ("jod", "22"),
    ("krypton", "24"),
];

const VERSION_FILES: [(&str, &str); 3] = [
    (".nvmrc", ""),
    (".node-version", ""),
    (".tool-versions", "nodejs "),
];

/// The scripts that an installation runs. They may need any file of the project.
const INSTALL_SCRIPTS: [&str; 5] = [
    "heroku-prebuild",
    "preinstall",
    "install",
    "postinstall",
    "prepare",
];

/// The directories into which frameworks build their assets.
const ASSETS: [(&str, &str); 3] = [
    ("next", ".next/static"),
    ("react-scripts", "build/static"),
    ("vite", "dist/assets"),
];

fn package(converter: &Converter<'_>) -> Value {
    serde_json::from_str(&converter.text(FILE)).unwrap_or_default()
}

/// Whether the project uses Yarn 2 or later.
fn has_modern_yarn(converter: &Converter<'_>) -> bool {
    converter.text("yarn.lock").contains("__metadata:") || converter.project.has(".yarnrc.yml")
}

/// Whether a project in another language needs Node.js. Rails runs Yarn itself.
pub(super) fn builds_assets(converter: &Converter<'_>) -> bool {
    let scripts = &package(converter)["scripts"];
    ["build", "heroku-postbuild"]
        .iter()
        .any(|it| scripts[it].is_string())
        || (converter.project.has(FILE) && converter.project.has("Gemfile"))
}

pub(super) fn part(converter: &mut Converter<'_>) -> Part {
    let (text, package) = (converter.text(FILE), package(converter));
    let engine = package["engines"]["node"].as_str().map(|range| Named {
        place: advice::place_of(FILE, &text, "\"engines\""),
        text: range.to_owned(),
    });
    let alias = converter.text(".nvmrc");
    let alias = CODE_NAMES
        .iter()
        .find(|(name, _)| alias.trim().strip_prefix("lts/") == Some(name));
    let alias = alias.map(|(_, series)| Named {
        place: Place::new(".nvmrc", 1),
        text: (*series).to_owned(),
    });
    let named = alias.or(converter.named_version(&VERSION_FILES)).or(engine);
    let range = named
        .as_ref()
        .map_or("", |it| it.text.trim_start_matches('v'));
    let is_exact =
        version::numbers(range).len() == 3 && version::joined(&version::numbers(range)) == range;
    let series = if is_exact {
        range.to_owned()
    } else {
        version::choose(range, &SERIES)
    };
    let (image, origin) = converter.language_image("node", (&series, named.as_ref()), &[18, 16]);

    let (manager, setup, install) = installation(converter, &package);
    let has_script = |name: &&str| package["scripts"][name].is_string();
    let needs_project = INSTALL_SCRIPTS.iter().any(has_script)
        || !package["workspaces"].is_null()
        || has_modern_yarn(converter)
        || ["pnpm-workspace.yaml", "patches", "prisma"]
            .iter()
            .any(|it| converter.project.has(it))
        || ["\"file:", "\"link:"].iter().any(|it| text.contains(it));
    let manifests = [
        FILE,
        "package-lock.json",
        "npm-shrinkwrap.json",
        "yarn.lock",
        "pnpm-lock.yaml",
        ".npmrc",
        ".yarnrc",
    ];
    let run = |script: &str| format!("{manager} run {script}");
    let before = Some("heroku-prebuild").filter(has_script).map(run);
    let build = ["heroku-postbuild", "build"]
        .into_iter()
        .find(has_script)
        .map(run);
    let uses = |name: &str| {
        ["dependencies", "devDependencies"]
            .iter()
            .any(|it| !package[it][name].is_null())
    };
    let assets = ASSETS
        .iter()
        .find(|(framework, _)| build.is_some() && uses(framework));
    let mut packages = converter.packages_for("", &[]);
    // node-gyp builds native modules with Python
    packages.push("python3".to_owned());
    packages.extend(uses("prisma").then(|| "openssl".to_owned()));
    Part {
        image,
        origin,
        packages,
        setup: setup
            .into_iter()
            .chain(["ENV NODE_ENV=production PATH=/app/node_modules/.bin:$PATH".to_owned()])
            .collect(),
        manifests: if needs_project {
            Vec::new()
        } else {
            converter.existing(&manifests)
        },
        install: before
            .into_iter()
            .chain([install.to_owned()])
            .filter(|_| !package.is_null())
            .collect(),
        build: Vec::from_iter(build),
        assets: Vec::from_iter(assets.map(|(_, directory)| (*directory).to_owned())),
    }
}

/// Returns the package manager, the instruction that provides it, and its command. The build needs the
/// dependencies for development too.
fn installation(
    converter: &mut Converter<'_>,
    package: &Value,
) -> (&'static str, Option<String>, &'static str) {
    let has = |file| converter.project.has(file);
    let pinned = |name: &str| {
        let named = package["packageManager"]
            .as_str()
            .and_then(|it| it.strip_prefix(name));
        let numbers = version::numbers(named?.strip_prefix('@')?);
        Some(version::joined(&numbers)).filter(|it| !it.is_empty())
    };
    let global = |package: &str| Some(format!("RUN npm install --global --force {package}"));
    if has("pnpm-lock.yaml") {
        let format = version::numbers(
            converter
                .text("pnpm-lock.yaml")
                .lines()
                .next()
                .unwrap_or_default(),
        );
        let version = pinned("pnpm").unwrap_or_else(|| match format.first() {
            Some(..=5) => "7".to_owned(),
            Some(6) => "8".to_owned(),
            _ => "10".to_owned(),
        });
        (
            "pnpm",
            global(&format!("pnpm@{version}")),
            "pnpm install --frozen-lockfile --prod=false",
        )
    } else if has_modern_yarn(converter) {
        ("yarn", global("corepack"), "yarn install --immutable")
    } else if has("yarn.lock") {
        (
            "yarn",
            global("yarn@1"),
            "yarn install --frozen-lockfile --production=false && yarn cache clean",
        )
    } else if has("package-lock.json") || has("npm-shrinkwrap.json") {
        (
            "npm",
            None,
            "npm ci --include=dev && npm cache clean --force",
        )
    } else {
        if let Some(file) = ["bun.lock", "bun.lockb"].into_iter().find(|it| has(it)) {
            converter.note(Place::of_file(file), "npm installs the dependencies, and ignores this file; to use Bun, edit the Dockerfile");
        }
        (
            "npm",
            None,
            "npm install --include=dev && npm cache clean --force",
        )
    }
}

pub(super) fn default_web(converter: &Converter<'_>) -> Option<String> {
    let has_start =
        package(converter)["scripts"]["start"].is_string() || converter.project.has("server.js");
    // Yarn's later versions install no `node_modules` by default
    let manager = if has_modern_yarn(converter) {
        "yarn"
    } else {
        "npm"
    };
    has_start.then(|| format!("{manager} start"))
}
