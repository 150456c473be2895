"""An application for each Python pool. The test writes the module `database`."""
# ruff: noqa: PLC0415 - each application imports only its own library

import database

STATEMENTS = {"GET": "SELECT count(*) FROM orders", "POST": "INSERT INTO orders VALUES (DEFAULT)"}
urlpatterns = []


def on_sqlalchemy(environ, start_response):
    with database.engine.begin() as db:
        db.exec_driver_sql(STATEMENTS[environ["REQUEST_METHOD"]])
    start_response("200 OK", [])
    return []


async def on_async_sqlalchemy(scope, _receive, send):
    async with database.engine.begin() as db:
        await db.exec_driver_sql(STATEMENTS[scope["method"]])
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body"})


def on_psycopg(environ, start_response):
    with database.connection() as db:
        db.execute(STATEMENTS[environ["REQUEST_METHOD"]])
    start_response("200 OK", [])
    return []


def on_django():
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.db import connection
    from django.http import HttpResponse
    from django.urls import re_path

    def view(request):
        with connection.cursor() as cursor:
            cursor.execute(STATEMENTS[request.method])
        return HttpResponse()

    settings.configure(DATABASES=database.DATABASES, ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])
    urlpatterns.append(re_path("", view))
    return get_wsgi_application()
