# raftnode and raftctl in an image. In a checkout:
#
#   docker build -t raft -f examples/clusters/docker/Dockerfile .
#   docker run --rm raft --help
#   docker run --rm --entrypoint raftctl raft --help
#
# A node keeps everything in /data: give it a volume that no other container uses, and make the data directory there first,
# with `raftnode format` or `raftnode join`. compose.yaml does all that for three nodes. For Kubernetes, see docs/how-to/helm.md.
# The target dev is one node that needs nothing: see docs/how-to/containers.md.
FROM python:3.15-slim AS build
COPY pyproject.toml README.md CHANGELOG.md CONTRIBUTING.md LICENSE /source/
COPY docs /source/docs
COPY examples /source/examples
COPY man /source/man
COPY raftnode /source/raftnode
COPY raftctl /source/raftctl
# The environment gets no pip: nothing is installed into it later.
RUN python -m venv --without-pip /opt/raft \
    && pip --python /opt/raft/bin/python install --no-cache-dir --disable-pip-version-check "/source[speed,etcd]"

# For development and CI. It has no TLS, and deletes its data when it stops, so publish its port only on 127.0.0.1.
FROM python:3.15-slim AS dev
COPY --from=build /opt/raft /opt/raft
ENV PATH=/opt/raft/bin:$PATH
USER 65534
EXPOSE 7001
HEALTHCHECK --interval=5s --timeout=10s CMD ["raftctl", "wait", "--leader", "--timeout", "5s", "-e", "127.0.0.1:7001"]
ENTRYPOINT ["raftnode"]
CMD ["run", "--dev", "--listen", "0.0.0.0:7001"]

# A build without --target makes the last stage, so this one stays last.
FROM python:3.15-slim
COPY --from=build /opt/raft /opt/raft
ENV PATH=/opt/raft/bin:$PATH
RUN useradd --system --uid 7001 --no-create-home --shell /usr/sbin/nologin raft \
    && install -d -o raft -m 700 /data
USER raft
VOLUME /data
EXPOSE 7001
# A leader hands over before it stops, so give it a few seconds: docker stop --time 30.
ENTRYPOINT ["raftnode"]
CMD ["run", "--data-dir", "/data"]
