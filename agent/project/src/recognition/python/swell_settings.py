"""Written by `swell init`: the project's settings, with WhiteNoise to serve its static files."""

from PROJECT_SETTINGS import *  # noqa: F403

import os
import typing

STATIC_ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "COLLECTED_FOLDER")

MIDDLEWARE = list(globals().get("MIDDLEWARE", []))
if not any("whitenoise" in name.lower() for name in MIDDLEWARE):
    _security = "django.middleware.security.SecurityMiddleware"
    _place = MIDDLEWARE.index(_security) + 1 if _security in MIDDLEWARE else 0
    MIDDLEWARE.insert(_place, "whitenoise.middleware.WhiteNoiseMiddleware")


def serve_uploads(get_response: typing.Callable) -> typing.Callable:
    """Lets anyone download what is in MEDIA_ROOT. An uploaded page cannot run scripts on the site."""
    from django.conf import settings
    from django.http import HttpRequest
    from django.http.response import HttpResponseBase
    from django.views.static import serve

    def middleware(request: HttpRequest) -> HttpResponseBase:
        response = get_response(request)
        if response.status_code != 404 or not settings.MEDIA_ROOT or not request.path.startswith(settings.MEDIA_URL):
            return response
        response = serve(request, request.path[len(settings.MEDIA_URL) :], settings.MEDIA_ROOT)
        response["Content-Security-Policy"] = "sandbox"
        return response

    return middleware


if os.environ.get("SERVE_UPLOADS") == "1":
    MIDDLEWARE.append(f"{__name__}.serve_uploads")
