"""Written by `swell deploy`. Python runs it at its start, and so finds the packages for this machine."""

import os
import site
import sys

here = os.path.dirname(__file__)
libc = "glibc" if "CS_GNU_LIBC_VERSION" in os.confstr_names else "musl"
kind = f"{sys.version_info[0]}.{sys.version_info[1]}-{os.uname().machine}-{libc}"
if os.path.isdir(os.path.join(here, kind)):
    before = list(sys.path)
    site.addsitedir(os.path.join(here, kind))
    # Ahead of the machine's own packages.
    sys.path[:] = [path for path in sys.path if path not in before] + before
else:
    print(f"swell: this release has no Python packages for {kind}: deploy it again", file=sys.stderr)
