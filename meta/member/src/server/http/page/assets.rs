//! The web page: one file with its styles and scripts, so that a browser needs no further request.
//! The Chinese texts are a second file, which only a page in Chinese loads.
//!
//! The scripts are modules. They are joined into one by leaving out `import` and `export`, so each
//! name at the top of a script exists only once among all of them.

use std::sync::LazyLock;
use std::{borrow::Cow, io::Write as _};

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use codis_problems::TEXTS;
use codis_service::hex::hex;
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};

/// The page without its styles and scripts.
const FRAME: &str = include_str!("assets/index.html");
const STYLES: &str = include_str!("assets/app.css");
/// `texts` by their English text, and `refusals` by the rules of docs/reference/refusals.md.
const CHINESE: &str = include_str!("assets/chinese.json");
const ICON: &str = include_str!("assets/icon.svg");

macro_rules! scripts {
    ($($name:literal)+) => {
        [$(($name, include_str!(concat!("assets/", $name)))),+]
    };
}

/// The name and content of each script, in the order in which they run.
const SCRIPTS: &[(&str, &str)] = &scripts! {
    "live.js" "api.js" "dom.js" "words.js" "format.js" "dialogs.js" "tables.js" "polled.js"
    "consent.js"
    "charts.js" "lookup.js" "memory.js" "slots.js" "groups.js" "spares.js" "shape.js" "problems.js"
    "overview.js" "placement.js" "keys.js" "proxies.js" "members.js" "timeline.js" "backups.js"
    "settings.js" "users.js" "history.js" "main.js"
};

/// A file, ready to be sent.
struct Asset {
    kind: &'static str,
    text: Cow<'static, str>,
    packed: Vec<u8>,
    /// The ETag, derived from the content.
    tag: String,
    /// The browser loads and runs only what the page itself has, and no other site may embed it in
    /// a frame. [`policy`] adds where images may come from.
    policy: String,
}

impl Asset {
    fn new(kind: &'static str, text: Cow<'static, str>) -> Self {
        let hash = hex(&Sha256::digest(text.as_bytes())[..8]);
        let policy = format!(
            "default-src 'none'; script-src {}; style-src {}; connect-src 'self'; \
             base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
            sources(&text, "script"),
            sources(&text, "style")
        );
        Self { kind, packed: packed(&text), text, tag: format!("\"{hash}\""), policy }
    }
}

static PAGE: LazyLock<Asset> = LazyLock::new(|| {
    let scripts = joined(SCRIPTS);
    let text = FRAME.replace("/* app.css */", STYLES).replace("/* scripts */", &scripts);
    Asset::new("text/html; charset=utf-8", text.into())
});

static IMAGE: LazyLock<Asset> = LazyLock::new(|| Asset::new("image/svg+xml", ICON.into()));

/// The Chinese texts of the page and of every code, for `words.js`. Members send the English ones.
static TRANSLATIONS: LazyLock<Asset> = LazyLock::new(|| {
    let codes: serde_json::Value = TEXTS.iter().map(|(code, [_, text])| (code, *text)).collect();
    let all = format!(r#"{{"codes":{codes},"page":{CHINESE}}}"#);
    Asset::new("application/json", all.into())
});

/// The scripts as one.
fn joined(scripts: &[(&str, &str)]) -> String {
    let lines = scripts.iter().flat_map(|(_, text)| text.lines());
    let lines = lines.filter(|line| !line.starts_with("import "));
    lines.flat_map(|line| [line.strip_prefix("export ").unwrap_or(line), "\n"]).collect()
}

/// The hashes of the page's elements with this tag, as a source list of its security policy.
fn sources(page: &str, tag: &str) -> String {
    let (open, close) = (format!("<{tag}"), format!("</{tag}>"));
    let inner = page.split(&open).skip(1).filter_map(|rest| {
        let (content, _) = rest.split_once(&close)?;
        Some(content.split_once('>')?.1)
    });
    let hashes: Vec<String> = inner
        .map(|text| format!("'sha256-{}'", BASE64_STANDARD.encode(Sha256::digest(text))))
        .collect();
    if hashes.is_empty() { "'none'".into() } else { hashes.join(" ") }
}

fn packed(text: &str) -> Vec<u8> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::best());
    // Writing to memory cannot fail.
    let _ = packed.write_all(text.as_bytes());
    packed.finish().unwrap_or_default()
}

/// The page itself, for a browser that requests `/`. If this member dies, the page loads an image
/// from the `others` to find one that responds.
pub(in crate::server::http) fn index(headers: &HeaderMap, others: &[String]) -> Response {
    answer(&PAGE, headers, others)
}

/// The security policy of a file, with the members that images may also come from.
fn policy(asset: &Asset, images: &[String]) -> HeaderValue {
    let images = images.join(" ");
    let whole = HeaderValue::try_from(format!("{}; img-src 'self' {images}", asset.policy));
    whole.unwrap_or(HeaderValue::from_static("default-src 'none'"))
}

/// `GET /assets/icon.svg`
pub(super) async fn icon(headers: HeaderMap) -> Response {
    answer(&IMAGE, &headers, &[])
}

/// `GET /assets/chinese.json`
pub(super) async fn chinese(headers: HeaderMap) -> Response {
    answer(&TRANSLATIONS, &headers, &[])
}

/// Browsers revalidate a file on each load, and do not load it again while it is unchanged.
fn answer(asset: &'static Asset, headers: &HeaderMap, images: &[String]) -> Response {
    let constant = [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::VARY, "Accept, Accept-Encoding"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::ETAG, &asset.tag),
    ];
    let policy: [(HeaderName, HeaderValue); 1] =
        [(header::CONTENT_SECURITY_POLICY, policy(asset, images))];
    let known = headers.get(header::IF_NONE_MATCH).and_then(|value| value.to_str().ok());
    if known.is_some_and(|known| known.contains(&asset.tag)) {
        return (StatusCode::NOT_MODIFIED, constant, policy).into_response();
    }
    let kind = (header::CONTENT_TYPE, asset.kind);
    if takes_gzip(headers) {
        let encoding = (header::CONTENT_ENCODING, "gzip");
        return (constant, policy, [kind, encoding], asset.packed.as_slice()).into_response();
    }
    (constant, policy, [kind], &*asset.text).into_response()
}

/// Whether the client accepts gzip.
pub(super) fn takes_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.split(',').any(|one| one.trim().starts_with("gzip")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use codis_state::settings::SPECS;

    /// The size limit for the page, compressed, in bytes.
    const BYTES_MAX: usize = 50 << 10;

    #[test]
    fn the_page_is_small() {
        let bytes = PAGE.packed.len() + IMAGE.packed.len();
        assert!(bytes < BYTES_MAX, "{bytes} bytes");
    }

    /// The names that a line at the top of a script declares.
    fn declared(line: &str) -> Vec<&str> {
        let line = line.trim_start_matches("export ").trim_start_matches("async ");
        let kinds = ["const ", "let ", "function ", "class "];
        let Some(rest) = kinds.iter().find_map(|kind| line.strip_prefix(kind)) else {
            return vec![];
        };
        let end = if rest.starts_with(['[', '{']) { "=" } else { "=( " };
        let names = rest.split(|letter| end.contains(letter)).next().unwrap_or_default();
        names.split(['[', ']', '{', '}', ',', ' ']).filter(|name| !name.is_empty()).collect()
    }

    #[test]
    fn scripts_can_be_joined() {
        assert_eq!(declared("let [a, b] = [1, 2];"), ["a", "b"]);
        assert_eq!(declared("export async function a(b) {"), ["a"]);
        let mut names = BTreeSet::new();
        for (script, text) in SCRIPTS {
            for line in text.lines() {
                for name in declared(line) {
                    assert!(names.insert(name), "{script}: another script declares {name}, too");
                }
                if line.starts_with("import") {
                    let file = line.split_once(" from './").expect("a script of the page").1;
                    let file = file.strip_suffix("';").expect("one line per import");
                    assert!(SCRIPTS.iter().any(|(name, _)| *name == file), "{script}: {line}");
                    assert!(!line.contains(" as "), "{script}: {line}");
                }
                let is_plain = !line.starts_with("export") || !declared(line).is_empty();
                assert!(is_plain, "{script}: {line}");
            }
        }
        assert!(names.len() > 100, "they are found");
        assert_eq!(PAGE.text.matches("</script").count(), 2, "no script ends early");
        assert_eq!(PAGE.policy.matches("sha256-").count(), 3);
    }

    #[test]
    fn the_page_has_a_button_for_every_remedy() {
        let problems = include_str!("assets/problems.js");
        for (_, _, remedy) in codis_problems::catalogue::ENTRIES.iter().map(|entry| entry.class) {
            let has_button = problems.contains(&format!("\n  {}: ", remedy.as_str_name()));
            assert_eq!(has_button, remedy != codis_problems::Remedy::None, "{remedy:?}");
        }
    }

    /// The texts that a script passes to `t`, which translates them.
    fn texts(script: &str) -> BTreeSet<String> {
        let mut texts = BTreeSet::new();
        let mut rest = script;
        while let Some(place) = rest.find("t(") {
            let before = rest[..place].chars().next_back();
            let mut letters = rest[place + 2..].chars();
            rest = &rest[place + 2..];
            let is_t =
                !before.is_some_and(|letter| letter.is_alphanumeric() || "._".contains(letter));
            let Some(quote @ ('\'' | '"')) = letters.next().filter(|_| is_t) else { continue };
            let mut text = String::new();
            while let Some(letter) = letters.next().filter(|letter| *letter != quote) {
                text.extend(if letter == '\\' { letters.next() } else { Some(letter) });
            }
            texts.insert(text);
        }
        texts
    }

    #[test]
    fn every_text_of_the_page_is_there_in_chinese() {
        let mut wanted: BTreeSet<String> =
            SCRIPTS.iter().flat_map(|(_, text)| texts(text)).collect();
        assert!(wanted.len() > 300, "they are found");
        wanted.extend(SPECS.iter().map(|setting| setting.about.to_owned()));
        let chinese: serde_json::Value = serde_json::from_str(&TRANSLATIONS.text).expect("JSON");
        wanted.retain(|text| !chinese["page"]["texts"][text.as_str()].is_string());
        assert!(wanted.is_empty(), "chinese.json lacks {wanted:#?}");
    }
}
