//! Ruby: Bundler, and the assets of Rails.

use super::{Part, version};
use crate::{Converter, Place, advice};

const DEFAULT: &str = "3.4";

const VERSION_SOURCES: [(&str, &str); 4] = [
    (".ruby-version", ""),
    ("Gemfile.lock", "ruby "),
    (".tool-versions", "ruby "),
    ("Gemfile", "ruby "),
];

const LIBRARIES: [(&str, &str); 6] = [
    ("psych", "libyaml-dev"),
    ("pg", "libpq-dev"),
    ("mysql2", "default-libmysqlclient-dev"),
    ("sqlite3", "libsqlite3-dev"),
    ("ruby-vips", "libvips"),
    ("mini_magick", "imagemagick"),
];

/// Sprockets gives its manifest a random name, and would choose that of the previous release.
const NAME_MANIFEST: &str = "find public/assets -name '.sprockets-manifest-*' \\\n        \
    -exec mv {} public/assets/.sprockets-manifest-00000000000000000000000000000000.json ';'";

pub(super) fn part(converter: &mut Converter<'_>) -> Part {
    let named = converter.named_version(&VERSION_SOURCES);
    let version = match &named {
        Some(named) if !named.text.starts_with('>') => {
            version::joined(&version::numbers(&named.text))
        }
        _ => DEFAULT.to_owned(),
    };
    let (image, origin) = converter.language_image("ruby", (&version, named.as_ref()), &[3, 1, 4]);
    let gemfile = converter.text("Gemfile");
    let lock = converter.text("Gemfile.lock") + &gemfile;
    let (gems, own_words) = (advice::words(&lock), advice::words(&gemfile));
    let needs_project = [
        "gemspec",
        "path",
        "eval_gemfile",
        "require_relative",
        "file",
        "load",
    ]
    .iter()
    .any(|word| own_words.contains(*word));
    let manifests = ["Gemfile", "Gemfile.lock", ".ruby-version"];
    let mut part = Part {
        image,
        origin,
        packages: converter.packages_for(&lock, &LIBRARIES),
        setup: vec![
            "RUN install -d -o app -g app /opt/bundle\n\
             ENV BUNDLE_PATH=/opt/bundle BUNDLE_WITHOUT=development:test RACK_ENV=production RAILS_ENV=production \\\n    \
             RAILS_LOG_TO_STDOUT=1 RAILS_SERVE_STATIC_FILES=1 LANG=C.UTF-8 PATH=/app/bin:$PATH"
                .to_owned(),
        ],
        manifests: if needs_project { Vec::new() } else { converter.existing(&manifests) },
        install: vec!["bundle install".to_owned()],
        ..Part::default()
    };
    if gems.contains("railties") || gems.contains("rails") {
        converter.generate_secret("SECRET_KEY_BASE", Place::of_file("Gemfile"));
        part.build.push("mkdir -p log tmp/pids".to_owned());
    }
    if ["propshaft", "sprockets-rails", "webpacker", "shakapacker"]
        .iter()
        .any(|it| gems.contains(*it))
    {
        part.build
            .push("SECRET_KEY_BASE=unused bundle exec rails assets:precompile".to_owned());
        part.assets.push("public/assets".to_owned());
    }
    if gems.contains("sprockets-rails") {
        part.build
            .push(format!("mkdir -p public/assets && {NAME_MANIFEST}"));
    }
    part
}

pub(super) fn default_web(converter: &Converter<'_>) -> Option<String> {
    let server = if converter.project.has("bin/rails") {
        "rails server -b"
    } else {
        "rackup -o"
    };
    converter
        .project
        .has("config.ru")
        .then(|| format!("bundle exec {server} 0.0.0.0 -p $PORT"))
}
