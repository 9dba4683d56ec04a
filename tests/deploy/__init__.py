"""The files of deploy/ under real Docker and systemd: `make test-deploy`."""
