"""The module that workers of flask_blog.py import. The web server must not, or its requests would share this context."""

from flask_blog import app, export_posts

__all__ = ["export_posts"]

app.app_context().push()  # each job gets a new context of this application
