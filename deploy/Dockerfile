# A node of the market, without torch and numba: docker build -f docs/Dockerfile -t wwwserve-node .
# The engine is not in here: it runs beside the node (docs/docker-compose.yaml).
FROM python:3.12-slim

# What a node imports; all else that pyproject.toml asks for is for training.
RUN pip install --no-cache-dir asyncpg httptools numpy onnxruntime orjson prometheus-client pydantic pynacl pyyaml scipy uvloop \
    && useradd --create-home --home-dir /var/lib/wwwserve wwwserve \
    && install --directory --owner wwwserve --group wwwserve --mode 700 /var/lib/wwwserve/node

WORKDIR /opt/wwwserve
COPY . .
RUN pip install --no-cache-dir --no-deps .

USER wwwserve
VOLUME /var/lib/wwwserve/node
EXPOSE 9000

# ready means: it takes requests and its engine answers
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s --retries=3 \
    CMD ["python", "-c", "from urllib.request import urlopen; urlopen('http://127.0.0.1:9000/ready', timeout=2)"]

ENTRYPOINT ["live_bridge"]
