# The image in which scheduled playbooks run in the cluster: `make image`, `orchestrator schedule manifest`.
# BASE needs apt-get, and Python 3.15 or later with the venv module.
ARG BASE=docker.io/library/python:3.15-slim
FROM ${BASE}

# ssh: its settings are read with `ssh -G`.
RUN apt-get update \
 && apt-get install -y --no-install-recommends openssh-client \
 && rm -rf /var/lib/apt/lists/* \
 && useradd --uid 10001 --create-home orchestrator

COPY image.txt /opt/
RUN python3 -m venv /opt/orchestrator \
 && /opt/orchestrator/bin/pip install --no-cache-dir --require-hashes -r /opt/image.txt
COPY *.whl /opt/
RUN /opt/orchestrator/bin/pip install --no-cache-dir --no-deps /opt/*.whl

# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001
ENV PATH=/opt/orchestrator/bin:$PATH
ENTRYPOINT ["orchestrator"]
