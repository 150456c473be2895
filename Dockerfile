# docker build .                 one node of the built-in store
# docker build --target tool .   the quorumeter command
FROM python:3.14-slim AS base

ENV PYTHONUNBUFFERED=1 \
    PYTHONDONTWRITEBYTECODE=1 \
    PIP_NO_CACHE_DIR=1 \
    PIP_DISABLE_PIP_VERSION_CHECK=1 \
    PIP_ROOT_USER_ACTION=ignore

RUN useradd --system --uid 10001 --no-create-home --shell /usr/sbin/nologin quorumeter

# Dependencies change less often than the code, so they have their own layer.
WORKDIR /opt/quorumeter
COPY requirements/node.txt requirements/node.txt
RUN pip install --require-hashes -r requirements/node.txt


# Environment variables make a node a leader or a follower.
FROM base AS node

COPY pyproject.toml README.md ./
COPY kv_app kv_app
# The package build expects a docs folder, but a node needs neither the manual nor the command.
RUN mkdir docs && pip install --no-deps . && rm /usr/local/bin/quorumeter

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


FROM base AS tool

# Debian 12 has pgbench in the package of the server.
RUN mkdir /etc/postgresql-common \
    && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf \
    && apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql tini \
    && rm -rf /var/lib/apt/lists/*

COPY requirements/bench.txt requirements/bench.txt
RUN pip install --require-hashes -r requirements/bench.txt

COPY . .
RUN pip install --no-deps . && install -d -o 10001 /reports

USER 10001
WORKDIR /
VOLUME /reports
# Any user can write there, also one that is chosen with --user.
ENV HOME=/tmp
# tini reaps what a trigger leaves behind, and lets signals stop commands that do not handle them.
ENTRYPOINT ["tini", "--", "quorumeter"]


# The last stage is the default. Without BuildKit, pass --target node to skip the tool's stage.
FROM node
