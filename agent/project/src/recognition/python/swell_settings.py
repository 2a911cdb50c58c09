"""Written by `swell init`: the project's settings, with WhiteNoise to serve its static files."""

from PROJECT_SETTINGS import *  # noqa: F403

import os

STATIC_ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "COLLECTED_FOLDER")

MIDDLEWARE = list(globals().get("MIDDLEWARE", []))
if not any("whitenoise" in name.lower() for name in MIDDLEWARE):
    _security = "django.middleware.security.SecurityMiddleware"
    _place = MIDDLEWARE.index(_security) + 1 if _security in MIDDLEWARE else 0
    MIDDLEWARE.insert(_place, "whitenoise.middleware.WhiteNoiseMiddleware")
