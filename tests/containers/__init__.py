"""The Dockerfile, compose.yaml and haproxy.cfg, run without Docker. Begin with test_docker_processes.py.

host.py        runs scripts in private namespaces, where `docker` calls docker.py
docker.py      the commands of Docker that our pages use; it refuses any other command or option
compose.py     the services of a Compose file, as docker-compose reads them
images.py      follows a Dockerfile
container.py   runs an image with bubblewrap, in a network namespace on a bridge
base_image.py  replaces python:3.15-slim and PyPI
"""
