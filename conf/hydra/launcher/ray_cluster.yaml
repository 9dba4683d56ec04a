# Jobs on a Ray cluster that is running; in a clone, pip install -e '.[ray]'
_target_: hydra_plugins.hydra_ray_launcher.ray_launcher.RayLauncher
ray:
  init:
    address: auto              # of the cluster's head, such as 10.0.0.1:6379; auto = the one on this machine
    object_store_memory: null  # differs: the launcher would set it, which Ray refuses where a cluster is running already
  remote: {num_cpus: 1}        # of each job
