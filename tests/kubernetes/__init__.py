"""The manifests of deploy/kubernetes on a real cluster: `make test-kubernetes`."""
