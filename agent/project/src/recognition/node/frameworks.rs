//! Knows what each framework builds, and how that is served in production.

use std::path::{Component, Path};

use groundswell_release::problem::Problem;
use serde_json::Value;

use super::package::{Package, setting};
use crate::files::read_or_empty;
use crate::recognition::refusal;
use crate::recognition::shell::quote;
use crate::recognition::sources::{capture, mentions, without_comments};

/// Makers of static sites: the package, the name, and the folder that it builds into.
const GENERATORS: [(&str, &str, &str); 5] = [
    ("react-scripts", "Create React App", "build"),
    ("@docusaurus/core", "Docusaurus", "build"),
    ("gatsby", "Gatsby", "public"),
    ("hexo", "Hexo", "public"),
    ("@vue/cli-service", "Vue CLI", "dist"),
];

#[derive(Default)]
pub(super) struct Framework {
    pub(super) name: &'static str,
    /// The folder that it builds into.
    pub(super) output: String,
    /// The line that starts its server. A static site has none.
    pub(super) server: Option<String>,
    /// The line that builds it, for a package without a script for that.
    pub(super) build: Option<&'static str>,
    /// Its server listens on `$PORT` without any code of the project's.
    pub(super) reads_port: bool,
    pub(super) environment: Vec<(&'static str, String)>,
    pub(super) notes: Vec<&'static str>,
}

impl Framework {
    fn site(name: &'static str, output: &str) -> Self {
        Self { name, output: normalise(output), ..Self::default() }
    }

    fn server(name: &'static str, output: &str, line: &str) -> Self {
        Self { server: Some(line.to_owned()), reads_port: true, ..Self::site(name, output) }
    }

    /// Describes a server that is the file `entry` of the output.
    fn node(name: &'static str, output: &str, entry: &str) -> Self {
        Self::server(name, output, &format!("node {}", quote(&normalise(&format!("{output}/{entry}")))))
    }

    fn built_by(self, line: &'static str) -> Self {
        Self { build: Some(line), ..self }
    }
}

/// Writes a path without `.`, and with `..` only at its start.
fn normalise(path: &str) -> String {
    let mut parts: Vec<String> = Vec::new();
    for part in Path::new(path).components() {
        if part == Component::ParentDir && parts.last().is_some_and(|last| last != "..") {
            parts.pop();
        } else if part != Component::CurDir {
            parts.push(part.as_os_str().to_string_lossy().into_owned());
        }
    }
    if parts.is_empty() { ".".to_owned() } else { parts.join("/") }
}

fn setting_or(config: &str, key: &str, default: &str) -> String {
    setting(config, key).unwrap_or_else(|| default.to_owned())
}

pub(super) fn detect(package: &Package<'_>) -> Result<Option<Framework>, Problem> {
    // Libraries and the tops of workspaces depend on frameworks too, but do not build with them.
    let build = package.build_text();
    let builds_with = |tool: &str| {
        let is_started = ["start", "dev"]
            .iter()
            .any(|name| package.script(name).is_some_and(|line| line.starts_with(tool)));
        is_started || build.contains(&format!("{tool} ")) || !package.config(tool).is_empty()
    };
    let framework = if package.uses("next") && builds_with("next") {
        next(package)
    } else if (package.uses("nuxt") || package.uses("nuxt3")) && (builds_with("nuxt") || builds_with("nuxi"))
    {
        nuxt(package)
    } else if package.uses("@sveltejs/kit") && (builds_with("svelte") || builds_with("vite")) {
        svelte_kit(package)?
    } else if package.uses("astro") && builds_with("astro") {
        astro(package)?
    } else if package.has("nest-cli.json") || build.contains("nest build") {
        nest(package)
    } else {
        return Ok(generator(package));
    };
    Ok(Some(framework))
}

fn next(package: &Package<'_>) -> Framework {
    let config = package.config("next");
    if setting_or(&config, "output", "") == "export" || package.build_text().contains("next export") {
        let site = Framework::site("Next.js", &setting_or(&config, "distDir", "out"));
        return site.built_by("next build");
    }
    let mut server = Framework::server("Next.js", &setting_or(&config, "distDir", ".next"), "next start");
    if config.contains("standalone") {
        server.notes.push(
            "`next start` runs it despite a warning, since its standalone copy has this computer's packages",
        );
    }
    server.built_by("next build")
}

fn nuxt(package: &Package<'_>) -> Framework {
    let version = package.manifest["dependencies"]["nuxt"].as_str().unwrap_or_default();
    let is_second = version.trim_start_matches(['^', '~']).starts_with("2.");
    if mentions(&package.build_text(), &["nuxt generate", "nuxi generate", "--prerender"]) {
        return Framework::site("Nuxt", if is_second { "dist" } else { ".output/public" });
    }
    let mut server = if is_second {
        Framework::server("Nuxt", ".nuxt", "nuxt start --hostname 127.0.0.1")
    } else {
        Framework::node("Nuxt", ".output", "server/index.mjs")
    };
    if setting(&package.config("nuxt"), "preset").is_some_and(|preset| !preset.starts_with("node")) {
        server.notes.push("nuxt.config names a preset: if that is Nitro's, make it `node-server`");
    }
    server.built_by("nuxt build")
}

fn svelte_kit(package: &Package<'_>) -> Result<Framework, Problem> {
    let config = [package.config("svelte"), package.config("vite")].join("\n");
    // Unused adapters often stay in package.json, so that counts only if the configuration names none.
    let adapters = if config.contains("adapter-") { config.clone() } else { package.manifest.to_string() };
    if adapters.contains("adapter-node") {
        let mut server = Framework::node("SvelteKit", &setting_or(&config, "out", "build"), "index.js");
        server.notes.push(
            "unless its clients come by HTTPS, its forms need the site's address as ORIGIN in [environment]",
        );
        return Ok(server.built_by("vite build"));
    }
    if adapters.contains("adapter-static") {
        return Ok(
            Framework::site("SvelteKit", &setting_or(&config, "pages", "build")).built_by("vite build")
        );
    }
    let adapter = capture("(adapter-[a-z-]+)", &adapters).unwrap_or_else(|| "no adapter".to_owned());
    Err(refusal(
        format!("SvelteKit with {adapter} builds no server for Node"),
        "install @sveltejs/adapter-node or @sveltejs/adapter-static, and import that as the adapter",
    ))
}

fn astro(package: &Package<'_>) -> Result<Framework, Problem> {
    let config = package.config("astro");
    let output = setting_or(&config, "outDir", "dist");
    let todo = "run `npx astro add node`, and give that adapter the mode `standalone`";
    if config.contains("@astrojs/node") || (config.is_empty() && package.uses("@astrojs/node")) {
        let has_own_server = package.script("start").is_some_and(|line| !line.contains("astro"));
        if setting_or(&config, "mode", "") == "middleware" && !has_own_server {
            return Err(refusal("Astro builds middleware, and no script `start` runs a server for it", todo));
        }
        let mut server = Framework::node("Astro", &output, "server/entry.mjs");
        // Its default is `localhost`, which may mean only ::1.
        server.environment.push(("HOST", "127.0.0.1".to_owned()));
        return Ok(server.built_by("astro build"));
    }
    if let Some(adapter) = capture(r"\badapter\s*:\s*([A-Za-z]+)", &config) {
        return Err(refusal(format!("Astro with the adapter {adapter} builds no server for Node"), todo));
    }
    Ok(Framework::site("Astro", &output).built_by("astro build"))
}

fn nest(package: &Package<'_>) -> Framework {
    let typescript = without_comments(&read_or_empty(package.folder, "tsconfig.json"), "//");
    let output = normalise(&setting_or(&typescript, "outDir", "dist"));
    let config: Value =
        serde_json::from_str(&read_or_empty(package.folder, "nest-cli.json")).unwrap_or_default();
    let entry = config["entryFile"].as_str().unwrap_or("main");
    let sources = config["sourceRoot"].as_str().unwrap_or("src");
    let root = config["root"].as_str().unwrap_or(".");
    // Any TypeScript outside the sources moves the entry one folder down. `nest start` looks in both places too.
    let nested = quote(&format!("{output}/{sources}/{entry}.js"));
    let flat = quote(&normalise(&format!("{output}/{root}/{entry}.js")));
    let line = format!("node \"$(ls {nested} 2>/dev/null || echo {flat})\"");
    Framework { reads_port: false, ..Framework::server("Nest", &output, &line) }.built_by("nest build")
}

fn generator(package: &Package<'_>) -> Option<Framework> {
    let build = package.build_text();
    for (dependency, name, output) in GENERATORS {
        if package.uses(dependency) {
            return Some(Framework::site(name, output));
        }
    }
    if build.contains("vitepress build") {
        let root = capture(r"vitepress build +([\w.][\w./-]*)", &build).unwrap_or_default();
        return Some(Framework::site("VitePress", &format!("./{root}/.vitepress/dist")));
    }
    if package.uses("@11ty/eleventy") {
        let config = [package.config("eleventy"), read_or_empty(package.folder, ".eleventy.js")].concat();
        return Some(
            Framework::site("Eleventy", &setting_or(&config, "output", "_site")).built_by("eleventy"),
        );
    }
    if package.config("react-router").contains("ssr: false") {
        return Some(Framework::site("React Router", "build/client"));
    }
    angular(package).or_else(|| vite(package))
}

fn angular(package: &Package<'_>) -> Option<Framework> {
    let workspace: Value = serde_json::from_str(&read_or_empty(package.folder, "angular.json")).ok()?;
    let (name, project) = workspace["projects"]
        .as_object()?
        .iter()
        .find(|(_, project)| project["projectType"] == "application")?;
    let build = &project["architect"]["build"];
    let path = &build["options"]["outputPath"];
    let default = format!("dist/{name}");
    let base = path.as_str().or(path["base"].as_str()).unwrap_or(&default);
    if build["options"]["ssr"].is_object() {
        return Some(Framework::node("Angular", base, "server/server.mjs"));
    }
    if !build["builder"].as_str()?.ends_with(":application") {
        return Some(Framework::site("Angular", base));
    }
    Some(Framework::site("Angular", &format!("{base}/{}", path["browser"].as_str().unwrap_or("browser"))))
}

fn vite(package: &Package<'_>) -> Option<Framework> {
    let build = package.build_text();
    if !package.uses("vite") && !build.contains("vite build") {
        return None;
    }
    let config = package.config("vite");
    let root = setting_or(&config, "root", ".");
    // Without a page, Vite builds a library or the assets of a server.
    if !package.has(&format!("{root}/index.html")) {
        return None;
    }
    let output = capture(r"vite build[^&;\n]*--outDir[ =](\S+)", &build)
        .unwrap_or_else(|| setting_or(&config, "outDir", "dist"));
    let is_from_top = capture(r"outDir\s*:\s*([a-z.]+\()", &config).is_some();
    let path = if is_from_top { output } else { format!("{root}/{output}") };
    Some(Framework::site("Vite", &path).built_by("vite build"))
}
