"""Written by `swell deploy`. It keeps Django from going online in debug mode, or with a key that the release contains.

It acts once Django has read the project's settings, so it does not matter how those are written or chosen.
"""

import importlib.machinery
import os
import re
import sys
import types
import typing

KEY_VARIABLE = "GENERATED_SECRET_KEY"
FILE_BYTES_MAX = 1 << 20
SKIPPED_FOLDERS = ("node_modules", "site-packages", "dist-packages", "__pycache__", ".git", ".packages", ".runtime")
SKIPPED_ENDINGS = (".css", ".gif", ".jpg", ".js", ".map", ".mo", ".png", ".po", ".svg", ".webp", ".woff", ".woff2")
# A shorter key could be a part of any text.
DISTINCT_LENGTH = 20
# Code may split a long key into several strings.
JOINTS = b"\"' \t\r\n\\+()"

View = typing.Callable[[typing.Any], typing.Any]


def project_folders(module: typing.Optional[str]) -> typing.List[str]:
    """Returns the release, or in a container the working directory and the package of the settings."""
    here = os.path.dirname(os.path.realpath(__file__))
    if os.path.basename(here) == ".swell-django":
        return [os.path.dirname(here)]
    package = sys.modules.get((module or "__main__").split(".")[0])
    folders = [os.getcwd(), os.path.dirname(getattr(package, "__file__", None) or "/")]
    return [*getattr(package, "__path__", []), *(folder for folder in folders if folder != "/")]


def mount_points() -> typing.Set[str]:
    try:
        with open("/proc/self/mounts", errors="replace") as mounts:
            return {line.split()[1] for line in mounts}
    except OSError:
        return set()


def project_files(folders: typing.List[str]) -> typing.Iterator[bytes]:
    """Yields the content of the project's own files. What is linked or mounted among them is state, or a secret."""
    mounted = mount_points()
    pending = list(folders)
    while pending:
        try:
            entries = list(os.scandir(pending.pop()))
        except OSError:
            continue
        for entry in entries:
            if entry.is_symlink() or entry.path in mounted or entry.name in SKIPPED_FOLDERS:
                continue
            if entry.is_dir():
                pending.append(entry.path)
            elif entry.is_file() and not entry.name.endswith(SKIPPED_ENDINGS):
                yield read(entry.path)


def read(path: str) -> bytes:
    try:
        if os.path.getsize(path) > FILE_BYTES_MAX:
            return b""
        with open(path, "rb") as file:
            return file.read()
    except OSError:
        # The settings cannot have read it either.
        return b""


def is_committed(key: object, folders: typing.List[str]) -> bool:
    text = key if isinstance(key, bytes) else str(key).encode(errors="replace")
    joined = text.strip().translate(None, JOINTS)
    if len(joined) >= DISTINCT_LENGTH:
        return any(joined in content.translate(None, JOINTS) for content in project_files(folders))
    value = re.compile(rb"""(?:["'=]|: |^)""" + re.escape(text.strip()) + rb"""(?:["']|\r?$)""", re.MULTILINE)
    return any(text.strip() in content and value.search(content) for content in project_files(folders))


def generated_key() -> str:
    generated = os.environ.get(KEY_VARIABLE)
    if not generated:
        raise SystemExit(
            "swell: Django's SECRET_KEY is in the release, whose readers could forge sessions: "
            f"give it another with `swell env set APPLICATION {KEY_VARIABLE} --generate`"
        )
    return generated


def replace_key(settings: types.SimpleNamespace, folders: typing.List[str]) -> None:
    fallbacks = getattr(settings, "SECRET_KEY_FALLBACKS", [])
    settings.SECRET_KEY_FALLBACKS = [key for key in fallbacks if not is_committed(key, folders)]
    old = settings.SECRET_KEY
    if not old or not is_committed(old, folders):
        return

    settings.SECRET_KEY = generated_key()
    # Libraries for tokens are often given a copy. Keys for stored data must stay as they are.
    for name in dir(settings):
        if not name.isupper() or not ("JWT" in name or "SIGNING" in name):
            continue
        value = getattr(settings, name)
        if isinstance(value, dict):
            value.update({entry: settings.SECRET_KEY for entry, copy in value.items() if copy == old})
        elif value == old:
            setattr(settings, name, settings.SECRET_KEY)


def routes_uploads(folders: typing.List[str]) -> bool:
    """Whether the project serves MEDIA_URL with Django's helper, which does nothing once debug mode is off."""
    route = re.compile(rb"^[^#\n]*\bstatic\(\s*(?:prefix=)?(?:settings\.)?MEDIA_URL", re.MULTILINE)
    return any(b"urlpatterns" in content and route.search(content) for content in project_files(folders))


def serve_uploads(get_response: View) -> View:
    """Lets anyone download what is in MEDIA_ROOT. An uploaded page cannot run scripts on the site."""
    from django.conf import settings  # type: ignore[import-not-found]
    from django.http import Http404, HttpRequest  # type: ignore[import-not-found]
    from django.http.response import HttpResponseBase  # type: ignore[import-not-found]
    from django.views.static import serve  # type: ignore[import-not-found]

    def middleware(request: HttpRequest) -> HttpResponseBase:
        response = get_response(request)
        if response.status_code != 404 or not settings.MEDIA_ROOT or not request.path.startswith(settings.MEDIA_URL):
            return response
        try:
            response = serve(request, request.path[len(settings.MEDIA_URL) :], settings.MEDIA_ROOT)
        except Http404:
            return response
        response["Content-Security-Policy"] = "sandbox"
        return response

    return middleware


def secure(settings: types.SimpleNamespace) -> None:
    folders = project_folders(settings.SETTINGS_MODULE)
    replace_key(settings, folders)

    ends_debugging = settings.DEBUG and os.environ.get("ALLOW_DJANGO_DEBUG") != "1"
    if ends_debugging:
        settings.DEBUG = False
        # Debug mode implies these.
        settings.ALLOWED_HOSTS = settings.ALLOWED_HOSTS or [".localhost", "127.0.0.1", "[::1]"]

    choice = os.environ.get("SERVE_UPLOADS")
    if choice == "1" or (choice is None and ends_debugging and routes_uploads(folders)):
        settings.MIDDLEWARE = [*settings.MIDDLEWARE, f"{__name__}.serve_uploads"]


def guard(conf: types.ModuleType) -> None:
    """Wraps the two ways in which `django.conf` gets its settings."""
    read_module = conf.Settings.__init__
    configure = conf.LazySettings.configure

    def read_and_secure(self: types.SimpleNamespace, *arguments: object, **options: object) -> None:
        read_module(self, *arguments, **options)
        secure(self)

    def configure_and_secure(self: types.SimpleNamespace, *arguments: object, **options: object) -> None:
        configure(self, *arguments, **options)
        secure(self._wrapped)

    conf.Settings.__init__ = read_and_secure
    conf.LazySettings.configure = configure_and_secure


class Loader(importlib.machinery.SourceFileLoader):
    def exec_module(self, module: types.ModuleType) -> None:
        super().exec_module(module)
        guard(module)


class Finder:
    """Waits for `django.conf`, so that other programs of the release need not import Django."""

    def find_spec(
        self, name: str, path: typing.Optional[typing.Sequence[str]], target: typing.Optional[types.ModuleType] = None
    ) -> typing.Optional[importlib.machinery.ModuleSpec]:
        if name != "django.conf":
            return None
        spec = importlib.machinery.PathFinder.find_spec(name, path, target)
        if spec and spec.origin:
            spec.loader = Loader(name, spec.origin)
        return spec


sys.meta_path.insert(0, Finder())
