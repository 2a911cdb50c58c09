"""The web application of `shop`. With a database, each request to /visit leaves a row, and counts in Redis."""

import os
import pathlib

import psycopg2
import redis
from flask import Flask

app = Flask(__name__)
VERSION = pathlib.Path("version").read_text().strip()


def ask(statement: str) -> str:
    connection = psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=30)
    with connection, connection.cursor() as cursor:
        cursor.execute(statement)
        answer = str(cursor.fetchone()[0]) if cursor.description else ""
    connection.close()
    return answer


@app.cli.command()
def migrate() -> None:
    ask("create table if not exists visits (number serial)")


@app.get("/health")
def health() -> str:
    return "ok"


@app.get("/")
def home() -> tuple[str, int]:
    return f"version {VERSION}\n", 500 if "bad" in VERSION else 200


@app.get("/visit")
def visit() -> tuple[str, int]:
    ask("insert into visits default values")
    redis.Redis("cache").incr("visits")
    return home()


@app.get("/count")
def count() -> str:
    return f"{ask('select count(*) from visits')} {int(redis.Redis('cache').get('visits'))}\n"
