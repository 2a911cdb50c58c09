"""Written by `swell deploy`. Python runs it at its start, and so finds the packages for this machine."""

import os
import site
import sys


def c_library() -> str:
    """musl knows the name too, but has no value for it."""
    try:
        return "glibc" if os.confstr("CS_GNU_LIBC_VERSION") else "musl"
    except (OSError, ValueError):
        return "musl"


def add_packages(folder: str) -> None:
    """They come after the standard library, and before whatever is left of the machine's own packages."""
    before = list(sys.path)
    site.addsitedir(folder)
    added = [path for path in sys.path if path not in before]
    installed = (index for index, path in enumerate(before) if path.endswith(("site-packages", "dist-packages")))
    first = next(installed, len(before))
    sys.path[:] = before[:first] + added + before[first:]


def hide_machines_packages(release: str) -> None:
    """As in a virtual environment. Libraries import optional packages, and the machine's versions may not fit them."""
    script = getattr(sys, "argv", [""])[0]
    # A program that is installed on the machine needs what was installed with it.
    if os.path.isfile(script) and not os.path.realpath(script).startswith(release + os.sep):
        return
    installed = {*site.getsitepackages(), site.getusersitepackages()}
    sys.path[:] = [path for path in sys.path if path not in installed]


def keep_bytecode(release: str) -> None:
    """A release is read-only, and only this Python can compile for itself, so bytecode goes to the service's cache."""
    cache = os.environ.get("CACHE_DIRECTORY")
    if not cache or sys.version_info < (3, 8) or sys.pycache_prefix:
        return
    # A hook that runs as root must not load code that the service's user could have written.
    if os.stat(cache).st_uid != os.geteuid():
        return
    prefix = os.path.join(cache, "swell.bytecode")
    is_new = not os.path.isdir(prefix + release)
    os.makedirs(prefix + release, exist_ok=True)
    sys.pycache_prefix = prefix
    sys.dont_write_bytecode = False
    if is_new:
        forget_removed_releases(prefix, os.path.dirname(release))


def forget_removed_releases(prefix: str, releases: str) -> None:
    import shutil

    for name in os.listdir(prefix + releases):
        if not os.path.exists(os.path.join(releases, name)):
            shutil.rmtree(os.path.join(prefix + releases, name), ignore_errors=True)


def use_machines_data() -> None:
    """A shipped Python may look for certificates and time zones where it was first installed."""
    for bundle in ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"):
        if os.path.exists(bundle):
            os.environ.setdefault("SSL_CERT_FILE", bundle)
    os.environ.setdefault("PYTHONTZPATH", "/usr/share/zoneinfo")


def main() -> None:
    here = os.path.dirname(os.path.realpath(__file__))
    for_build = os.path.join(here, "build")
    if os.path.isdir(for_build):
        add_packages(for_build)
        return

    if os.path.basename(sys.prefix) == ".runtime":
        use_machines_data()

    try:
        keep_bytecode(os.path.dirname(here))
    except OSError:
        # Without a cache, the program only starts more slowly.
        pass

    hide_machines_packages(os.path.dirname(here))
    django_guard = os.path.join(os.path.dirname(here), ".swell-django")
    if os.path.isdir(django_guard):
        site.addsitedir(django_guard)

    kind = f"{sys.version_info[0]}.{sys.version_info[1]}-{os.uname().machine}-{c_library()}"
    if os.path.isdir(os.path.join(here, kind)):
        add_packages(os.path.join(here, kind))
    else:
        print(f"swell: this release has no Python packages for {kind}: deploy it again", file=sys.stderr)


main()
