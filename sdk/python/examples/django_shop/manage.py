"""A Django 6 shop with PostgreSQL, whose orders get their receipts from a worker.

Start ``fairlane dev``, create the database ``shop`` (PGHOST, PGUSER and PGPASSWORD apply), and run:

    python manage.py migrate
    python manage.py fairlane_worker
    python manage.py runserver
    curl -d customer=ana -d item=tea http://127.0.0.1:8000/orders
    curl http://127.0.0.1:8000/receipts/ana

``python manage.py test`` needs no cluster.
"""

import os

from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
    execute_from_command_line()
