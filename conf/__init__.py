"""The YAML settings, installed as `wwwserve/configs`. In a checkout, `import conf` is an alias of `wwwserve.conf`."""

if __name__ == "conf":
    from wwwserve.former_names import FINDER

    FINDER.replace(__name__)
