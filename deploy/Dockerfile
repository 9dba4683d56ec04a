# Image of a node, without torch or numba: docker build -f deploy/Dockerfile -t wwwserve-node .
# With --listen 0.0.0.0:9000, a node needs api.keys_file=FILE, or api.keys_file=null to serve everybody.
# The engine runs in a separate container (deploy/docker-compose.yaml).
FROM python:3.14-slim

RUN useradd --uid 1000 --create-home --home-dir /var/lib/wwwserve wwwserve \
    && install --directory --owner wwwserve --group wwwserve --mode 700 /var/lib/wwwserve/node

WORKDIR /opt/wwwserve
# dependencies have their own layer, so that a change of the code rebuilds quickly
COPY node/pyproject.toml node/
RUN python -c "import tomllib; p = tomllib.load(open('node/pyproject.toml', 'rb'))['project']; \
        print(*p['dependencies'], *p['optional-dependencies']['calibrate'], sep='\n')" \
    | pip install --no-cache-dir -r /dev/stdin
COPY . .
RUN pip install --no-cache-dir './node[calibrate]'

# the default data folder is the volume; group 0 may write it, since OpenShift runs images under any user id of that group
RUN ln -s /var/lib/wwwserve/node .live_bridge \
    && ln -s /var/lib/wwwserve/node /wwwserve-data \
    && chgrp -R 0 /var/lib/wwwserve && chmod -R g=u /var/lib/wwwserve

# a number, since Kubernetes cannot verify runAsNonRoot for a name
USER 1000
# Docker mounts paths with fewer parts first, so under this name the volume cannot hide what an owner mounts.
# A second volume at /var/lib/wwwserve/node would be mounted last, and hide both this one and a mount at .live_bridge.
VOLUME /wwwserve-data
EXPOSE 9000

# healthy while the node accepts requests and its engine responds; unlike urlopen, this asks no http_proxy
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s --retries=3 \
    CMD ["python", "-c", "import urllib.request as r; r.build_opener(r.ProxyHandler({})).open('http://127.0.0.1:9000/ready', timeout=2)"]

ENTRYPOINT ["live_bridge"]
