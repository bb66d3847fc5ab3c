SECRET_KEY = "only for this example"
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
ROOT_URLCONF = "shop.views"
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "CONN_MAX_AGE": 600}}

# The client reads FAIRLANE_ENDPOINTS and FAIRLANE_API_KEY from the environment.
INSTALLED_APPS = ["fairlane.django", "shop"]
TASKS = {"default": {"BACKEND": "fairlane.django.backend.FairlaneBackend", "QUEUES": ["default", "receipts"]}}
