"""A Flask application with PostgreSQL and Sentry, whose users export their posts in the background.

Start ``fairlane dev``, set DATABASE_URL and, optionally, SENTRY_DSN, and then in this directory:

    flask --app flask_blog init
    python -m fairlane worker flask_worker --lanes exports:4
    flask --app flask_blog run
    curl -X POST http://127.0.0.1:5000/users/ana/exports
    curl http://127.0.0.1:5000/users/ana/exports
"""

import os
from typing import Any

import sentry_sdk
from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import BigInteger, ForeignKey, select
from sqlalchemy.exc import NoResultFound
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from fairlane import Client, Discard, Run, task

sentry_sdk.init()  # without SENTRY_DSN, it sends nothing


class Base(DeclarativeBase):
    """The base class of the models."""


class User(Base):
    """An author."""

    __tablename__ = "users"
    name: Mapped[str] = mapped_column(primary_key=True)
    email: Mapped[str]


class Post(Base):
    """A text by a user."""

    __tablename__ = "posts"
    id: Mapped[int] = mapped_column(primary_key=True)
    author: Mapped[str] = mapped_column(ForeignKey("users.name"))
    body: Mapped[str]


class Export(Base):
    """All posts of a user. Its key is the job ID, so a second attempt replaces the row instead of adding one."""

    __tablename__ = "exports"
    job: Mapped[int] = mapped_column(BigInteger, primary_key=True, autoincrement=False)
    author: Mapped[str] = mapped_column(ForeignKey("users.name"))
    text: Mapped[str] = mapped_column(default="")


app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = os.environ.get("DATABASE_URL", "postgresql+psycopg:///blog")
db = SQLAlchemy(app, model_class=Base)
fl = Client()


@task("blog.export_posts", queue="exports", max_attempts=8, max_run=600, discard_on=NoResultFound)
def export_posts(name: str, run: Run) -> int:
    """Export a user's posts. Each attempt has its own application context, session and Sentry scope."""
    user = db.session.get_one(User, name)
    sentry_sdk.set_user({"email": user.email})
    export = db.session.merge(Export(job=run.id, author=name))
    posts = db.session.scalars(select(Post.body).where(Post.author == name).order_by(Post.id)).all()
    if not posts:
        raise Discard(f"{name} has no posts")  # the uncommitted row is rolled back
    export.text = "\n\n".join(posts)
    db.session.commit()
    return run.id


@app.post("/users/<name>/exports")
def start_export(name: str) -> tuple[dict[str, Any], int]:
    """Enqueue an export. A real application takes the user from the login."""
    return {"job": fl.enqueue(export_posts, name, user=name).id}, 202


@app.get("/users/<name>/exports")
def list_exports(name: str) -> dict[str, Any]:
    """List a user's finished exports."""
    return {"exports": db.session.scalars(select(Export.job).where(Export.author == name)).all()}


@app.cli.command()
def init() -> None:
    """Create the tables, two users and a post."""
    db.create_all()
    db.session.add_all([User(name="ana", email="ana@example.com"), User(name="ben", email="ben@example.com")])
    db.session.flush()
    db.session.add(Post(author="ana", body="Hello"))
    db.session.commit()
