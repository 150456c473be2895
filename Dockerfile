# One node of the store. Environment variables make it a leader or a follower.
FROM python:3.12-slim

ENV PYTHONUNBUFFERED=1 \
    PYTHONDONTWRITEBYTECODE=1 \
    PIP_NO_CACHE_DIR=1 \
    PIP_DISABLE_PIP_VERSION_CHECK=1 \
    PIP_ROOT_USER_ACTION=ignore

RUN useradd --system --uid 10001 --no-create-home --shell /usr/sbin/nologin quorumeter

# Dependencies change less often than the code, so they have their own layer. The image contains
# only the store, plus the quorumeter entry point, which reports that the tool is not installed.
WORKDIR /opt/quorumeter
COPY requirements/node.txt requirements/node.txt
RUN pip install --require-hashes -r requirements/node.txt

COPY pyproject.toml README.md ./
COPY orchestration/__init__.py orchestration/__main__.py orchestration/
COPY orchestration/compat/__init__.py orchestration/compat/imports.py orchestration/compat/
COPY kv_app kv_app
# The package build expects a docs folder, but a node does not need the manual.
RUN mkdir docs && pip install --no-deps .

# To keep the node's data, mount a volume at /data and set DATA_DIR=/data.
RUN install -d -o 10001 /data

USER 10001
WORKDIR /
ENV HOST=0.0.0.0 PORT=8000
EXPOSE 8000

# The check connects to the node directly, and ignores any proxy settings of the container.
HEALTHCHECK --interval=5s --timeout=3s --start-period=10s --retries=3 \
    CMD ["python", "-c", "import http.client as h, os; c = h.HTTPConnection(os.environ['HOST'] or '127.0.0.1', int(os.environ['PORT']), timeout=2); c.request('GET', '/health'); exit(c.getresponse().status != 200)"]

CMD ["python", "-m", "kv_app"]
