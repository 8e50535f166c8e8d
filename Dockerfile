# One node of WalrusMQ: `docker build -t walrusmq .`, then `docker run -p 127.0.0.1:9092:9092 walrusmq`.
# See docs/guides/containers.md.
ARG PYTHON_IMAGE=python:3.14-slim

FROM ${PYTHON_IMAGE} AS build
ENV PIP_PYTHON=/opt/walrusmq/bin/python PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1
RUN python3 -m venv /opt/build && python3 -m venv --without-pip /opt/walrusmq
# What WalrusMQ needs is a layer of its own, so that a change of the sources doesn't install it again.
# The packages' own tests are left out. So are Pygments' lexers, which come with rich and are never used.
COPY pyproject.toml /source/
RUN python3 -c "import tomllib; project = tomllib.load(open('/source/pyproject.toml', 'rb'))['project']; \
        extras = [project['optional-dependencies'][name] for name in ('certificates', 'codecs', 'oauth', 'schema-registry', 'store')]; \
        print(*sum(extras, project['dependencies']), sep='\n')" > /tmp/needed \
    && /opt/build/bin/pip install -r /tmp/needed \
    && rm -rf /opt/walrusmq/lib/*/site-packages/*/test /opt/walrusmq/lib/*/site-packages/*/tests \
        /opt/walrusmq/lib/*/site-packages/pygments/lexers
COPY . /source
RUN /opt/build/bin/pip install --no-deps /source

FROM ${PYTHON_IMAGE}
COPY --from=build /opt/walrusmq /opt/walrusmq
# The bytecode is there already, and the root file system may be read-only.
ENV PATH=/opt/walrusmq/bin:$PATH HOME=/data PYTHONDONTWRITEBYTECODE=1
# This brings the defaults in walrusmq/kafka_images/settings/image.py: data in /data, clients on 9092, pages on 9094.
ENV WALRUS_IN_IMAGE=true
# A new volume gets the rights of its folder here. Services that were written for Kafka may run as any user.
RUN install -d -m 1777 -o 10001 -g 10001 /data /kafka \
    /var/lib/kafka /var/lib/kafka/data /bitnami/kafka /bitnami/kafka/data /tmp/kraft-combined-logs /tmp/kafka-logs \
    /var/lib/redpanda /var/lib/redpanda/data
# What their start scripts and health checks call, at the paths of Apache's, Bitnami's, Confluent's and Redpanda's images.
RUN python -c "from walrusmq.kafka_images.commands.kafka_start import install; install()"
# The base image has no bytecode for the standard library. Compiling it would more than double the time of a start's imports.
RUN PYTHONDONTWRITEBYTECODE= python -c "import walrusmq.broker.node, walrusmq.cli.serve.command, walrusmq.cli.kafka_tools.console_consumer"
USER 10001:10001
VOLUME /data
EXPOSE 9092 9094
# A plain socket: urllib is slow to import, and would send the request to HTTP_PROXY. A port with TLS answers 400, and
# is asked again. Its certificate isn't checked, since it needn't name 127.0.0.1. The pages are on 9404 if clients have 9094.
# The host is in bytes: getaddrinfo passes a string through the IDNA codec, which each check would have to compile.
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m CMD ["python", "-I", "-S", "-c", "import os, socket, sys; \
port = (os.environ.get('WALRUS_HTTP_LISTEN') or os.environ.get('KAFKA_HTTP_LISTEN', '')).split(':')[-1] \
or (9094 if socket.socket().connect_ex(('127.0.0.1', 9404)) else 9404); \
dial = lambda: socket.create_connection((b'127.0.0.1', port), 4); \
ask = lambda node: node.sendall(b'GET /readyz HTTP/1.0\\r\\n\\r\\n') or node.makefile().read(); answer = ask(dial()); \
answer = ask(__import__('ssl')._create_unverified_context().wrap_socket(dial())) if 'https://' in answer else answer; \
head, body = answer.split('\\n\\n', 1); print(body, end=''); sys.exit(head.split()[1] != '200')"]
# Tells WalrusMQContainer that this image knows the settings for copies.
LABEL walrusmq.copies=true
# It also runs a service's `command:` that isn't one of its own, such as a shell.
ENTRYPOINT ["walrusmq"]
CMD ["serve"]
