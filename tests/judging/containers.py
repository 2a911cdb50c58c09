"""The shop as a container with a volume, on a podman that only this story's namespaces see."""

import os
from pathlib import Path

from harness.checks import run
from harness.network import hide

# The image takes its Python from the machine, so that nothing is downloaded.
DOCKERFILE = """FROM scratch
COPY root /
COPY shop.py release.json /shop/
ENV HOST=0.0.0.0 PORT=8080
EXPOSE 8080
VOLUME /data
CMD ["/usr/bin/python3", "-S", "/shop/shop.py"]
"""
# The control groups are the host's, and would outlive the story.
ENGINE_SETTINGS = """[containers]
cgroups = "disabled"
default_ulimits = []
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
"""


def set_up_podman() -> None:
    hide("/run", "/dev/shm", "/var/lib/containers")
    # crun refuses a machine that shows both versions of control groups.
    run("mount", "-t", "cgroup2", "podman", "/sys/fs/cgroup")
    Path("containers.conf").write_text(ENGINE_SETTINGS)
    os.environ["CONTAINERS_CONF"] = os.path.abspath("containers.conf")
    os.environ["XDG_CACHE_HOME"] = os.path.abspath("cache")


def allowances() -> str:
    return f'[allow]\ncontainers = true\npaths = ["/usr", "{os.getcwd()}"]\n'


def write_project(project: Path, database: Path) -> None:
    root = project / "root"
    if not root.exists():
        root.mkdir()
        for name in ("lib", "lib64"):
            (root / name).symlink_to(f"usr/{name}")
    (project / "Dockerfile").write_text(DOCKERFILE)
    (project / "component.toml").write_text(f"""name = "web"
image = "Dockerfile"
retry_on_old_version = true
ports.http = {{ address = 8080, from = "everyone" }}
container.volumes = ["/usr:/usr:ro", "{database}:{database}:ro"]
""")
