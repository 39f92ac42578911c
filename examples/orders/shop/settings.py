"""The site's settings. Each variable has a default, so that commands and tests run without a router."""

import os
import secrets
from pathlib import Path

BASE_DIR = Path(__file__).resolve().parents[1]

WAMPHA_URLS = os.environ.get("WAMPHA_URLS", "ws://127.0.0.1:8081/ws").split(",")
WAMPHA_CLIENT = {"realm": "shop", "authid": "backend", "ticket": os.environ.get("BACKEND_TICKET"), "shuffle": True}
WAMPHA_SCRIPT = BASE_DIR.parent / "chat/www/wampha-client.js"

SECRET_KEY = os.environ.get("DJANGO_SECRET_KEY") or secrets.token_hex()
ALLOWED_HOSTS = ["127.0.0.1"]
INSTALLED_APPS = ["shop"]
MIDDLEWARE = ["django.middleware.csrf.CsrfViewMiddleware"]
TIME_ZONE = "UTC"
ROOT_URLCONF = "shop.urls"
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"console": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["console"]},
}

DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": os.environ.get("SHOP_DATABASE", BASE_DIR / "db.sqlite3"),
        "OPTIONS": {"transaction_mode": "IMMEDIATE"},  # a second writer waits, instead of failing
    }
}
